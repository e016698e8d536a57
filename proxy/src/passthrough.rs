//! The reverse proxy for requests that weir does not serve from a mirror.
//!
//! The method, raw path and query, headers, bodies and trailers are streamed unchanged in both directions,
//! without a timeout. Requests carry the client's token, or the identity from its certificate, and never
//! weir's own permissions.
//!
//! Three things are never forwarded: a shard selector (an upstream that ignores it would return or delete
//! everything), a client's front proxy identity headers, and a request that has looped.

mod body;
mod headers;
mod passed;
mod refusal;
mod tunnel;

use std::{
    hash::{BuildHasher, RandomState},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body::Body;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tracing::debug;
use weir_core::{Status, accept::Encoding, query::Query};
use weir_daemon::Lifecycle;
use weir_upstream::{
    Affinity, ClientIdentity, ConnectError, ForwardError, RemoteUser, RequestBody, Upstream,
};

use self::headers::Via;
pub(crate) use self::headers::asks_for_upgrade;
pub use self::{body::PassedBody, passed::PassReason, tunnel::ConnectionPermits};
use crate::drain::Drain;

/// The maximum number of request headers. `HeaderMap` panics beyond three times as many, and weir adds a few.
/// Responses have fewer, because hyper limits their headers to 16 KiB.
const MAX_HEADERS: usize = 8_192;

/// The header that names the source of a response.
const ANSWERED_BY: &str = "weir-answered-by";

const SHARD_SELECTOR: &str = "shardSelector";

/// The bytes of a fallback read that are buffered before responding. Most responses fit entirely.
const BEGUN: usize = 1 << 20;

/// The bytes of a 401 response that are buffered. It is normally a Status of a few hundred bytes.
const REFUSED: usize = 64 << 10;

/// The buffering timeout. A slower response is streamed, so that the client does not see silence.
const BEGUN_LIMIT: Duration = Duration::from_secs(1);

/// The maximum attempts for a read whose response fails during buffering.
const TRIES: usize = 3;

/// The address of the client's connection, which the server puts into each request's extensions.
#[derive(Clone, Copy, Debug)]
pub struct PeerAddress(pub IpAddr);

/// Passes requests on to upstream.
#[derive(Clone, Debug)]
pub struct Passthrough {
    upstream: Upstream,
    lifecycle: Lifecycle,
    drain: Drain,
    via: Arc<Via>,
    /// Randomly keyed, so that a client cannot choose an apiserver instance by choosing a token.
    hasher: RandomState,
}

// === impl Passthrough ===

impl Passthrough {
    /// Creates a passthrough that spawns upgrade tunnels on `lifecycle`.
    pub fn new(upstream: Upstream, lifecycle: Lifecycle) -> Self {
        Self {
            upstream,
            lifecycle,
            drain: Drain::new(),
            via: Arc::new(Via::random()),
            hasher: RandomState::new(),
        }
    }

    /// Sets the drain that waits for tunnels.
    #[must_use]
    pub fn with_drain(self, drain: Drain) -> Self {
        Self { drain, ..self }
    }

    /// Forwards a request and returns upstream's response, or an error Status. The error has Retry-After only
    /// if repeating the request is safe.
    pub async fn forward(&self, request: Request<Incoming>, why: PassReason) -> Response<PassedBody> {
        let encoding = refusal::encoding(&request);
        let refusal = self.refuse(&request);
        let (parts, body) = request.into_parts();
        let is_upgrade = asks_for_upgrade(&parts);
        let request = Request::from_parts(parts, body);
        let answer = match refusal {
            Some(status) => Err(status),
            None if is_upgrade => self.upgrade(request).await,
            None => self.exchange(request.map(|body| body.map_err(Into::into).boxed_unsync())).await,
        };
        passed(answer, (encoding, why))
    }

    /// Like [`Self::forward`], for a get or list. Buffers the first MiB and retries if the response fails
    /// before that, because a mirror would have served the read despite a broken connection.
    pub async fn forward_read(&self, request: Request<Incoming>, why: PassReason) -> Response<PassedBody> {
        let (encoding, refusal) = (refusal::encoding(&request), self.refuse(&request));
        let (parts, body) = request.into_parts();
        if !body.is_end_stream() || asks_for_upgrade(&parts) {
            return self.forward(Request::from_parts(parts, body), why).await;
        }
        let answer = match refusal {
            Some(status) => Err(status),
            None => self.read(&parts).await,
        };
        passed(answer, (encoding, why))
    }

    async fn read(&self, parts: &Parts) -> Result<Response<PassedBody>, Status> {
        for _ in 0..TRIES {
            let answer = self.exchange(Request::from_parts(parts.clone(), nothing())).await?;
            let (head, body) = answer.into_parts();
            match body.begun(BEGUN, BEGUN_LIMIT).await {
                Ok(body) => return Ok(Response::from_parts(head, body)),
                Err(error) => {
                    debug!(error = &error as &dyn std::error::Error, "an answer broke off as it began");
                }
            }
        }
        Err(refusal::unreachable())
    }

    /// Sends a GET for `path` on a client's behalf, with its credentials.
    pub async fn get_as_client(
        &self,
        client: &Parts,
        path: &str,
        accept: &str,
    ) -> Result<Response<PassedBody>, Status> {
        let mut parts = Request::new(()).into_parts().0;
        parts.uri = path.parse().map_err(|_| Status::bad_request("the request has no path"))?;
        if let Some(user) = client.extensions.get::<Arc<RemoteUser>>() {
            parts.extensions.insert(user.clone());
        }
        if let Some(client) = client.extensions.get::<ClientIdentity>() {
            parts.extensions.insert(*client);
        }
        if let Some(peer) = client.extensions.get::<PeerAddress>() {
            parts.extensions.insert(*peer);
        }
        for name in [header::AUTHORIZATION, header::USER_AGENT, header::VIA, headers::FORWARDED_FOR] {
            let values = client.headers.get_all(&name).into_iter().cloned();
            for value in values {
                parts.headers.append(&name, value);
            }
        }
        let accept = HeaderValue::from_str(accept).map_err(|_| Status::bad_request("no media type"))?;
        parts.headers.insert(header::ACCEPT, accept);
        self.read(&parts).await
    }

    /// The error for a request that must not reach upstream, if any.
    fn refuse(&self, request: &Request<Incoming>) -> Option<Status> {
        if request.method() == Method::CONNECT {
            return Some(Status::method_not_allowed());
        }
        if request.headers().len() > MAX_HEADERS {
            return Some(Status::new(431, "RequestHeaderFieldsTooLarge", "the request has too many headers"));
        }
        if names_shards(request.uri().query().unwrap_or_default()) {
            return Some(Status::bad_request(
                "shardSelector is honoured on lists and watches of mirrored resources only; this request was not sent",
            ));
        }
        self.via.has_passed(request.headers()).then(refusal::looped)
    }

    async fn exchange(&self, request: Request<RequestBody>) -> Result<Response<PassedBody>, Status> {
        let is_read = request.method() == Method::GET || request.method() == Method::HEAD;
        let affinity = self.affinity(&request);
        let (request, user) = self.outgoing(request);
        let answer = match user {
            Some(user) => self.upstream.forward_as(&user, request, affinity).await,
            None => self.upstream.forward(request, affinity).await,
        };
        let mut response = answer.map_err(|error| unanswered(&error, is_read))?;
        headers::remove_hop_by_hop(response.headers_mut());
        let response = response.map(PassedBody::from);
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        // Buffer a 401, so that an unauthenticated client cannot hold an upstream permit by not reading it.
        let (head, body) = response.into_parts();
        let body = body.begun(REFUSED, BEGUN_LIMIT).await.map_err(|_| refusal::unreachable())?;
        Ok(Response::from_parts(head, body))
    }

    async fn upgrade(&self, mut request: Request<Incoming>) -> Result<Response<PassedBody>, Status> {
        let client = hyper::upgrade::on(&mut request);
        let seat = request.extensions_mut().remove();
        let protocol = request.headers().get(header::UPGRADE).cloned();
        let affinity = self.affinity(&request);
        let (mut request, user) = self.outgoing(request.map(|body| body.map_err(Into::into).boxed_unsync()));
        headers::set_upgrade(request.headers_mut(), protocol.clone());
        // Treat an upgrade as a write whatever its method: repeating it may start a process twice.
        let answer = match user {
            Some(user) => self.upstream.upgrade_as(&user, request, affinity).await,
            None => self.upstream.upgrade(request, affinity).await,
        };
        let mut response = answer.map_err(|error| unanswered(&error, false))?;
        let is_tunnel = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        let chosen = response.headers().get(header::UPGRADE).cloned();
        if is_tunnel && !headers::is_same_protocol(protocol.as_ref(), chosen.as_ref()) {
            return Err(refusal::unknown_outcome());
        }
        headers::remove_hop_by_hop(response.headers_mut());
        if is_tunnel {
            headers::set_upgrade(response.headers_mut(), chosen);
            let upstream = hyper::upgrade::on(&mut response);
            let (parts, place) = response.into_parts();
            let counted = self.drain.client();
            tunnel::open(&self.lifecycle, tunnel::Ends { client, upstream, held: (place, counted, seat) });
            return Ok(Response::from_parts(parts, PassedBody::empty()));
        }
        Ok(response.map(PassedBody::from))
    }

    /// Prepares a request for upstream, and returns its certificate user, if any.
    fn outgoing(&self, mut request: Request<RequestBody>) -> (Request<RequestBody>, Option<Arc<RemoteUser>>) {
        let version = request.version();
        headers::remove_hop_by_hop(request.headers_mut());
        self.upstream.remove_claims(request.headers_mut());
        // hyper sends the client 100 Continue when the body is first read.
        request.headers_mut().remove(header::EXPECT);
        self.via.mark(version, request.headers_mut());
        if let Some(PeerAddress(address)) = request.extensions_mut().remove() {
            headers::append_forwarded_for(request.headers_mut(), address);
        }
        let (user, client) =
            (request.extensions_mut().remove(), request.extensions_mut().remove::<ClientIdentity>());
        request.extensions_mut().clear();
        if let Some(client) = client {
            request.extensions_mut().insert(client);
        }
        (request, user)
    }

    /// Pins a client to one apiserver instance, across all its connections.
    fn affinity<B>(&self, request: &Request<B>) -> Affinity {
        if let Some(affinity) = request.extensions().get::<Affinity>() {
            return *affinity;
        }
        if let Some(user) = request.extensions().get::<Arc<RemoteUser>>() {
            return Affinity(self.hasher.hash_one(user));
        }
        let name = |name| request.headers().get(name).map(HeaderValue::as_bytes);
        Affinity(self.hasher.hash_one((name(header::AUTHORIZATION), name(header::USER_AGENT))))
    }
}

fn nothing() -> RequestBody {
    RequestBody::new(http_body_util::Empty::new().map_err(Into::into))
}

/// Builds the client's response and sets `Weir-Answered-By`.
fn passed(
    answer: Result<Response<PassedBody>, Status>,
    (encoding, why): (Encoding, PassReason),
) -> Response<PassedBody> {
    let mut response = answer.unwrap_or_else(|status| refusal::response(&status, encoding));
    debug!(reason = why.reason(), status = response.status().as_u16(), "passed through");
    let answered_by = HeaderValue::from_static(why.answered_by());
    response.headers_mut().insert(ANSWERED_BY, answered_by);
    response
}

/// Whether upstream, or a more lenient parser, could see a shard selector in the query.
fn names_shards(raw_query: &str) -> bool {
    let query = Query::parse(raw_query);
    query.has(SHARD_SELECTOR) || query.drops(SHARD_SELECTOR)
}

fn unanswered(error: &ForwardError, is_read: bool) -> Status {
    debug!(error = error as &dyn std::error::Error, kind = ?error.kind(), "no answer from upstream");
    match error {
        ForwardError::Unreachable(ConnectError::Share { .. }) => refusal::too_much(),
        ForwardError::Unreachable(_) => refusal::unreachable(),
        ForwardError::Malformed(_) => Status::bad_request("the request cannot be passed on as it is"),
        ForwardError::Broken(_) | ForwardError::Answer(_) | ForwardError::Timeout if is_read => {
            refusal::unreachable()
        }
        ForwardError::Broken(_) | ForwardError::Answer(_) | ForwardError::Timeout => {
            refusal::unknown_outcome()
        }
    }
}

#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use self::{ConnectionPermits as Seat, PassReason as Passed};
