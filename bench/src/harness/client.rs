//! Benchmark client modeled on client-go: TLS, HTTP/2 multiplexing and the same flow control windows. Over
//! HTTP/1.1, a connection carries an HTTP/1.1 connection cannot be shared.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use weir_daemon::Lifecycle;
use weir_upstream::TaskExecutor;

use crate::harness::simulated::TOKEN;
use crate::load::client::{CONNECTION_WINDOW, STREAM_WINDOW};

const ANSWERED_BY: &str = "weir-answered-by";

/// HTTP version of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2.
    Http2,
}

/// Opens TLS connections to weir.
#[derive(Clone)]
pub struct Dialer {
    address: SocketAddr,
    roots: Arc<RootCertStore>,
    lifecycle: Lifecycle,
}

/// One connection.
pub struct Client {
    address: SocketAddr,
    sender: Sender,
}

enum Sender {
    Http1(http1::SendRequest<Empty<Bytes>>),
    Http2(http2::SendRequest<Empty<Bytes>>),
}

// === impl Dialer ===

impl Dialer {
    /// Creates a dialer for `address` that trusts the CA in `ca_file`.
    pub fn new(address: SocketAddr, ca_file: &Path, lifecycle: Lifecycle) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_file_iter(ca_file).context("read the CA")? {
            roots.add(certificate?)?;
        }
        Ok(Self { address, roots: Arc::new(roots), lifecycle })
    }

    /// Opens a connection.
    pub async fn connect(&self, protocol: Protocol) -> Result<Client> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::IpAddress(self.address.ip().into());
        let stream = TlsConnector::from(self.tls(protocol)?).connect(name, stream).await?;
        let stream = TokioIo::new(stream);
        let sender = match protocol {
            Protocol::Http1 => {
                let (sender, connection) = http1::handshake(stream).await?;
                self.lifecycle.spawn("connection", async move { drop(connection.await) });
                Sender::Http1(sender)
            }
            Protocol::Http2 => {
                let executor = TaskExecutor::new(self.lifecycle.clone(), "stream");
                let mut builder = http2::Builder::new(executor);
                builder
                    .max_local_error_reset_streams(None)
                    .initial_stream_window_size(STREAM_WINDOW)
                    .initial_connection_window_size(CONNECTION_WINDOW);
                let (sender, connection) = builder.handshake(stream).await?;
                self.lifecycle.spawn("connection", async move { drop(connection.await) });
                Sender::Http2(sender)
            }
        };
        Ok(Client { address: self.address, sender })
    }

    fn tls(&self, protocol: Protocol) -> Result<Arc<ClientConfig>> {
        let builder = ClientConfig::builder_with_provider(weir_daemon::tls::provider());
        let builder = builder.with_safe_default_protocol_versions()?;
        let mut config = builder.with_root_certificates(self.roots.clone()).with_no_client_auth();
        config.alpn_protocols = vec![match protocol {
            Protocol::Http1 => b"http/1.1".to_vec(),
            Protocol::Http2 => b"h2".to_vec(),
        }];
        Ok(Arc::new(config))
    }
}

// === impl Client ===

impl Client {
    /// Sends a GET. Fails unless the response is successful and served from a mirror.
    pub async fn get(&mut self, path: &str) -> Result<Response<Incoming>> {
        let response = self.send(path).await?;
        if !is_mirrored(&response) {
            bail!("{path} returned {} from {:?}", response.status(), response.headers().get(ANSWERED_BY));
        }
        Ok(response)
    }

    /// Sends a GET and returns the response, whatever its status.
    pub async fn send(&mut self, path: &str) -> Result<Response<Incoming>> {
        let address = self.address;
        let (uri, host) = match self.sender {
            Sender::Http1(_) => (path.to_owned(), Some(address.to_string())),
            Sender::Http2(_) => (format!("https://{address}{path}"), None),
        };
        let mut request = Request::get(uri).header("authorization", format!("Bearer {TOKEN}"));
        if let Some(host) = host {
            request = request.header("host", host);
        }
        let request = request.body(Empty::new())?;
        Ok(match &mut self.sender {
            Sender::Http1(sender) => sender.send_request(request).await?,
            Sender::Http2(sender) => sender.send_request(request).await?,
        })
    }

    /// Returns another handle to this connection, for concurrent requests. Fails for HTTP/1.1.
    pub fn share(&self) -> Result<Self> {
        let Sender::Http2(sender) = &self.sender else { bail!("an HTTP/1.1 connection cannot be shared") };
        Ok(Self { address: self.address, sender: Sender::Http2(sender.clone()) })
    }
}

/// Whether a response is successful and served from a mirror.
pub fn is_mirrored(response: &Response<Incoming>) -> bool {
    let by = response.headers().get(ANSWERED_BY);
    response.status().is_success() && by.is_some_and(|by| by.as_bytes().starts_with(b"mirror"))
}
