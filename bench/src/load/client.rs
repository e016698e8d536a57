//! A client as client-go is one: TLS, many requests on each of a chosen number of HTTP/2 connections, and windows of its
//! size; or HTTP/1.1, where a connection carries one request at a time.
//!
//! A connection that the server gives up is replaced. A request that was not sent for that reason is sent again; one that
//! may have been sent is not, for it may have been carried out.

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

/// What a connection speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wire {
    /// One request at a time.
    Http1,
    /// Many.
    Http2,
}

/// Whether answers may come compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// As they are.
    Identity,
    /// With gzip, as client-go asks.
    Gzip,
}

/// How a client connects.
#[derive(Clone, Copy, Debug)]
pub struct Manner {
    /// What it speaks.
    pub wire: Wire,
    /// How many connections it has; with HTTP/1.1 so many at most.
    pub connections: usize,
    /// Whether it takes gzip.
    pub encoding: Encoding,
}

/// What is asked.
#[derive(Clone, Debug)]
pub struct Ask {
    /// The method.
    pub method: Method,
    /// Path and query.
    pub path: String,
    /// The forms that are accepted.
    pub accept: &'static str,
    /// What is sent, and its media type.
    pub body: Option<(&'static str, Bytes)>,
}

/// Answers over connections of its own. Clones are the same client.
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

/// A connection of HTTP/1.1 while an answer comes over it; it serves the next one when the body was read to its end.
struct Lease {
    client: Client,
    sender: Option<Sender1>,
    _permit: OwnedSemaphorePermit,
}

/// An answer whose head says yes.
pub struct Answer {
    /// Where weir says it came from; empty from others.
    pub answered_by: String,
    /// What follows.
    pub body: Body,
}

/// The forms that are asked for.
pub mod forms {
    /// JSON.
    pub const JSON: &str = "application/json";
    /// Protobuf, as controllers ask for built-in kinds.
    pub const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
    /// The metadata of a list only.
    pub const METADATA: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    /// The same in protobuf.
    pub const METADATA_PROTOBUF: &str =
        "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    /// A patch that says what changes.
    pub const MERGE_PATCH: &str = "application/merge-patch+json";
}

/// What the server is told of who asks.
const AGENT: &str = concat!("weir-bench/", env!("CARGO_PKG_VERSION"));

/// Answers of up to a gigabyte over loopback come in less.
pub const ANSWER_LIMIT: Duration = Duration::from_secs(120);

/// How often a request is tried that was not sent because its connection was given up.
const TRIES: usize = 4;

/// How much of a refusal is read.
const REFUSAL_BYTES: usize = 65_536;

/// Streams that a server lets be open on one connection: kube-apiserver 100. A few are left for other requests.
const STREAMS_PER_CONNECTION: usize = 90;

// === impl Wire ===

impl Wire {
    /// How many connections so many open watches need.
    pub fn connections_for(self, watches: usize) -> usize {
        match self {
            Self::Http1 => watches,
            Self::Http2 => watches.div_ceil(STREAMS_PER_CONNECTION),
        }
    }
}

// === impl Ask ===

impl Ask {
    /// To read JSON.
    pub fn get(path: impl Into<String>) -> Self {
        Self { method: Method::GET, path: path.into(), accept: forms::JSON, body: None }
    }

    /// To create an object.
    pub fn create(path: impl Into<String>, object: impl Into<Bytes>) -> Self {
        let body = Some((forms::JSON, object.into()));
        Self { method: Method::POST, path: path.into(), accept: forms::JSON, body }
    }

    /// To delete an object.
    pub fn delete(path: impl Into<String>) -> Self {
        Self { method: Method::DELETE, ..Self::get(path) }
    }

    /// To change an object.
    pub fn patch(path: impl Into<String>, patch: impl Into<Bytes>) -> Self {
        let body = Some((forms::MERGE_PATCH, patch.into()));
        Self { method: Method::PATCH, path: path.into(), accept: forms::JSON, body }
    }
}

// === impl Client ===

impl Client {
    /// A client without connections yet; each is opened when it is needed.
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

    /// How it connects.
    pub fn manner(&self) -> Manner {
        self.0.manner
    }

    /// Drops every connection at once, as the end of its process would.
    pub fn hang_up(&self) {
        self.0.hung_up.cancel();
    }

    /// The answer, once its head has come and says yes.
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
        let message = super::reading::status_message(&message);
        Err(RequestError::Refused { method: ask.method.clone(), path: ask.path.clone(), status, message })
    }

    /// The whole of an answer.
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
            // A read that was begun harms nobody when it is begun again.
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

    /// The connections take turns.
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
        // Whoever was first to replace it is the one that counts; the other connection ends unused.
        if let Some(first) = slot.as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(first.clone());
        }
        *slot = Some(sender.clone());
        Ok(sender)
    }

    async fn lease(&self) -> Result<Lease, RequestError> {
        let shared = &self.0;
        let permit = shared.permits.clone().acquire_owned().await.expect("nobody closes the semaphore");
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

/// What sending came to: an answer, or a request that may be sent again.
type Sent = (Result<Response<Incoming>, TrySendError<Request<Full<Bytes>>>>, Option<Lease>);

// === impl Lease ===

impl Lease {
    /// The answer was read to its end.
    fn give_back(mut self) {
        if let Some(sender) = self.sender.take() {
            self.client.0.idle.lock().push(sender);
        }
    }
}
