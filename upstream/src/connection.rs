//! A connection to one instance that carries weir's own credentials. A freshness proof holds only on the
//! watch's connection, so every response carries the id of its connection.
//!
//! With HTTP/2 a [`Connection`] is one TCP connection. With HTTP/1.1 it is a handle to several, each with its
//! own id: while a watch is open, the next request uses another one. Read the id from the response's
//! extensions, which works in both cases.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header, uri::PathAndQuery};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, client::conn::http1};
use weir_core::SourceId;

use crate::credentials::{Identity, ReloadCause};
use crate::error::{ConnectError, SendError};
use crate::forward::RequestBody;
use crate::instance::Instance;
use crate::transport::{self, Http2, Lost, Pings, Purpose, Windows, Wire};

/// Flow-control windows for a few large lists: 2 MiB per stream and 5 MiB per connection.
const BULK: Windows = Windows { stream: 2 << 20, connection: 5 << 20 };

/// The timeout for response headers. The apiserver's own request timeout is 60 s.
const ANSWER_LIMIT: Duration = Duration::from_secs(75);

/// The most HTTP/1.1 connections that a handle keeps; further ones are used once.
const MAX_KEPT: usize = 8;

/// The purpose of one of weir's own connections. It appears in the User-Agent, and so in upstream's audit
/// log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// List, watch and discovery.
    Feed,
    /// Access reviews.
    Review,
    /// Freshness probes.
    Proof,
    /// Audit events, for a webhook that is reached in the same way.
    Audit,
}

/// The protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/2: concurrent requests.
    Http2,
    /// HTTP/1.1: one request at a time.
    Http1,
}

/// A connection that carries weir's own credentials.
#[derive(Debug)]
pub struct Connection {
    instance: Arc<Instance>,
    id: SourceId,
    role: Role,
    lanes: Lanes,
}

#[derive(Debug)]
enum Lanes {
    Http2(Http2),
    Http1(Mutex<Vec<Socket>>),
}

/// One reusable HTTP/1.1 connection.
#[derive(Debug)]
struct Socket {
    id: SourceId,
    sender: http1::SendRequest<RequestBody>,
}

// === impl Role ===

impl Role {
    fn purpose(self) -> Purpose {
        let pings = if self == Self::Feed { Pings::FEED } else { Pings::DEFAULT };
        Purpose { identity: Identity::Own, windows: BULK, pings }
    }

    /// The value of the header `User-Agent`.
    pub fn user_agent(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Feed => concat!("weir/", env!("CARGO_PKG_VERSION"), " (feed)"),
            Self::Review => concat!("weir/", env!("CARGO_PKG_VERSION"), " (review)"),
            Self::Proof => concat!("weir/", env!("CARGO_PKG_VERSION"), " (proof)"),
            Self::Audit => concat!("weir/", env!("CARGO_PKG_VERSION"), " (audit)"),
        })
    }
}

// === impl Connection ===

impl Connection {
    pub(crate) async fn open(instance: Arc<Instance>, role: Role) -> Result<Self, ConnectError> {
        let id = random_id();
        let lanes = match transport::open(&instance, role.purpose()).await? {
            Wire::Http2(http2) => Lanes::Http2(http2),
            Wire::Http1(sender) => Lanes::Http1(Mutex::new(vec![Socket { id, sender }])),
        };
        Ok(Self { instance, id, role, lanes })
    }

    /// The connection's id; with HTTP/1.1, that of the first TCP connection.
    pub fn id(&self) -> SourceId {
        self.id
    }

    /// The instance at the other end.
    pub fn instance(&self) -> &Arc<Instance> {
        &self.instance
    }

    /// The connection's purpose.
    pub fn role(&self) -> Role {
        self.role
    }

    /// The negotiated protocol.
    pub fn protocol(&self) -> Protocol {
        match self.lanes {
            Lanes::Http2(_) => Protocol::Http2,
            Lanes::Http1(_) => Protocol::Http1,
        }
    }

    /// Whether it accepts no more requests. Never true with HTTP/1.1, which reconnects.
    pub fn is_closed(&self) -> bool {
        match &self.lanes {
            Lanes::Http2(http2) => http2.is_closed(),
            Lanes::Http1(_) => false,
        }
    }

    /// How long the instance has left a ping unanswered. Always zero on HTTP/1.1, which has no pings.
    pub fn unresponsive_for(&self) -> Duration {
        match &self.lanes {
            Lanes::Http2(http2) => http2.unresponsive_for(),
            Lanes::Http1(_) => Duration::ZERO,
        }
    }

    /// Sends a request with weir's credentials; its URI is a path and query. The response's extensions hold
    /// the [`SourceId`] of its connection. A 401 reloads the credentials and, if there are newer ones,
    /// retries once.
    ///
    /// The response headers have a timeout, but the body does not. Dropping the future or the body cancels
    /// the request upstream.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Incoming>, SendError> {
        let (response, generation) = self.send_once(&request).await?;
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        if !self.instance.access.reload(ReloadCause::Unauthorized, generation).await {
            return Ok(response);
        }
        // The apiserver closes an HTTP/2 connection after a 401, and then the 401 is the cause to report. On
        // HTTP/1.1 the response is dropped, because it occupies its connection.
        let unauthorized = (response.version() == http::Version::HTTP_2).then_some(response);
        match self.send_once(&request).await {
            Ok((response, _)) => Ok(response),
            Err(error @ SendError::Broken(_)) => unauthorized.ok_or(error),
            Err(error) => Err(error),
        }
    }

    async fn send_once(&self, request: &Request<Bytes>) -> Result<(Response<Incoming>, u64), SendError> {
        let shown = self.instance.access.headers().await.map_err(SendError::Credentials)?;
        let request = self.identified(request, shown.headers);
        let answer = tokio::time::timeout(ANSWER_LIMIT, self.dispatch(request)).await;
        if matches!(answer, Ok(Err(SendError::Broken(_)))) {
            // In TLS 1.3 a server rejects a client certificate after the handshake, which looks like any broken connection.
            self.instance.access.request_reload(ReloadCause::ConnectionFailed, shown.generation);
        }
        Ok((answer.map_err(|_| SendError::Timeout)??, shown.generation))
    }

    fn identified(&self, request: &Request<Bytes>, shown: HeaderMap) -> Request<RequestBody> {
        let body = Full::new(request.body().clone()).map_err(|never| match never {}).boxed_unsync();
        let mut own = Request::new(body);
        *own.method_mut() = request.method().clone();
        *own.uri_mut() = request.uri().clone();
        *own.headers_mut() = request.headers().clone();
        own.headers_mut().extend(shown);
        own.headers_mut().insert(header::USER_AGENT, self.role.user_agent());
        own
    }

    async fn dispatch(&self, mut request: Request<RequestBody>) -> Result<Response<Incoming>, SendError> {
        let path = request.uri().path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/"));
        let (id, mut wire) = match &self.lanes {
            Lanes::Http2(http2) => (self.id, Wire::Http2(http2.clone())),
            Lanes::Http1(sockets) => self.socket(sockets).await?,
        };
        wire.address(&self.instance, &path, &mut request)?;
        let mut response = wire.send(request).await.map_err(|lost| match lost {
            Lost::Unsent(error) | Lost::Refused(error) | Lost::Sent(error) => SendError::Broken(error),
            Lost::Stuck | Lost::Silent => SendError::Timeout,
        })?;
        self.instance.note_response(response.status());
        response.extensions_mut().insert(id);
        if let (Lanes::Http1(sockets), Wire::Http1(sender)) = (&self.lanes, wire) {
            keep(sockets, Socket { id, sender });
        }
        Ok(response)
    }

    async fn socket(&self, sockets: &Mutex<Vec<Socket>>) -> Result<(SourceId, Wire), ConnectError> {
        let idle = {
            let mut sockets = lock(sockets);
            sockets.retain(|socket| !socket.sender.is_closed());
            let ready = sockets.iter().position(|socket| socket.sender.is_ready());
            ready.map(|at| sockets.swap_remove(at))
        };
        match idle {
            Some(Socket { id, sender }) => Ok((id, Wire::Http1(sender))),
            None => Ok((random_id(), transport::open(&self.instance, self.role.purpose()).await?)),
        }
    }
}

fn keep(sockets: &Mutex<Vec<Socket>>, socket: Socket) {
    let mut sockets = lock(sockets);
    if sockets.len() < MAX_KEPT {
        sockets.push(socket);
    }
}

fn lock(sockets: &Mutex<Vec<Socket>>) -> MutexGuard<'_, Vec<Socket>> {
    sockets.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A random id, so that ids from different processes do not collide.
fn random_id() -> SourceId {
    SourceId(rand::random())
}

#[cfg(test)]
mod tests;
