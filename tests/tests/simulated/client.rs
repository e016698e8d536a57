//! An HTTP/2 and HTTP/1.1 test client over TLS that preserves the response bytes.
//!
//! Like client-go, it multiplexes all requests on one connection. See [`Client::with_new_connection`].

mod connections;
mod repeats;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use serde_json::Value;
use std::sync::Mutex;
use tokio::task::AbortHandle;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use weir_daemon::{Lifecycle, Stream};
use weir_upstream::TaskExecutor;

pub(crate) use self::repeats::Repeats;
use crate::network::{connect, timeout};
use crate::stream::WatchStream;

/// A generous bound on every wait, so that a hang fails the test.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// HTTP/2 flow-control window sizes, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Windows {
    pub(crate) stream: u32,
    pub(crate) connection: u32,
}

/// The HTTP version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Protocol {
    Http1,
    Http2,
}

/// A server's address and trust roots.
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    roots: Arc<RootCertStore>,
}

/// A client. Clones share its HTTP/2 connection.
#[derive(Clone)]
pub(crate) struct Client {
    server: Server,
    protocol: Protocol,
    windows: Windows,
    certificate: Option<Arc<CertifiedKey>>,
    headers: HeaderMap,
    tasks: Lifecycle,
    open: Arc<Mutex<Connections>>,
    repeats: Repeats,
}

/// A client's HTTP/2 connection and the tasks of all its connections.
#[derive(Default)]
struct Connections {
    shared: Option<http2::SendRequest<Full<Bytes>>>,
    tasks: Vec<AbortHandle>,
}

/// A response whose body is unread.
pub(crate) struct StreamingResponse {
    pub(crate) code: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Incoming,
}

/// A response whose body has been read.
#[derive(Debug)]
pub(crate) struct BufferedResponse {
    pub(crate) code: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// The connection's window is that of Go's client, so that streams which a test reads later block no other.
const DEFAULT_WINDOWS: Windows = Windows { stream: 2 << 20, connection: 1 << 30 };

impl Server {
    pub(crate) fn new(address: SocketAddr, ca_pem: &str) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca_pem.as_bytes()).unwrap()).unwrap();
        Self { address, roots: Arc::new(roots) }
    }

    async fn connect(
        &self,
        protocol: Protocol,
        certificate: Option<&Arc<CertifiedKey>>,
    ) -> TlsStream<Stream> {
        let builder = ClientConfig::builder_with_provider(weir_daemon::tls::provider());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let builder = builder.with_root_certificates(self.roots.clone());
        let mut config = match certificate {
            None => builder.with_no_client_auth(),
            // Ignore the server's CA hints, so that tests can present untrusted certificates.
            Some(certificate) => {
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certificate.clone())))
            }
        };
        config.alpn_protocols = vec![match protocol {
            Protocol::Http1 => b"http/1.1".to_vec(),
            Protocol::Http2 => b"h2".to_vec(),
        }];
        let stream = connect(self.address).await.unwrap();
        let name = ServerName::IpAddress(self.address.ip().into());
        TlsConnector::from(Arc::new(config)).connect(name, stream).await.unwrap()
    }
}

impl Client {
    /// An HTTP/2 client with a token; its tasks are spawned by `tasks`.
    pub(crate) fn new(server: Server, token: &str, tasks: Lifecycle) -> Self {
        let mut headers = HeaderMap::new();
        headers.insert("user-agent", "weir-tests".parse().unwrap());
        headers.insert("accept", "application/json".parse().unwrap());
        headers.insert("authorization", format!("Bearer {token}").parse().unwrap());
        let open = Arc::default();
        Self {
            server,
            protocol: Protocol::Http2,
            windows: DEFAULT_WINDOWS,
            certificate: None,
            headers,
            tasks,
            open,
            repeats: Repeats::default(),
        }
    }

    /// Makes the client and its copies repeat late reads.
    pub(crate) fn repeating(self, repeats: Repeats) -> Self {
        Self { repeats, ..self }
    }

    /// The path of each read that was repeated.
    pub(crate) fn repeated_paths(&self) -> Vec<String> {
        self.repeats.paths()
    }

    /// A copy with its own connection.
    pub(crate) fn with_new_connection(&self) -> Self {
        Self { open: Arc::default(), ..self.clone() }
    }

    /// A copy with minimal flow-control windows, so that unread data soon blocks the server.
    pub(crate) fn with_small_window(&self) -> Self {
        Self { windows: Windows { stream: 65_535, connection: 65_535 }, ..self.with_new_connection() }
    }

    pub(crate) fn with_protocol(&self, protocol: Protocol) -> Self {
        Self { protocol, ..self.with_new_connection() }
    }

    /// A copy with another bearer token.
    pub(crate) fn with_token(&self, token: &str) -> Self {
        self.with_header("authorization", &format!("Bearer {token}"))
    }

    /// A copy without a bearer token.
    pub(crate) fn anonymous(&self) -> Self {
        self.without_header("authorization")
    }

    pub(crate) fn without_header(&self, name: &str) -> Self {
        let mut client = self.clone();
        client.headers.remove(name);
        client
    }

    pub(crate) fn with_header(&self, name: &'static str, value: &str) -> Self {
        let mut client = self.clone();
        client.headers.insert(name, value.parse().unwrap());
        client
    }

    /// Opens a TLS connection without sending anything on it.
    pub(crate) async fn connect(&self, protocol: Protocol) -> TlsStream<Stream> {
        self.server.connect(protocol, self.certificate.as_ref()).await
    }

    /// A copy with a client certificate and its own connection.
    pub(crate) fn with_certificate(&self, certificate: Arc<CertifiedKey>) -> Self {
        Self { certificate: Some(certificate), ..self.with_new_connection() }
    }

    /// A copy that sends the header once per value.
    pub(crate) fn with_headers(&self, name: &'static str, values: impl Iterator<Item = String>) -> Self {
        let mut client = self.clone();
        for value in values {
            client.headers.append(name, value.parse().unwrap());
        }
        client
    }

    /// Sends a GET and reads the body.
    pub(crate) async fn get(&self, path: &str) -> BufferedResponse {
        self.open(path).await.buffer().await
    }

    /// Sends a GET and returns after the response head.
    pub(crate) async fn open(&self, path: &str) -> StreamingResponse {
        self.send("GET", path, Bytes::new()).await
    }

    /// Opens a watch. Panics unless the status is 200.
    pub(crate) async fn watch(&self, path: &str) -> WatchStream {
        let response = self.open(path).await;
        if response.code != 200 {
            panic!("{path}: {:?}", response.buffer().await);
        }
        WatchStream::new(path, response)
    }

    /// Like [`Self::open`], but returns `None` if the request fails before the response head.
    pub(crate) async fn try_open(&self, path: &str) -> Option<StreamingResponse> {
        self.try_send("GET", path, Bytes::new()).await.ok()
    }

    pub(crate) async fn send(&self, method: &str, path: &str, body: Bytes) -> StreamingResponse {
        self.try_send(method, path, body).await.unwrap_or_else(|error| panic!("{path}: {error:?}"))
    }

    async fn try_send(
        &self,
        method: &str,
        path: &str,
        body: Bytes,
    ) -> Result<StreamingResponse, hyper::Error> {
        loop {
            let slow_passes = self.repeats.slow_passes();
            let sent = timeout(TIMEOUT, self.exchange(method, path, body.clone())).await;
            let (head, body) = sent.unwrap_or_else(|_| panic!("timed out waiting for {path}"))?.into_parts();
            let answered_by = header(&head.headers, "weir-answered-by");
            let is_passed_read = method == "GET" && head.status == 200 && answered_by.starts_with("passed");
            if !is_passed_read || self.repeats.slow_passes() == slow_passes {
                return Ok(StreamingResponse { code: head.status.as_u16(), headers: head.headers, body });
            }
            self.repeats.record(path, answered_by);
        }
    }

    /// Aborts all connections, like a crashed client.
    pub(crate) fn disconnect(&self) {
        let mut open = self.open.lock().unwrap();
        open.shared = None;
        open.tasks.drain(..).for_each(|task| task.abort());
    }

    async fn exchange(
        &self,
        method: &str,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>, hyper::Error> {
        let mut request = Request::builder().method(method).body(Full::new(body)).unwrap();
        *request.headers_mut() = self.headers.clone();
        match self.protocol {
            Protocol::Http1 => {
                let mut sender = self.http1().await;
                *request.uri_mut() = path.parse().unwrap();
                request.headers_mut().insert("host", self.server.address.to_string().parse().unwrap());
                sender.send_request(request).await
            }
            Protocol::Http2 => {
                *request.uri_mut() = format!("https://{}{path}", self.server.address).parse().unwrap();
                // Retry if the connection was closing. That can happen on a new one too: hyper fails a request if
                // the GOAWAY that it causes arrives before hyper's own task has finished sending it.
                for _ in 0..3 {
                    match self.http2().await.send_request(request.clone()).await {
                        Err(error) if error.is_canceled() || has_crossed_goaway(&error) => {
                            self.open.lock().unwrap().shared = None;
                        }
                        response => return response,
                    }
                }
                self.http2().await.send_request(request).await
            }
        }
    }

    async fn http1(&self) -> http1::SendRequest<Full<Bytes>> {
        let stream = self.connect(self.protocol).await;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        self.spawn_connection(async move { drop(connection.await) });
        sender
    }

    async fn http2(&self) -> http2::SendRequest<Full<Bytes>> {
        if let Some(sender) = self.open.lock().unwrap().shared.clone().filter(|sender| !sender.is_closed()) {
            return sender;
        }
        let stream = self.connect(self.protocol).await;
        let executor = TaskExecutor::new(self.tasks.clone(), "test client stream");
        let mut builder = http2::Builder::new(executor);
        builder.initial_stream_window_size(self.windows.stream);
        builder.initial_connection_window_size(self.windows.connection);
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
        self.spawn_connection(async move { drop(connection.await) });
        self.open.lock().unwrap().shared = Some(sender.clone());
        sender
    }

    fn spawn_connection(&self, connection: impl Future<Output = ()> + Send + 'static) {
        let task = self.tasks.spawn("test client connection", connection);
        self.open.lock().unwrap().tasks.push(task);
    }
}

impl StreamingResponse {
    pub(crate) async fn buffer(self) -> BufferedResponse {
        self.try_buffer().await.expect("a body that ends")
    }

    /// Reads the body. Returns `None` if it was aborted.
    pub(crate) async fn try_buffer(self) -> Option<BufferedResponse> {
        let Self { code, headers, body } = self;
        let body = timeout(TIMEOUT, body.collect()).await.expect("the body ends in time");
        Some(BufferedResponse { code, headers, body: body.ok()?.to_bytes() })
    }
}

impl BufferedResponse {
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    /// The `weir-answered-by` header.
    pub(crate) fn answered_by(&self) -> &str {
        header(&self.headers, "weir-answered-by")
    }

    /// Whether a mirror served the response.
    pub(crate) fn is_mirrored(&self) -> bool {
        is_mirror_header(self.answered_by())
    }

    /// Asserts a 200 from a mirror.
    #[track_caller]
    pub(crate) fn assert_mirrored(self) -> Self {
        assert!(
            self.code == 200 && self.is_mirrored(),
            "{} by {}: {}",
            self.code,
            self.answered_by(),
            self.text()
        );
        self
    }

    /// Asserts a 200 for a consistent read. During a fault, the proof may time out and the request pass through.
    #[track_caller]
    pub(crate) fn assert_consistent(self) -> Self {
        assert_eq!(self.code, 200, "{}", self.text());
        assert!(self.is_mirrored() || self.answered_by() == "passed; freshness", "{}", self.answered_by());
        self
    }

    /// Asserts a `Status` response with this code and reason.
    #[track_caller]
    pub(crate) fn assert_status(&self, code: u16, reason: &str) {
        let status = self.json();
        assert_eq!((self.code, &status["code"], &status["kind"]), (code, &code.into(), &"Status".into()));
        assert_eq!(status["reason"], reason, "{status}");
    }
}

/// Whether a `weir-answered-by` value names the mirror, with or without a proof.
pub(crate) fn is_mirror_header(answered_by: &str) -> bool {
    answered_by.split("; ").next() == Some("mirror")
}

/// A header's value, or an empty string.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).map_or("", |value| value.to_str().unwrap())
}

/// Whether the server sent a graceful GOAWAY before processing the request.
fn has_crossed_goaway(error: &hyper::Error) -> bool {
    let reason = std::error::Error::source(error).and_then(|source| source.downcast_ref::<h2::Error>());
    reason.is_some_and(|error| {
        error.is_go_away() && error.is_remote() && error.reason() == Some(h2::Reason::NO_ERROR)
    })
}
