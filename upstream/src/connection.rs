//! A connection to one instance that carries weir's own credentials. A freshness proof holds only on the
//! watch's connection, so every response carries the id of its connection.
//!
//! With HTTP/2 a [`Connection`] is one TCP connection. With HTTP/1.1 it is a handle to several, each with its
//! own id: while a watch is open, the next request uses another one. Read the id from the response's
//! extensions, which works in both cases.

use std::{
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};

use hyper::{body::Incoming, client::conn::http1};
use tokio::time::Instant;
use weir_core::GroupResource;
use weir_core::SourceId;

use crate::object_counts::ObjectCounter;
use crate::{
    credentials::{Fingerprint, ReloadCause, TlsIdentity},
    error::{ConnectError, Retired, SendError},
    gateway,
    instance::Instance,
    metrics::Purpose,
    request::{RequestBody, full, path_of},
    sync::lock,
    transport::{self, ConnectOptions, Http2Connection, PingConfig, Transport, WindowSizes},
};

/// Flow-control windows for a few large lists: 2 MiB per stream and 5 MiB per connection.
const WINDOW_SIZES: WindowSizes = WindowSizes { stream: 2 << 20, connection: 5 << 20 };

/// The timeout for response headers. The apiserver's own request timeout is 60 s.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(75);

/// The most HTTP/1.1 connections that a handle keeps; further ones are used once.
const MAX_HTTP1_CONNECTIONS: usize = 8;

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
    sockets: Sockets,
}

#[derive(Debug)]
enum Sockets {
    Http2(Http2Connection, Fingerprint),
    Http1(Mutex<Vec<Http1Socket>>),
}

/// One reusable HTTP/1.1 connection.
#[derive(Debug)]
struct Http1Socket {
    id: SourceId,
    fingerprint: Fingerprint,
    sender: http1::SendRequest<RequestBody>,
}

impl Role {
    fn options(self) -> ConnectOptions {
        let pings = if self == Self::Feed { PingConfig::FEED } else { PingConfig::DEFAULT };
        ConnectOptions { identity: TlsIdentity::Own, windows: WINDOW_SIZES, pings }
    }

    /// The purpose of a request that names none. The counts of an audit webhook are not reported.
    fn purpose(self) -> Purpose {
        match self {
            Self::Feed | Self::Audit => Purpose::Discovery,
            Self::Review => Purpose::Authorization,
            Self::Proof => Purpose::Proof,
        }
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

impl Instance {
    /// Opens a connection with weir's own credentials, for one role.
    pub async fn connect(self: &Arc<Self>, role: Role) -> Result<Connection, ConnectError> {
        let id = random_id();
        let (transport, fingerprint) = loop {
            let fingerprint = self.own_fingerprint();
            let transport = transport::open(&self.endpoint, role.options()).await?;
            // Opening reloads an outdated CA, and the connection must not be retired from the start.
            if fingerprint == self.own_fingerprint() {
                break (transport, fingerprint);
            }
        };
        let sockets = match transport {
            Transport::Http2(http2) => Sockets::Http2(http2, fingerprint),
            Transport::Http1(sender) => {
                Sockets::Http1(Mutex::new(vec![Http1Socket { id, fingerprint, sender }]))
            }
        };
        Ok(Connection { instance: Arc::clone(self), id, role, sockets })
    }

    fn own_fingerprint(&self) -> Fingerprint {
        self.endpoint.credentials.fingerprint(TlsIdentity::Own)
    }
}

impl Connection {
    /// The connection's id; with HTTP/1.1, that of the first TCP connection.
    pub fn id(&self) -> SourceId {
        self.id
    }

    /// The instance at the other end.
    pub fn instance(&self) -> &Arc<Instance> {
        &self.instance
    }

    /// The counter for the objects of a resource that this connection reads.
    pub fn object_counter(&self, resource: GroupResource) -> Arc<ObjectCounter> {
        self.instance.endpoint.requests.objects.of(resource)
    }

    /// The connection's purpose.
    pub(crate) fn role(&self) -> Role {
        self.role
    }

    /// The negotiated protocol.
    pub fn protocol(&self) -> Protocol {
        match self.sockets {
            Sockets::Http2(..) => Protocol::Http2,
            Sockets::Http1(_) => Protocol::Http1,
        }
    }

    /// Whether it accepts no more requests, as after its client certificate or CA has been replaced.
    /// Never true with HTTP/1.1, which reconnects.
    pub fn is_closed(&self) -> bool {
        match &self.sockets {
            Sockets::Http2(http2, fingerprint) => {
                http2.is_closed() || *fingerprint != self.instance.own_fingerprint()
            }
            Sockets::Http1(_) => false,
        }
    }

    /// How long the instance has left a ping unanswered. Always zero on HTTP/1.1, which has no pings.
    pub fn unresponsive_for(&self) -> Duration {
        match &self.sockets {
            Sockets::Http2(http2, _) => http2.unresponsive_for(),
            Sockets::Http1(_) => Duration::ZERO,
        }
    }

    /// Sends a request with weir's credentials; its URI is a path and query. The response's extensions hold
    /// the [`SourceId`] of its connection. A 401 reloads the credentials and, if there are newer ones,
    /// retries once. The 403 of an instance that is restarting is [`SendError::Starting`], so that no caller takes it for a
    /// lost permission.
    ///
    /// The response headers have a timeout, but the body does not. Dropping the future or the body cancels
    /// the request upstream.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Incoming>, SendError> {
        let response = self.send_with_reload(&request).await?;
        self.instance.endpoint.record_own_status(response.status());
        // A probe of `/readyz` is how weir learns of the start.
        let is_probe = request.extensions().get() == Some(&Purpose::Health);
        if response.status() == StatusCode::FORBIDDEN && !is_probe && self.instance.health().is_restarting {
            return Err(SendError::Starting);
        }
        if response.status().is_success() {
            let has_audit_id = gateway::has_audit_id(response.headers());
            self.instance.endpoint.expects_audit_id.store(has_audit_id, Ordering::Relaxed);
        }
        Ok(response)
    }

    /// Whether an error would say something about a resource or a permission, but comes from a gateway in front of the
    /// apiserver.
    pub fn is_gateway_refusal(&self, status: StatusCode, headers: &HeaderMap, body: &[u8]) -> bool {
        let expects_audit_id = self.instance.endpoint.expects_audit_id.load(Ordering::Relaxed);
        gateway::is_refusal(status, headers, body, expects_audit_id)
    }

    async fn send_with_reload(&self, request: &Request<Bytes>) -> Result<Response<Incoming>, SendError> {
        let (response, generation) = self.send_once(request).await?;
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        if !self.instance.endpoint.credentials.reload(ReloadCause::Unauthorized, generation).await {
            return Ok(response);
        }
        // The apiserver closes an HTTP/2 connection after a 401, and then the 401 is the cause to report. On
        // HTTP/1.1 the response is dropped, because it occupies its connection.
        let unauthorized = (response.version() == http::Version::HTTP_2).then_some(response);
        match self.send_once(request).await {
            Ok((response, _)) => Ok(response),
            Err(error @ SendError::Broken(_)) => unauthorized.ok_or(error),
            Err(error) if self.is_closed() => unauthorized.ok_or(error),
            Err(error) => Err(error),
        }
    }

    async fn send_once(&self, request: &Request<Bytes>) -> Result<(Response<Incoming>, u64), SendError> {
        let auth = self.instance.endpoint.credentials.headers().await.map_err(SendError::Credentials)?;
        let purpose = request.extensions().get().copied().unwrap_or_else(|| self.role.purpose());
        let counted = self.instance.endpoint.requests.start(purpose);
        let request = self.with_credentials(request, auth.headers);
        let sent_at = Instant::now();
        let result = tokio::time::timeout(RESPONSE_TIMEOUT, self.dispatch(request)).await;
        if let Ok(Ok(response)) = &result
            && purpose != Purpose::Discovery
        {
            self.instance.endpoint.server_headers.record(response, sent_at);
        }
        if matches!(result, Ok(Err(SendError::Broken(_)))) {
            // In TLS 1.3 a server rejects a client certificate after the handshake, which looks like any broken connection.
            self.instance.endpoint.credentials.request_reload(ReloadCause::ConnectionFailed, auth.generation);
        }
        Ok((counted.finish(result.unwrap_or(Err(SendError::Timeout)))?, auth.generation))
    }

    fn with_credentials(&self, request: &Request<Bytes>, auth: HeaderMap) -> Request<RequestBody> {
        let mut own = Request::new(full(request.body().clone()));
        *own.method_mut() = request.method().clone();
        *own.uri_mut() = request.uri().clone();
        *own.headers_mut() = request.headers().clone();
        own.headers_mut().extend(auth);
        own.headers_mut().insert(header::USER_AGENT, self.role.user_agent());
        own
    }

    async fn dispatch(&self, mut request: Request<RequestBody>) -> Result<Response<Incoming>, SendError> {
        let path = path_of(&request);
        let fingerprint = self.instance.own_fingerprint();
        let (id, mut transport) = match &self.sockets {
            Sockets::Http2(_, opened_with) if *opened_with != fingerprint => {
                return Err(SendError::Credentials(Retired.into()));
            }
            Sockets::Http2(http2, _) => (self.id, Transport::Http2(http2.clone())),
            Sockets::Http1(sockets) => self.check_out(sockets, fingerprint).await?,
        };
        transport.set_uri(&self.instance.endpoint, &path, &mut request)?;
        let response = transport.send(request).await;
        let mut response =
            response.map_err(|failure| failure.into_error().map_or(SendError::Timeout, SendError::Broken))?;
        self.instance.endpoint.record_response(None, &response);
        response.extensions_mut().insert(id);
        if let (Sockets::Http1(sockets), Transport::Http1(sender)) = (&self.sockets, transport) {
            check_in(sockets, Http1Socket { id, fingerprint, sender });
        }
        Ok(response)
    }

    async fn check_out(
        &self,
        sockets: &Mutex<Vec<Http1Socket>>,
        fingerprint: Fingerprint,
    ) -> Result<(SourceId, Transport), ConnectError> {
        let idle = {
            let mut sockets = lock(sockets);
            sockets.retain(|socket| !socket.sender.is_closed() && socket.fingerprint == fingerprint);
            let ready = sockets.iter().position(|socket| socket.sender.is_ready());
            ready.map(|index| sockets.swap_remove(index))
        };
        match idle {
            Some(Http1Socket { id, sender, .. }) => Ok((id, Transport::Http1(sender))),
            None => Ok((random_id(), transport::open(&self.instance.endpoint, self.role.options()).await?)),
        }
    }
}

fn check_in(sockets: &Mutex<Vec<Http1Socket>>, socket: Http1Socket) {
    let mut sockets = lock(sockets);
    if sockets.len() < MAX_HTTP1_CONNECTIONS {
        sockets.push(socket);
    }
}

/// A random id, so that ids from different processes do not collide.
fn random_id() -> SourceId {
    SourceId(rand::random())
}

#[cfg(test)]
mod tests;
