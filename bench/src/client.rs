//! HTTP client modeled on client-go: TLS and a configurable number of multiplexed HTTP/2 connections with the
//! same flow control windows, or a pool of HTTP/1.1 connections.
//!
//! Connections that the server closes are replaced. Unsent requests and GETs are retried. A write that may
//! have been sent is not, because it may have been applied.

mod body;
pub(crate) mod dial;
mod error;
mod gunzip;
pub(crate) mod retry;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE, HOST, RETRY_AFTER, USER_AGENT};
use http::response::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::TrySendError;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use weir_daemon::Lifecycle;
use weir_upstream::ServerAccess;

pub(crate) use self::body::ResponseBody;
use self::dial::{Http1Sender, Http2Sender};
pub use self::error::RequestError;
use self::retry::FailedAttempt;
use crate::target::Target;

/// HTTP version of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpVersion {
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
pub struct ClientOptions {
    /// The HTTP version.
    pub wire: HttpVersion,
    /// Number of connections; for HTTP/1.1, the maximum.
    pub connections: usize,
    /// The accepted content encoding.
    pub encoding: Encoding,
}

/// A request.
#[derive(Clone, Debug)]
pub struct ApiRequest {
    /// The method.
    pub(crate) method: Method,
    /// Path and query.
    pub(crate) path: String,
    /// The `Accept` header.
    pub(crate) accept: &'static str,
    /// The body's media type and bytes.
    pub(crate) body: Option<(&'static str, Bytes)>,
}

/// A client with its own connections. Clones share them.
#[derive(Clone)]
pub struct LoadClient(Arc<Shared>);

struct Shared {
    target: Target,
    options: ClientOptions,
    lifecycle: Lifecycle,
    multiplexed: Vec<Http2Slot>,
    next_connection: AtomicUsize,
    idle: Mutex<Vec<Http1Sender>>,
    permits: Arc<Semaphore>,
    disconnected: CancellationToken,
}

/// One HTTP/2 connection, which is dialed on first use and again after it closes.
struct Http2Slot {
    sender: Mutex<Option<Http2Sender>>,
    /// Lets concurrent requests share one handshake.
    dialing: Semaphore,
}

/// An HTTP/1.1 connection in use by one request. It returns to the pool once the body is fully read.
struct PooledConnection {
    client: LoadClient,
    sender: Http1Sender,
    _permit: OwnedSemaphorePermit,
}

/// A successful (2xx) response.
pub(crate) struct ApiResponse {
    /// The `weir-answered-by` header; empty for other servers.
    pub(crate) answered_by: String,
    /// The response body.
    pub(crate) body: ResponseBody,
}

/// Media types.
pub mod media_types {
    /// JSON.
    pub(crate) const JSON: &str = "application/json";
    /// Protobuf, which controllers use for built-in kinds.
    pub(crate) const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
    /// Protobuf where the resource has it, as client-go asks.
    pub(crate) const PROTOBUF_OR_JSON: &str = "application/vnd.kubernetes.protobuf,application/json";
    /// A Table, as kubectl asks.
    pub(crate) const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
    /// A metadata-only list in JSON.
    pub(crate) const METADATA: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    /// A metadata-only list in protobuf.
    pub(crate) const METADATA_PROTOBUF: &str =
        "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    /// A JSON merge patch.
    pub(crate) const MERGE_PATCH: &str = "application/merge-patch+json";
}

/// The `User-Agent` header.
const AGENT: &str = concat!("weir-bench/", env!("CARGO_PKG_VERSION"));

/// Timeout for the response headers, and again for the body. It allows for a gigabyte over loopback.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// Maximum attempts for a request whose connection closes.
const MAX_ATTEMPTS: usize = 4;

/// How much of an error response is read.
const MAX_ERROR_BODY_BYTES: usize = 65_536;

/// Watches per HTTP/2 connection. kube-apiserver allows 100 streams; the rest are left for other requests.
const STREAMS_PER_CONNECTION: usize = 90;

impl HttpVersion {
    /// Number of connections needed for `watches` concurrent watches.
    pub(crate) fn connections_for(self, watches: usize) -> usize {
        match self {
            Self::Http1 => watches,
            Self::Http2 => watches.div_ceil(STREAMS_PER_CONNECTION),
        }
    }
}

impl ApiRequest {
    /// A GET that accepts JSON.
    pub fn get(path: impl Into<String>) -> Self {
        Self { method: Method::GET, path: path.into(), accept: media_types::JSON, body: None }
    }

    /// A POST that creates an object.
    pub fn create(path: impl Into<String>, object: impl Into<Bytes>) -> Self {
        let body = Some((media_types::JSON, object.into()));
        Self { method: Method::POST, path: path.into(), accept: media_types::JSON, body }
    }

    /// A DELETE of an object.
    pub(crate) fn delete(path: impl Into<String>) -> Self {
        Self { method: Method::DELETE, ..Self::get(path) }
    }

    /// A merge patch of an object.
    pub(crate) fn patch(path: impl Into<String>, patch: impl Into<Bytes>) -> Self {
        let body = Some((media_types::MERGE_PATCH, patch.into()));
        Self { method: Method::PATCH, path: path.into(), accept: media_types::JSON, body }
    }
}

impl LoadClient {
    /// Creates a client. Connections are opened on demand.
    pub(crate) fn new(target: Target, options: ClientOptions, lifecycle: Lifecycle) -> Self {
        let connections = options.connections.max(1);
        Self(Arc::new(Shared {
            target,
            options,
            lifecycle,
            multiplexed: (0..connections)
                .map(|_| Http2Slot { sender: Mutex::new(None), dialing: Semaphore::new(1) })
                .collect(),
            next_connection: AtomicUsize::new(0),
            idle: Mutex::new(Vec::new()),
            permits: Arc::new(Semaphore::new(connections)),
            disconnected: CancellationToken::new(),
        }))
    }

    /// Drops all connections immediately, like a process exit.
    pub(crate) fn disconnect(&self) {
        self.0.disconnected.cancel();
    }

    /// Sends a request and waits for the response headers. A non-2xx status is an error.
    pub(crate) async fn send(&self, request: &ApiRequest) -> Result<ApiResponse, RequestError> {
        self.attempt(request).await.map_err(|failed| failed.error)
    }

    /// Like [`Self::send`], but a failure has the server's `Retry-After`.
    pub(crate) async fn attempt(&self, request: &ApiRequest) -> Result<ApiResponse, FailedAttempt> {
        if self.0.lifecycle.is_stopping() {
            return Err(RequestError::Ended.into());
        }
        let (response, pooled) = self.respond_in_time(request).await?;
        let status = response.status();
        let by = response.headers().get("weir-answered-by").and_then(|by| by.to_str().ok());
        let answered_by = by.unwrap_or_default().to_owned();
        let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        let mut body = ResponseBody::new(response, pooled);
        if status.is_success() {
            return Ok(ApiResponse { answered_by, body });
        }
        let message = body.up_to(MAX_ERROR_BODY_BYTES).await?;
        let message = super::decode::status_message(&message);
        let error = RequestError::Refused {
            method: request.method.clone(),
            path: request.path.clone(),
            status,
            message,
        };
        let retry_after = seconds.filter(|_| !error.is_final()).map(Duration::from_secs);
        Err(FailedAttempt { error, retry_after })
    }

    /// Sends a request and reads the whole body.
    pub async fn fetch(&self, request: &ApiRequest) -> Result<Bytes, RequestError> {
        let response = self.send(request).await?;
        let (body, _) = response.body.read_to_end().await?;
        Ok(body)
    }

    /// Sends a request, and returns the status and the headers of its response, even if that is an error.
    pub(crate) async fn response_head(&self, request: &ApiRequest) -> Result<Parts, RequestError> {
        let (response, _connection) = self.respond_in_time(request).await?;
        Ok(response.into_parts().0)
    }

    async fn respond_in_time(&self, request: &ApiRequest) -> Result<Responded, RequestError> {
        let result =
            tokio::time::timeout(RESPONSE_TIMEOUT, Box::pin(self.respond_with_reload(request))).await;
        result.map_err(|_| RequestError::Late(RESPONSE_TIMEOUT))?
    }

    /// Repeats a request once if a 401 leads to newer credentials. These may have another certificate.
    async fn respond_with_reload(&self, request: &ApiRequest) -> Result<Responded, RequestError> {
        let Some(access) = self.0.target.own_access() else { return self.respond(request).await };
        let generation = access.generation();
        let first = self.respond(request).await?;
        if first.0.status() != StatusCode::UNAUTHORIZED || !access.reload(generation).await {
            return Ok(first);
        }
        drop(first);
        self.0.idle.lock().clear();
        for slot in &self.0.multiplexed {
            *slot.sender.lock() = None;
        }
        self.respond(request).await
    }

    async fn respond(&self, request: &ApiRequest) -> Result<Responded, RequestError> {
        let target = &self.0.target;
        let unavailable = |source| RequestError::Connect { authority: target.authority().to_owned(), source };
        let identity = target.headers().await.map_err(unavailable)?;
        let mut message = self.build(request, &identity)?;
        let mut attempts = 1;
        loop {
            let (sent, pooled) = self.try_send(message).await?;
            let mut unsent = match sent {
                Ok(response) => return Ok((response, pooled)),
                Err(unsent) => unsent,
            };
            // A GET is idempotent, so it is retried even if it may have been sent.
            let rebuild =
                || if request.method == Method::GET { self.build(request, &identity).ok() } else { None };
            match unsent.take_message().or_else(rebuild) {
                Some(retry) if attempts < MAX_ATTEMPTS => message = retry,
                _ => return Err(RequestError::Connection(unsent.into_error())),
            }
            attempts += 1;
        }
    }

    async fn try_send(&self, request: Request<Full<Bytes>>) -> Result<Attempt, RequestError> {
        match self.0.options.wire {
            HttpVersion::Http2 => {
                let mut sender = self.multiplexed().await?;
                Ok((sender.try_send_request(request).await, None))
            }
            HttpVersion::Http1 => {
                let mut pooled = self.checkout().await?;
                let sent = pooled.sender.try_send_request(request).await;
                Ok((sent, Some(pooled)))
            }
        }
    }

    /// Returns the next HTTP/2 connection, round-robin, dialing if necessary.
    async fn multiplexed(&self) -> Result<Http2Sender, RequestError> {
        let shared = &self.0;
        let index = shared.next_connection.fetch_add(1, Ordering::Relaxed) % shared.multiplexed.len();
        let slot = &shared.multiplexed[index];
        let _dialing = slot.dialing.acquire().await;
        let usable = slot.sender.lock().as_ref().filter(|sender| !sender.is_closed()).cloned();
        if let Some(sender) = usable {
            return Ok(sender);
        }
        let sender = Box::pin(dial::http2(&shared.target, &shared.lifecycle, &shared.disconnected)).await?;
        *slot.sender.lock() = Some(sender.clone());
        Ok(sender)
    }

    async fn checkout(&self) -> Result<PooledConnection, RequestError> {
        let shared = &self.0;
        let permit = shared.permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        let usable = {
            let mut idle = shared.idle.lock();
            idle.retain(Http1Sender::is_ready);
            idle.pop()
        };
        let sender = match usable {
            Some(sender) => sender,
            None => dial::http1(&shared.target, &shared.lifecycle, &shared.disconnected).await?,
        };
        Ok(PooledConnection { client: self.clone(), sender, _permit: permit })
    }

    fn build(
        &self,
        request: &ApiRequest,
        identity: &HeaderMap,
    ) -> Result<Request<Full<Bytes>>, RequestError> {
        let Shared { target, options, .. } = &*self.0;
        let path = format!("{}{}", target.prefix, request.path);
        let for_proxy = target.access().and_then(ServerAccess::forward_proxy_headers);
        let is_absolute = options.wire == HttpVersion::Http2 || for_proxy.is_some();
        let uri =
            if is_absolute { format!("{}://{}{path}", target.scheme(), target.authority()) } else { path };
        let mut builder = Request::builder().uri(uri);
        if options.wire == HttpVersion::Http1 {
            builder = builder.header(HOST, target.authority());
        }
        builder = builder.method(&request.method).header(ACCEPT, request.accept).header(USER_AGENT, AGENT);
        for (name, value) in identity.iter().chain(for_proxy.iter().flatten()) {
            builder = builder.header(name, value);
        }
        if options.encoding == Encoding::Gzip {
            builder = builder.header(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        }
        let mut body = Bytes::new();
        if let Some((content_type, bytes)) = &request.body {
            builder = builder.header(CONTENT_TYPE, *content_type);
            body = bytes.clone();
        }
        builder.body(Full::new(body)).map_err(|_| RequestError::Path(request.path.clone()))
    }
}

/// A response, and its connection if that is HTTP/1.1.
type Responded = (Response<Incoming>, Option<PooledConnection>);

/// Result of one attempt: a response, or an error that returns the request if it was not sent.
type Attempt = (Result<Response<Incoming>, TrySendError<Request<Full<Bytes>>>>, Option<PooledConnection>);

impl PooledConnection {
    /// Returns the connection to the pool after the body was fully read.
    fn release(self) {
        self.client.0.idle.lock().push(self.sender);
    }
}
