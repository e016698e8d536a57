//! HTTP client modeled on client-go: TLS and a configurable number of multiplexed HTTP/2 connections with the
//! same flow control windows, or a pool of HTTP/1.1 connections.
//!
//! Connections that the server closes are replaced. Unsent requests and GETs are retried. A write that may
//! have been sent is not, because it may have been applied.

mod body;
mod dial;
mod error;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, ACCEPT_ENCODING, AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT};
use http::{HeaderValue, Method, Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::TrySendError;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use weir_daemon::Lifecycle;

pub use self::body::Body;
use self::dial::{Sender1, Sender2};
pub use self::error::RequestError;
use super::target::Target;

/// HTTP version of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wire {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2.
    Http2,
}

/// Accepted content encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// No compression.
    Identity,
    /// gzip, as client-go requests.
    Gzip,
}

/// Connection options of a client.
#[derive(Clone, Copy, Debug)]
pub struct Manner {
    /// The HTTP version.
    pub wire: Wire,
    /// Number of connections; for HTTP/1.1, the maximum.
    pub connections: usize,
    /// The accepted content encoding.
    pub encoding: Encoding,
}

/// A request.
#[derive(Clone, Debug)]
pub struct Ask {
    /// The method.
    pub method: Method,
    /// Path and query.
    pub path: String,
    /// The `Accept` header.
    pub accept: &'static str,
    /// The body's media type and bytes.
    pub body: Option<(&'static str, Bytes)>,
}

/// A client with its own connections. Clones share them.
#[derive(Clone)]
pub struct Client(Arc<Shared>);

struct Shared {
    target: Target,
    manner: Manner,
    lifecycle: Lifecycle,
    multiplexed: Vec<Mutex<Option<Sender2>>>,
    turn: AtomicUsize,
    idle: Mutex<Vec<Sender1>>,
    permits: Arc<Semaphore>,
    hung_up: CancellationToken,
}

/// An HTTP/1.1 connection in use by one request. It returns to the pool once the body is fully read.
struct Lease {
    client: Client,
    sender: Option<Sender1>,
    _permit: OwnedSemaphorePermit,
}

/// A successful (2xx) response.
pub struct Answer {
    /// The `weir-answered-by` header; empty for other servers.
    pub answered_by: String,
    /// The response body.
    pub body: Body,
}

/// Media types.
pub mod forms {
    /// JSON.
    pub const JSON: &str = "application/json";
    /// Protobuf, which controllers use for built-in kinds.
    pub const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
    /// A metadata-only list in JSON.
    pub const METADATA: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    /// A metadata-only list in protobuf.
    pub const METADATA_PROTOBUF: &str =
        "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    /// A JSON merge patch.
    pub const MERGE_PATCH: &str = "application/merge-patch+json";
}

/// The `User-Agent` header.
const AGENT: &str = concat!("weir-bench/", env!("CARGO_PKG_VERSION"));

/// Timeout for the response headers, and again for the body. It allows for a gigabyte over loopback.
pub const ANSWER_LIMIT: Duration = Duration::from_secs(120);

/// Maximum attempts for a request whose connection closes.
const TRIES: usize = 4;

/// How much of an error response is read.
const REFUSAL_BYTES: usize = 65_536;

/// Watches per HTTP/2 connection. kube-apiserver allows 100 streams; the rest are left for other requests.
const STREAMS_PER_CONNECTION: usize = 90;

// === impl Wire ===

impl Wire {
    /// Number of connections needed for `watches` concurrent watches.
    pub fn connections_for(self, watches: usize) -> usize {
        match self {
            Self::Http1 => watches,
            Self::Http2 => watches.div_ceil(STREAMS_PER_CONNECTION),
        }
    }
}

// === impl Ask ===

impl Ask {
    /// A GET that accepts JSON.
    pub fn get(path: impl Into<String>) -> Self {
        Self { method: Method::GET, path: path.into(), accept: forms::JSON, body: None }
    }

    /// A POST that creates an object.
    pub fn create(path: impl Into<String>, object: impl Into<Bytes>) -> Self {
        let body = Some((forms::JSON, object.into()));
        Self { method: Method::POST, path: path.into(), accept: forms::JSON, body }
    }

    /// A DELETE of an object.
    pub fn delete(path: impl Into<String>) -> Self {
        Self { method: Method::DELETE, ..Self::get(path) }
    }

    /// A merge patch of an object.
    pub fn patch(path: impl Into<String>, patch: impl Into<Bytes>) -> Self {
        let body = Some((forms::MERGE_PATCH, patch.into()));
        Self { method: Method::PATCH, path: path.into(), accept: forms::JSON, body }
    }
}

// === impl Client ===

impl Client {
    /// Creates a client. Connections are opened on demand.
    pub fn new(target: Target, manner: Manner, lifecycle: Lifecycle) -> Self {
        let connections = manner.connections.max(1);
        Self(Arc::new(Shared {
            target,
            manner,
            lifecycle,
            multiplexed: (0..connections).map(|_| Mutex::new(None)).collect(),
            turn: AtomicUsize::new(0),
            idle: Mutex::new(Vec::new()),
            permits: Arc::new(Semaphore::new(connections)),
            hung_up: CancellationToken::new(),
        }))
    }

    /// Its connection options.
    pub fn manner(&self) -> Manner {
        self.0.manner
    }

    /// Drops all connections immediately, like a process exit.
    pub fn hang_up(&self) {
        self.0.hung_up.cancel();
    }

    /// Sends a request and waits for the response headers. A non-2xx status is an error.
    pub async fn send(&self, ask: &Ask) -> Result<Answer, RequestError> {
        let answered = tokio::time::timeout(ANSWER_LIMIT, self.respond(ask)).await;
        let (response, lease) = answered.map_err(|_| RequestError::Late(ANSWER_LIMIT))??;
        let status = response.status();
        let by = response.headers().get("weir-answered-by").and_then(|by| by.to_str().ok());
        let answered_by = by.unwrap_or_default().to_owned();
        let body = Body::new(response, lease);
        if status.is_success() {
            return Ok(Answer { answered_by, body });
        }
        let message = body.up_to(REFUSAL_BYTES).await?;
        let message = super::decode::status_message(&message);
        Err(RequestError::Refused { method: ask.method.clone(), path: ask.path.clone(), status, message })
    }

    /// Sends a request and reads the whole body.
    pub async fn fetch(&self, ask: &Ask) -> Result<Bytes, RequestError> {
        let answer = self.send(ask).await?;
        Ok(answer.body.all().await?.0)
    }

    async fn respond(&self, ask: &Ask) -> Result<(Response<Incoming>, Option<Lease>), RequestError> {
        let mut request = self.request(ask)?;
        let mut tried = 1;
        loop {
            let (sent, lease) = self.try_send(request).await?;
            let mut unsent = match sent {
                Ok(response) => return Ok((response, lease)),
                Err(unsent) => unsent,
            };
            // A GET is idempotent, so it is retried even if it may have been sent.
            let again = unsent.take_message().or_else(|| self.read_again(ask));
            match again {
                Some(again) if tried < TRIES => request = again,
                _ => return Err(RequestError::Connection(unsent.into_error())),
            }
            tried += 1;
        }
    }

    fn read_again(&self, ask: &Ask) -> Option<Request<Full<Bytes>>> {
        if ask.method == Method::GET { self.request(ask).ok() } else { None }
    }

    async fn try_send(&self, request: Request<Full<Bytes>>) -> Result<Sent, RequestError> {
        match self.0.manner.wire {
            Wire::Http2 => {
                let mut sender = self.multiplexed().await?;
                Ok((sender.try_send_request(request).await, None))
            }
            Wire::Http1 => {
                let mut lease = self.lease().await?;
                let Some(sender) = &mut lease.sender else { unreachable!("a new lease has its connection") };
                let sent = sender.try_send_request(request).await;
                Ok((sent, Some(lease)))
            }
        }
    }

    /// Returns the next HTTP/2 connection, round-robin, dialing if necessary.
    async fn multiplexed(&self) -> Result<Sender2, RequestError> {
        let shared = &self.0;
        let turn = shared.turn.fetch_add(1, Ordering::Relaxed) % shared.multiplexed.len();
        let slot = &shared.multiplexed[turn];
        let usable = slot.lock().as_ref().filter(|sender| !sender.is_closed()).cloned();
        if let Some(sender) = usable {
            return Ok(sender);
        }
        let sender = dial::http2(&shared.target, &shared.lifecycle, &shared.hung_up).await?;
        let mut slot = slot.lock();
        // If another task replaced the connection first, use that one and drop ours.
        if let Some(first) = slot.as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(first.clone());
        }
        *slot = Some(sender.clone());
        Ok(sender)
    }

    async fn lease(&self) -> Result<Lease, RequestError> {
        let shared = &self.0;
        let permit = shared.permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        let usable = {
            let mut idle = shared.idle.lock();
            idle.retain(Sender1::is_ready);
            idle.pop()
        };
        let sender = match usable {
            Some(sender) => sender,
            None => dial::http1(&shared.target, &shared.lifecycle, &shared.hung_up).await?,
        };
        Ok(Lease { client: self.clone(), sender: Some(sender), _permit: permit })
    }

    fn request(&self, ask: &Ask) -> Result<Request<Full<Bytes>>, RequestError> {
        let Shared { target, manner, .. } = &*self.0;
        let path = target.path(&ask.path);
        let scheme = if target.trust().is_some() { "https" } else { "http" };
        let mut request = match manner.wire {
            Wire::Http1 => Request::builder().uri(path).header(HOST, target.authority()),
            Wire::Http2 => Request::builder().uri(format!("{scheme}://{}{path}", target.authority())),
        };
        request = request.method(&ask.method).header(ACCEPT, ask.accept).header(USER_AGENT, AGENT);
        if let Some(authorization) = target.authorization() {
            request = request.header(AUTHORIZATION, authorization);
        }
        if manner.encoding == Encoding::Gzip {
            request = request.header(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        }
        let (form, body) = match &ask.body {
            Some((form, body)) => (Some(*form), body.clone()),
            None => (None, Bytes::new()),
        };
        if let Some(form) = form {
            request = request.header(CONTENT_TYPE, form);
        }
        request.body(Full::new(body)).map_err(|_| RequestError::Path(ask.path.clone()))
    }
}

/// Result of one attempt: a response, or an error that returns the request if it was not sent.
type Sent = (Result<Response<Incoming>, TrySendError<Request<Full<Bytes>>>>, Option<Lease>);

// === impl Lease ===

impl Lease {
    /// Returns the connection to the pool after the body was fully read.
    fn give_back(mut self) {
        if let Some(sender) = self.sender.take() {
            self.client.0.idle.lock().push(sender);
        }
    }
}
