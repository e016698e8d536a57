//! Retries of one forwarded request. It is retried only if that is certain to be safe: it was never sent,
//! upstream has declared it unprocessed or rejected weir's own credentials, or it is idempotent and its response has
//! not started. A connection that breaks after the request was sent does not prove that it was unprocessed.
//!
//! A connection to an instance that has vanished takes long to fail. If another instance works, weir does not
//! wait for that failure: it sends a review or read that has no response yet once more, to the working
//! instance. A review is repeated as soon as its instance leaves a probe of `/livez` unanswered. A read can
//! cost far more, so it is repeated only when its instance has also failed `/readyz`, and has responded to
//! nothing for `STALL_TIMEOUT`.

use std::{pin::pin, sync::Arc, time::Duration};

use http::{HeaderMap, Method, Request, Response, StatusCode, header, uri::PathAndQuery};
use hyper::body::Incoming;
use tokio::time::Instant;

use super::{ForwardedBody, PoolKind, shard_check::MustBeFiltered};
use crate::{
    credentials::ReloadCause,
    endpoint::Endpoint,
    error::{ConnectError, FailureKind, ForwardError},
    front_proxy::FrontProxy,
    health::PROBE_DELAY,
    identity::ClientIdentity,
    instance::Instance,
    pool::{Checkout, PoolKey, PooledConnection, TrafficClass},
    replay_body::ReplayBody,
    request::{RequestBody, path_of},
    transport::{ConnectionState, SendFailure, Transport},
    upstream::Upstream,
};

/// The most stale connections tried at one instance. Any pooled connection can be stale.
const MAX_STALE_CONNECTIONS: usize = 3;

/// The most refusals of one request, across all instances. Upstream refuses requests when it closes a
/// connection, and five in a row are not a coincidence.
const MAX_REFUSALS: usize = 5;

/// After this many refusals a request gets a dedicated connection. Invalid credentials cause upstream to
/// close the connections shared by unverified credentials, possibly faster than valid requests get through.
const MAX_SHARED_REFUSALS: usize = 2;

/// An idempotent request is retried if its connection has not started writing it within this time, or if it
/// has no response this long after the connection started closing.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a request may be retried although upstream may have processed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetryPolicy {
    Never,
    Once,
}

/// A request in flight, with its retry state.
pub(super) struct RetryingRequest<'a> {
    method: Method,
    headers: HeaderMap,
    path: PathAndQuery,
    body: ReplayBody,
    /// False for a body that is too large to copy. Such a request gets a connection of its own, where no GOAWAY that
    /// another request provokes can refuse it.
    is_replayable: bool,
    policy: RetryPolicy,
    class: TrafficClass,
    is_retried: bool,
    /// Whether the request moves on unless a new connection opens soon, because an aged one can still carry it.
    prefers_young: bool,
    refusals: usize,
    /// The generation of weir's credentials at the start. `None` once they have been renewed for this request.
    generation: Option<u64>,
    upstream: &'a Upstream,
    pool: PoolKind,
    client: Option<ClientIdentity>,
    /// The hash of the bearer token.
    token: Option<u64>,
    must_be_filtered: Option<MustBeFiltered>,
}

/// The reason why an attempt, or all attempts at one instance, failed.
enum AttemptError {
    /// The request was not processed, and another instance may be tried.
    Unreachable(ConnectError),
    /// The request may have been processed.
    Ambiguous(ForwardError),
    /// The request must not be retried.
    Final(ForwardError),
}

impl<'a> RetryingRequest<'a> {
    pub(super) fn new(
        upstream: &'a Upstream,
        request: Request<RequestBody>,
        pool: PoolKind,
        class: TrafficClass,
        policy: RetryPolicy,
    ) -> Self {
        let path = path_of(&request);
        let (parts, body) = request.into_parts();
        let body = ReplayBody::new(body, upstream.replay_budget());
        Self {
            client: parts.extensions.get().copied(),
            token: ClientIdentity::token_key(&parts.headers),
            must_be_filtered: parts.extensions.get().cloned(),
            method: parts.method,
            headers: parts.headers,
            path,
            is_replayable: body.fits(),
            body,
            policy,
            class,
            is_retried: false,
            prefers_young: false,
            refusals: 0,
            generation: Some(upstream.credentials().generation()),
            upstream,
            pool,
        }
    }

    /// Tries the instances in order, in two rounds: a load balancer may cut one connection attempt and accept
    /// the next. The second round skips the instances that are at their limit, rejected the request, timed
    /// out, or are down.
    ///
    /// With several instances, an aged connection is used only in the second round. Its host may have vanished, and a write
    /// on it could not be repeated at another instance.
    pub(super) async fn send(
        mut self,
        instances: &[Arc<Instance>],
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        let mut unreachable = None;
        let mut ambiguous = None;
        let mut skipped = Vec::new();
        let (aged, others): (Vec<usize>, Vec<usize>) = (0..instances.len())
            .partition(|index| instances.len() > 1 && self.can_use_aged(&instances[*index]));
        let has_choice = !aged.is_empty();
        for (turn, index) in (0..instances.len()).chain(aged).chain(others).enumerate() {
            if skipped.contains(&index) {
                continue;
            }
            self.prefers_young = has_choice && turn < instances.len();
            let tried_at = Instant::now();
            match self.try_instance(&instances[index]).await {
                Ok(response) => return Ok(response),
                Err(AttemptError::Unreachable(error)) => {
                    let is_refused = !self.prefers_young && is_down(&instances[index], tried_at);
                    if is_refused || !error.is_outage() || error.kind() == FailureKind::Timeout {
                        skipped.push(index);
                    }
                    unreachable = Some(error);
                }
                Err(AttemptError::Final(error)) => return Err(error),
                Err(AttemptError::Ambiguous(error)) => {
                    if self.policy == RetryPolicy::Never || self.is_retried || !self.body.abandon_attempt() {
                        return Err(error);
                    }
                    self.is_retried = true;
                    ambiguous = Some(error);
                }
            }
        }
        let unreachable = || ForwardError::Unreachable(unreachable.unwrap_or(ConnectError::NoInstance));
        Err(ambiguous.unwrap_or_else(unreachable))
    }

    /// Whether an instance has an aged connection for this request, and is not known to be worse than the others.
    fn can_use_aged(&self, instance: &Instance) -> bool {
        self.pool.of(instance).has_aged(self.key())
            && !instance.health().state.is_silent()
            && !self.upstream.avoids(instance)
    }

    fn key(&self) -> PoolKey {
        let state = self.pool.credential_state(self.upstream.credential_cache(), self.token);
        PoolKey { state, class: self.class, client: self.client }
    }

    /// Tries one instance, moving to another connection when one turns out to be stale or refuses the
    /// request.
    async fn try_instance(
        &mut self,
        instance: &Arc<Instance>,
    ) -> Result<Response<ForwardedBody>, AttemptError> {
        let name = || instance.name().to_owned();
        let mut stale = 0;
        loop {
            let mut connection = self.check_out(instance, stale).await.map_err(AttemptError::Unreachable)?;
            let request = self.build_request(instance, &connection.transport)?;
            if let Some(error) = self.require_filter(instance, &mut connection).await? {
                return Ok(self.finish(error, connection));
            }
            let error = match self.await_response(instance, &mut connection.transport, request).await {
                Ok(response) => {
                    instance.endpoint.record_response(self.pool.clients(), &response);
                    if response.status() == StatusCode::UNAUTHORIZED
                        && Box::pin(self.retries_unauthorized(&instance.endpoint, &mut connection)).await?
                    {
                        continue;
                    }
                    // A starting apiserver forbids everything, so for a review it is still unreachable.
                    if response.status() == StatusCode::FORBIDDEN
                        && self.class == TrafficClass::Reviews
                        && instance.health().is_restarting
                        && self.body.abandon_attempt()
                    {
                        return Err(AttemptError::Unreachable(ConnectError::JustFailed { instance: name() }));
                    }
                    return Ok(self.finish(response, connection));
                }
                Err(SendFailure::Broken(error)) => {
                    return Err(AttemptError::Ambiguous(ForwardError::Broken(error)));
                }
                Err(SendFailure::TimedOut) => {
                    connection.evict();
                    return Err(AttemptError::Ambiguous(ForwardError::Timeout));
                }
                Err(SendFailure::Refused(error)) => {
                    connection.evict();
                    self.record_refusal(instance, error)?;
                    continue;
                }
                Err(SendFailure::Unsent(source)) => ConnectError::Http { instance: name(), source },
                Err(SendFailure::Stuck) => ConnectError::Timeout { instance: name() },
            };
            connection.evict();
            stale += 1;
            if !self.body.abandon_attempt() {
                return Err(AttemptError::Final(ForwardError::Unreachable(error)));
            }
            if stale == MAX_STALE_CONNECTIONS {
                return Err(AttemptError::Unreachable(error));
            }
        }
    }

    async fn require_filter(
        &self,
        instance: &Instance,
        connection: &mut PooledConnection,
    ) -> Result<Option<Response<Incoming>>, AttemptError> {
        let Some(read) = &self.must_be_filtered else { return Ok(None) };
        match Box::pin(self.upstream.require_filter(instance, connection, read, &self.headers)).await {
            Err(error @ ForwardError::Broken(_)) => {
                connection.evict();
                Err(AttemptError::Ambiguous(error))
            }
            checked => checked.map_err(AttemptError::Final),
        }
    }

    /// Handles a 401, and returns whether to send the request again. One about weir's own credentials is retried once,
    /// and is then an error, except for a review, whose caller knows whose credentials it has sent.
    async fn retries_unauthorized(
        &mut self,
        endpoint: &Endpoint,
        connection: &mut PooledConnection,
    ) -> Result<bool, AttemptError> {
        // kube-apiserver closes the connection after a 401, and would refuse further requests on it.
        connection.evict();
        if self.class == TrafficClass::Reviews {
            return Ok(self.pool == PoolKind::Own
                && self.renew_credentials(endpoint).await
                && self.body.abandon_attempt());
        }
        let authorization = self.headers.get(header::AUTHORIZATION);
        if !connection.rejects_weir(endpoint, StatusCode::UNAUTHORIZED, authorization).await {
            return Ok(false);
        }
        let is_renewed = self.renew_credentials(endpoint).await;
        if !self.body.abandon_attempt() {
            return Err(AttemptError::Final(ForwardError::Unreachable(ConnectError::unauthorized())));
        }
        if is_renewed {
            return Ok(true);
        }
        if self.pool == PoolKind::Own {
            endpoint.record_own_status(StatusCode::UNAUTHORIZED);
        }
        Err(AttemptError::Unreachable(ConnectError::unauthorized()))
    }

    /// Returns whether another attempt may fare better. The front-proxy certificate is reloaded by its own task.
    async fn renew_credentials(&mut self, endpoint: &Endpoint) -> bool {
        let Some(generation) = self.generation.take() else { return false };
        let credentials = &endpoint.credentials;
        self.pool == PoolKind::FrontProxy
            || (credentials.reload(ReloadCause::Unauthorized, generation).await
                && credentials.apply(&mut self.headers).await.is_ok())
    }

    /// Counts a refusal, and fails if the request cannot be retried.
    fn record_refusal(&mut self, instance: &Instance, source: hyper::Error) -> Result<(), AttemptError> {
        self.refusals += 1;
        if !self.body.abandon_attempt() {
            return Err(AttemptError::Final(ForwardError::Broken(source)));
        }
        if self.refusals > MAX_REFUSALS {
            let error = ConnectError::Refused { instance: instance.name().to_owned(), source };
            return Err(AttemptError::Final(ForwardError::Unreachable(error)));
        }
        Ok(())
    }

    async fn check_out(&self, instance: &Instance, stale: usize) -> Result<PooledConnection, ConnectError> {
        let checkout = if self.refusals >= MAX_SHARED_REFUSALS || !self.is_replayable {
            Checkout::Dedicated
        } else if stale + 1 < MAX_STALE_CONNECTIONS && self.generation.is_some() {
            if self.prefers_young { Checkout::ReuseYoung } else { Checkout::Reuse }
        } else {
            Checkout::New
        };
        self.pool.check_out(instance, self.key(), checkout).await
    }

    fn build_request(
        &self,
        instance: &Instance,
        transport: &Transport,
    ) -> Result<Request<RequestBody>, AttemptError> {
        let mut request = Request::new(self.body.start());
        *request.method_mut() = self.method.clone();
        *request.headers_mut() = self.headers.clone();
        transport
            .set_uri(&instance.endpoint, &self.path, &mut request)
            .map_err(|error| AttemptError::Final(error.into()))?;
        self.pool.assert_user(
            request.headers(),
            instance.endpoint.credentials.front_proxy().map(FrontProxy::headers),
        );
        Ok(request)
    }

    /// Waits for the response headers, giving up once the connection can no longer deliver them.
    async fn await_response(
        &self,
        instance: &Instance,
        transport: &mut Transport,
        request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, SendFailure> {
        let closing = transport.wait_for(ConnectionState::Closing);
        let closed = transport.wait_for(ConnectionState::Closed);
        let mut response = pin!(transport.send(request));
        tokio::select! {
            biased;
            response = &mut response => return response,
            () = closing => {}
            () = self.stalled() => return Err(SendFailure::Stuck),
            () = self.until_lost(instance) => return Err(SendFailure::TimedOut),
        }
        if self.policy != RetryPolicy::Never && !self.is_retried {
            let response = tokio::time::timeout(STALL_TIMEOUT, response).await;
            return response.unwrap_or(Err(SendFailure::TimedOut));
        }
        tokio::select! {
            biased;
            response = &mut response => return response,
            () = closed => {}
        }
        // A request that was queued while the connection drained its queue for the last time is stuck there.
        if self.body.is_started() { response.await } else { Err(SendFailure::Stuck) }
    }

    /// Resolves if an idempotent request stays in its connection's queue for too long. A write keeps waiting,
    /// because the connection could send it at the moment it is abandoned.
    async fn stalled(&self) {
        if self.policy != RetryPolicy::Never {
            tokio::time::sleep(STALL_TIMEOUT).await;
            if !self.body.is_started() {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Resolves if an idempotent request waits at an instance that has vanished, while another one works. The connection
    /// itself fails only after 20 s. A list is dear to repeat, so it waits for the verdict of `/readyz`; a review is not.
    async fn until_lost(&self, instance: &Instance) {
        if self.policy == RetryPolicy::Never || self.is_retried {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(PROBE_DELAY).await;
            let health = instance.health();
            let is_mute = !health.has_responded_within(STALL_TIMEOUT);
            let is_lost_review = self.class == TrafficClass::Reviews
                && health.state.is_silent()
                && !self.upstream.is_suspect();
            if is_lost_review || (is_mute && self.upstream.avoids(instance)) {
                return;
            }
        }
    }

    fn finish(&self, response: Response<Incoming>, connection: PooledConnection) -> Response<ForwardedBody> {
        self.body.commit();
        self.upstream.credential_cache().record(self.token, &self.method, response.status());
        ForwardedBody::wrap(response, connection)
    }
}

/// Whether a second attempt is futile. An instance that responds to anything may be a load balancer with one dead backend, or
/// may have an open connection that has become free.
fn is_down(instance: &Instance, tried_at: Instant) -> bool {
    let health = instance.health();
    health.state.is_silent() && health.has_refused_since(tried_at)
}

#[cfg(test)]
mod tests;
