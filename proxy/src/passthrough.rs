//! The reverse proxy for requests that weir does not serve from a mirror.
//!
//! The method, raw path and query, headers, bodies and trailers are streamed unchanged in both directions,
//! without a timeout. Requests carry the client's token, or the identity from its certificate, and never
//! weir's own permissions.
//!
//! Three things are never forwarded: an unchecked shard selector (an upstream that ignores it would return or
//! delete everything), a client's front proxy identity headers, and a request that has looped.

mod body;
mod configured;
mod headers;
mod locality;
mod refusal;
mod tunnel;

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::Body;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tracing::debug;
use weir_core::accept::Encoding;
use weir_core::query::Query;
use weir_core::{Status, bearer_token};
use weir_daemon::Lifecycle;
use weir_upstream::{
    Affinity, ClientIdentity, ConnectError, ForwardError, MustBeFiltered, Purpose, RemoteUser, RequestBody,
    SelectorIgnored, ServerClock, ShardSupport, Upstream,
};

pub(crate) use self::body::PassedBody;
use self::configured::CorsCache;
use self::headers::Via;
pub(crate) use self::headers::asks_for_upgrade;
pub(crate) use self::tunnel::ConnectionPermits;
use crate::drain::Drain;
use crate::pass::Pass;

/// The maximum number of request headers. `HeaderMap` panics beyond three times as many, and weir adds a few.
/// Responses have fewer, because hyper limits their headers to 16 KiB.
const MAX_HEADERS: usize = 8_192;

/// The header that names the source of a response.
const ANSWERED_BY: &str = "weir-answered-by";

/// The headers of W3C Trace Context.
pub(crate) const TRACE_PARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACE_STATE: HeaderName = HeaderName::from_static("tracestate");

const SHARD_SELECTOR: &str = "shardSelector";

/// The bytes of a fallback read that are buffered before responding. Most responses fit entirely.
const MAX_BUFFERED_BYTES: usize = 1 << 20;

/// The bytes of a 401 response that are buffered. It is normally a Status of a few hundred bytes.
const MAX_BUFFERED_401_BYTES: usize = 64 << 10;

/// The buffering timeout. A slower response is streamed, so that the client does not see silence.
const BUFFER_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum attempts for a read whose response fails during buffering.
const MAX_ATTEMPTS: usize = 3;

/// The address of the client's connection, which the server puts into each request's extensions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerAddress(pub IpAddr);

/// The extension of a request whose shard selector may reach upstream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckedSelector;

/// The extension of a watch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PassedWatch;

/// Passes requests on to upstream.
#[derive(Clone, Debug)]
pub struct Passthrough {
    upstream: Upstream,
    lifecycle: Lifecycle,
    drain: Drain,
    via: Arc<Via>,
    cors: Arc<CorsCache>,
    /// Randomly keyed, so that a client cannot choose an apiserver instance by choosing a token.
    hasher: RandomState,
}

impl Passthrough {
    /// Creates a passthrough that spawns upgrade tunnels on `lifecycle`. `drain` waits for them.
    pub fn new(upstream: Upstream, lifecycle: Lifecycle, drain: Drain) -> Self {
        Self {
            upstream,
            lifecycle,
            drain,
            via: Arc::new(Via::random()),
            cors: Arc::default(),
            hasher: RandomState::new(),
        }
    }

    pub(crate) fn drain(&self) -> &Drain {
        &self.drain
    }

    pub(crate) fn upstream(&self) -> &Upstream {
        &self.upstream
    }

    pub(crate) fn lifecycle(&self) -> &Lifecycle {
        &self.lifecycle
    }

    pub(crate) fn clock(&self) -> &ServerClock {
        self.upstream.server_headers().clock()
    }

    pub(crate) async fn shard_support(&self) -> ShardSupport {
        self.upstream.shard_support().await
    }

    /// Forwards a request and returns upstream's response, or an error Status. The error has Retry-After only
    /// if repeating the request is safe.
    pub(crate) async fn forward(&self, request: Request<RequestBody>, pass: Pass) -> Response<PassedBody> {
        let encoding = refusal::encoding(&request);
        let refusal = self.validate(&request);
        let (parts, body) = request.into_parts();
        let is_upgrade = asks_for_upgrade(&parts);
        let request = Request::from_parts(parts, body);
        let result = match refusal {
            Some(status) => Err(status),
            None if is_upgrade => self.upgrade(request).await,
            None => self.send(request).await,
        };
        client_response(result, encoding, pass)
    }

    /// Like [`Self::forward`], for a get or list. Buffers the first MiB and retries if the response fails
    /// before that, because a mirror would have served the read despite a broken connection.
    pub(crate) async fn forward_read(
        &self,
        request: Request<RequestBody>,
        pass: Pass,
    ) -> Response<PassedBody> {
        let encoding = refusal::encoding(&request);
        let refusal = self.validate(&request);
        let (parts, body) = request.into_parts();
        if !body.is_end_stream() || asks_for_upgrade(&parts) {
            return self.forward(Request::from_parts(parts, body), pass).await;
        }
        let result = match refusal {
            Some(status) => Err(status),
            None => self.send_buffered(&parts).await,
        };
        client_response(result, encoding, pass)
    }

    async fn send_buffered(&self, parts: &Parts) -> Result<Response<PassedBody>, Status> {
        for _ in 0..MAX_ATTEMPTS {
            let request = Request::from_parts(parts.clone(), empty_body());
            let (response, body) = self.send(request).await?.into_parts();
            match body.buffer(MAX_BUFFERED_BYTES, BUFFER_TIMEOUT).await {
                Ok(body) => return Ok(Response::from_parts(response, body)),
                Err(error) => {
                    debug!(
                        error = &error as &dyn std::error::Error,
                        "upstream response failed while being buffered"
                    );
                }
            }
        }
        Err(refusal::unreachable())
    }

    /// Sends a GET for `path` on a client's behalf, with its credentials and its trace context.
    pub(crate) async fn get_as_client(
        &self,
        client: &Parts,
        path: &str,
        accept: &str,
    ) -> Result<Response<PassedBody>, Status> {
        let mut parts = Request::new(()).into_parts().0;
        parts.uri = path.parse().map_err(|_| Status::bad_request("the request has no path"))?;
        // The client's request counts as served by the mirror, so this one counts as weir's own.
        parts.extensions.insert(Purpose::Proof);
        if let Some(user) = client.extensions.get::<Arc<RemoteUser>>() {
            parts.extensions.insert(user.clone());
        }
        if let Some(client) = client.extensions.get::<ClientIdentity>() {
            parts.extensions.insert(*client);
        }
        if let Some(peer) = client.extensions.get::<PeerAddress>() {
            parts.extensions.insert(*peer);
        }
        let identity = [header::AUTHORIZATION, header::USER_AGENT, header::VIA, headers::FORWARDED_FOR];
        for name in identity.into_iter().chain([TRACE_PARENT, TRACE_STATE]) {
            let values = client.headers.get_all(&name).into_iter().cloned();
            for value in values {
                parts.headers.append(&name, value);
            }
        }
        let accept = HeaderValue::from_str(accept).map_err(|_| Status::bad_request("no media type"))?;
        parts.headers.insert(header::ACCEPT, accept);
        self.send_buffered(&parts).await
    }

    /// The error for a request that must not reach upstream, if any.
    fn validate(&self, request: &Request<RequestBody>) -> Option<Status> {
        if request.method() == Method::CONNECT {
            return Some(Status::method_not_allowed());
        }
        if request.headers().len() > MAX_HEADERS {
            return Some(Status::new(431, "RequestHeaderFieldsTooLarge", "the request has too many headers"));
        }
        let is_checked = request.extensions().get::<CheckedSelector>().is_some();
        if !is_checked && has_shard_selector(request.uri().query().unwrap_or_default()) {
            return Some(Status::bad_request(
                "shardSelector is honoured on lists, watches and deletions of collections only; this request was not sent",
            ));
        }
        self.via.is_loop(request.headers()).then(refusal::looped)
    }

    async fn send(&self, request: Request<RequestBody>) -> Result<Response<PassedBody>, Status> {
        let is_read = request.method() == Method::GET || request.method() == Method::HEAD;
        let is_watch = request.extensions().get::<PassedWatch>().is_some();
        let affinity = self.affinity(&request);
        let deletes_shard =
            request.method() == Method::DELETE && request.extensions().get::<CheckedSelector>().is_some();
        let is_version = request.uri().path() == "/version";
        let peer = request.extensions().get::<PeerAddress>().copied();
        let (request, user) = self.prepare(request);
        let result = match user {
            user if deletes_shard => {
                let result = Box::pin(self.upstream.delete_shard(user.as_deref(), request, affinity)).await;
                result.transpose().ok_or_else(refusal::selector_ignored)?
            }
            Some(user) => self.upstream.forward_as(&user, request, affinity).await,
            None => self.upstream.forward(request, affinity).await,
        };
        if let Some(withheld) = result.as_ref().err().and_then(withheld_response) {
            return Ok(withheld);
        }
        let if_broken = if is_read { refusal::unreachable } else { refusal::unknown_outcome };
        let mut response = result.map_err(|error| match error_status(&error, if_broken) {
            status if is_watch && status.code == 503 => refusal::watch_later(status),
            status => status,
        })?;
        headers::remove_hop_by_hop(response.headers_mut());
        if is_version {
            Box::pin(locality::set_header(&self.upstream, peer, response.headers_mut())).await;
        }
        let response = response.map(PassedBody::from);
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        // Buffer a 401, so that an unauthenticated client cannot hold an upstream permit by not reading it.
        let (parts, body) = response.into_parts();
        let body =
            body.buffer(MAX_BUFFERED_401_BYTES, BUFFER_TIMEOUT).await.map_err(|_| refusal::unreachable())?;
        Ok(Response::from_parts(parts, body))
    }

    async fn upgrade(&self, mut request: Request<RequestBody>) -> Result<Response<PassedBody>, Status> {
        let client = hyper::upgrade::on(&mut request);
        let permits = request.extensions_mut().remove();
        let protocol = request.headers().get(header::UPGRADE).cloned();
        let affinity = self.affinity(&request);
        let (mut request, user) = self.prepare(request);
        headers::set_upgrade(request.headers_mut(), protocol.clone());
        // Treat an upgrade as a write whatever its method: repeating it may start a process twice.
        let result = match user {
            Some(user) => self.upstream.upgrade_as(&user, request, affinity).await,
            None => self.upstream.upgrade(request, affinity).await,
        };
        if let Some(withheld) = result.as_ref().err().and_then(withheld_response) {
            return Ok(withheld);
        }
        let mut response = result.map_err(|error| error_status(&error, refusal::failed_upgrade))?;
        let is_tunnel = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        let chosen = response.headers().get(header::UPGRADE).cloned();
        if is_tunnel && !headers::is_same_protocol(protocol.as_ref(), chosen.as_ref()) {
            return Err(refusal::failed_upgrade());
        }
        headers::remove_hop_by_hop(response.headers_mut());
        if is_tunnel {
            headers::set_upgrade(response.headers_mut(), chosen);
            let upstream = hyper::upgrade::on(&mut response);
            let (parts, body) = response.into_parts();
            let ends = tunnel::Ends {
                client,
                upstream,
                _body: body,
                _drain: self.drain.client(),
                _connection: permits,
            };
            tunnel::open(&self.lifecycle, ends);
            return Ok(Response::from_parts(parts, PassedBody::full(Vec::new())));
        }
        Ok(response.map(PassedBody::from))
    }

    /// Prepares a request for upstream, and returns its certificate user, if any.
    fn prepare(&self, mut request: Request<RequestBody>) -> (Request<RequestBody>, Option<Arc<RemoteUser>>) {
        let version = request.version();
        headers::remove_hop_by_hop(request.headers_mut());
        self.upstream.remove_claims(request.headers_mut());
        // hyper sends the client 100 Continue when the body is first read.
        request.headers_mut().remove(header::EXPECT);
        self.via.mark(version, request.headers_mut());
        if let Some(PeerAddress(address)) = request.extensions_mut().remove() {
            headers::append_forwarded_for(request.headers_mut(), address);
        }
        let user = request.extensions_mut().remove();
        let client = request.extensions_mut().remove::<ClientIdentity>();
        let purpose = request.extensions_mut().remove::<Purpose>();
        let filter = request.extensions_mut().remove::<MustBeFiltered>();
        request.extensions_mut().clear();
        if let Some(filter) = filter {
            request.extensions_mut().insert(filter);
        }
        if let Some(purpose) = purpose {
            request.extensions_mut().insert(purpose);
        }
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
        let value = |name| request.headers().get(name).map(HeaderValue::as_bytes);
        let token = value(header::AUTHORIZATION).and_then(bearer_token);
        Affinity(self.hasher.hash_one((token, value(header::USER_AGENT))))
    }
}

/// Stands in for the response to a sharded read that was not sent. The handler sees its extension, and decides again.
fn withheld_response(error: &ForwardError) -> Option<Response<PassedBody>> {
    let ForwardError::Response(cause) = error else { return None };
    let ignored = *cause.downcast_ref::<SelectorIgnored>()?;
    let mut response = refusal::response(&Status::not_acceptable(ignored.to_string()), Encoding::Json);
    response.extensions_mut().insert(ignored);
    Some(response)
}

pub(crate) fn boxed_body(body: Incoming) -> RequestBody {
    body.map_err(Into::into).boxed_unsync()
}

pub(crate) fn empty_body() -> RequestBody {
    RequestBody::new(http_body_util::Empty::new().map_err(Into::into))
}

/// Builds the client's response and sets `Weir-Answered-By`. Its extensions hold the [`Pass`].
fn client_response(
    result: Result<Response<PassedBody>, Status>,
    encoding: Encoding,
    pass: Pass,
) -> Response<PassedBody> {
    let mut response = result.unwrap_or_else(|status| refusal::response(&status, encoding));
    let reason = pass.reason();
    debug!(reason = reason.label(), status = response.status().as_u16(), "passed through");
    let answered_by = HeaderValue::from_static(reason.answered_by());
    response.headers_mut().insert(ANSWERED_BY, answered_by);
    response.extensions_mut().insert(pass);
    response
}

/// Whether upstream, or a more lenient parser, could see a shard selector in the query.
fn has_shard_selector(raw_query: &str) -> bool {
    let query = Query::parse(raw_query);
    query.has(SHARD_SELECTOR) || query.drops(SHARD_SELECTOR)
}

/// `if_broken` gives the status of a request that upstream may have processed.
fn error_status(error: &ForwardError, if_broken: fn() -> Status) -> Status {
    debug!(error = error as &dyn std::error::Error, kind = ?error.kind(), "upstream request failed");
    match error {
        ForwardError::Unreachable(ConnectError::Share { .. }) => refusal::too_many_requests(),
        ForwardError::Unreachable(ConnectError::Credentials { .. } | ConnectError::NotFrontProxy { .. }) => {
            refusal::own_credentials()
        }
        ForwardError::Unreachable(_) => refusal::unreachable(),
        ForwardError::Malformed(_) => Status::bad_request("the request is malformed and cannot be forwarded"),
        ForwardError::Broken(_) | ForwardError::Response(_) | ForwardError::Timeout => if_broken(),
    }
}

#[cfg(test)]
mod tests;
