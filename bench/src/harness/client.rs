//! A client with exactly one connection, for benchmarks that control how requests share connections. Over
//! HTTP/1.1, a connection carries one request at a time.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Result, bail};
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use tokio_util::sync::CancellationToken;
use weir_daemon::Lifecycle;

use crate::harness::simulated::TOKEN;
use crate::load::client::dial::{self, Http1Sender, Http2Sender};
use crate::load::target::Target;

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
    target: Target,
    lifecycle: Lifecycle,
}

/// One connection.
pub struct Client {
    address: SocketAddr,
    sender: Sender,
}

enum Sender {
    Http1(Http1Sender),
    Http2(Http2Sender),
}

impl Dialer {
    /// Creates a dialer for `address` that trusts the CA in `ca_file`.
    pub fn new(address: SocketAddr, ca_file: &Path, lifecycle: Lifecycle) -> Result<Self> {
        Ok(Self { address, target: Target::from_address(address, ca_file)?, lifecycle })
    }

    /// Opens a connection.
    pub async fn connect(&self, protocol: Protocol) -> Result<Client> {
        let Self { address, target, lifecycle } = self;
        let never_cancelled = CancellationToken::new();
        let sender = match protocol {
            Protocol::Http1 => Sender::Http1(dial::http1(target, lifecycle, &never_cancelled).await?),
            Protocol::Http2 => Sender::Http2(dial::http2(target, lifecycle, &never_cancelled).await?),
        };
        Ok(Client { address: *address, sender })
    }
}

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
        let request = request.body(Full::default())?;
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
