//! The HTTPS server of the mutating webhook. It needs no authentication: it changes nothing, and tells only addresses
//! and CA certificates that every routed pod has.

#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tracing::debug;
use weir_daemon::clients::{ClientPort, ClientTls};
use weir_daemon::{Lifecycle, Slots, Stream};
use weir_upstream::BoxError;

use super::Mode;
use super::admission::{self, ReviewError};
use super::refresh::State;

/// A further connection evicts another. Each has one request at a time.
const MAX_CONNECTIONS: usize = 256;
const MAX_HEADER_BYTES: usize = 16 << 10;
/// The apiserver's own limit for a request. A larger body gets 413.
const MAX_BODY_BYTES: usize = 3 << 20;
/// A larger body waits for one of [`MAX_LARGE_BODIES`] permits. Bodies take 256 × 128 KiB + 2 × 3 MiB = 38 MiB.
const LARGE_BODY_BYTES: usize = 128 << 10;
const MAX_LARGE_BODIES: usize = 2;
/// The timeout of a handshake, and of a body.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than the apiserver's 90 s. If weir closed first, a review could be lost, and its pod would stay direct.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The HTTPS server that answers admission reviews of pods.
pub struct Webhook {
    state: watch::Receiver<Arc<State>>,
    large_bodies: Semaphore,
    lifecycle: Lifecycle,
}

#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("the webhook's paths are /route, /route/preferred and /route/required")]
    Path,
    #[error("the webhook accepts only POST")]
    Method,
    #[error("the body is larger than {MAX_BODY_BYTES} bytes")]
    TooLarge,
    #[error("the body did not arrive within {READ_TIMEOUT:?}")]
    Timeout,
    #[error("cannot read the body: {0}")]
    Body(#[from] hyper::Error),
    #[error(transparent)]
    Review(#[from] ReviewError),
}

impl Webhook {
    /// Creates a webhook that answers from the latest `state`.
    pub fn new(state: watch::Receiver<Arc<State>>, lifecycle: Lifecycle) -> Arc<Self> {
        Arc::new(Self { state, large_bodies: Semaphore::new(MAX_LARGE_BODIES), lifecycle })
    }

    /// Accepts connections until shutdown, which comes after the drain.
    pub async fn run(self: Arc<Self>, port: ClientPort, tls: ClientTls) {
        let mut config = ServerConfig::clone(&tls.config());
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let mut slots = Slots::new(MAX_CONNECTIONS);
        let stop = self.lifecycle.token();
        while let Some((stream, peer)) = stop.run_until_cancelled(port.listener().accept()).await {
            let slot = slots.take(peer.ip()).await;
            let connection = Box::pin(self.clone().serve(stream, acceptor.clone()));
            self.lifecycle.spawn("webhook connection", async move {
                tokio::select! {
                    result = connection => if let Err(error) = result {
                        debug!(%peer, %error, "webhook connection failed");
                    },
                    () = slot.evicted() => debug!(%peer, "evicted a webhook connection"),
                }
            });
        }
    }

    async fn serve(self: Arc<Self>, stream: Stream, acceptor: TlsAcceptor) -> Result<(), BoxError> {
        let stream = timeout(READ_TIMEOUT, acceptor.accept(stream)).await??;
        let webhook = self.clone();
        let service = service_fn(move |request| webhook.clone().respond(request));
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(MAX_HEADER_BYTES);
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
        if let Some(result) = self.lifecycle.token().run_until_cancelled(connection.as_mut()).await {
            return Ok(result?);
        }
        connection.as_mut().graceful_shutdown();
        Ok(connection.await?)
    }

    async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, Infallible> {
        let (status, body) = match self.review(request).await {
            Ok(review) => (StatusCode::OK, review),
            Err(refusal) => (refusal.code(), refusal.status()),
        };
        let mut response = Response::new(Full::from(body.to_string()));
        *response.status_mut() = status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if status == StatusCode::METHOD_NOT_ALLOWED {
            response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
        }
        Ok(response)
    }

    async fn review(&self, request: Request<Incoming>) -> Result<Value, Refusal> {
        let (parts, body) = request.into_parts();
        let (body, _permit) =
            timeout(READ_TIMEOUT, self.read(body)).await.map_err(|_| Refusal::Timeout)??;
        let namespace_mode = match parts.uri.path() {
            "/route" => None,
            path => Some(path.strip_prefix("/route/").and_then(Mode::parse).ok_or(Refusal::Path)?),
        };
        if parts.method != Method::POST {
            return Err(Refusal::Method);
        }
        let state = self.state.borrow().clone();
        Ok(admission::review(&body, namespace_mode, &state)?)
    }

    async fn read(&self, mut body: Incoming) -> Result<(Vec<u8>, Option<SemaphorePermit<'_>>), Refusal> {
        let mut bytes = Vec::new();
        let mut permit = None;
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame?.into_data() else { continue };
            let length = bytes.len() + data.len();
            if length > MAX_BODY_BYTES {
                drop((bytes, permit));
                // Closing with unread data would reset the connection before the client has read the refusal.
                while let Some(Ok(_)) = body.frame().await {}
                return Err(Refusal::TooLarge);
            }
            if length > LARGE_BODY_BYTES && permit.is_none() {
                permit = self.large_bodies.acquire().await.ok();
            }
            bytes.extend_from_slice(&data);
        }
        Ok((bytes, permit))
    }
}

impl Refusal {
    fn code(&self) -> StatusCode {
        match self {
            Self::Path => StatusCode::NOT_FOUND,
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Timeout => StatusCode::REQUEST_TIMEOUT,
            Self::Body(_) | Self::Review(_) => StatusCode::BAD_REQUEST,
        }
    }

    /// A `Status`, whose message the apiserver logs.
    fn status(&self) -> Value {
        let code = self.code().as_u16();
        json!({"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": code, "message": self.to_string()})
    }
}
