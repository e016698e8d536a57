//! The request handler. [`Proxy::handle`] and the functions after it are the steps of a request.
//!
//! * `route` finds the mirror of a read, with `loading`. Each step returns a `verdict`.
//! * `read` serves from a mirror, with [`get`], [`list`] and [`watch`]. `consistent_get` decides for its gets.
//! * `audits` prepares the events of such a read.
//! * `invalid` leaves an invalid read to upstream, unless it has a shard selector or a shard prefix.
//! * `fallback` decides on every read that no mirror serves. `slow_review` sends reads there early.
//!   `place` takes their permits.
//! * `delegate` passes a request through, with `upstream_watch`. `handover` moves a watch back to its mirror.
//! * `sharded` applies a shard prefix, and knows which shard selectors only a mirror can serve.

mod audits;
mod buffers;
mod consistent_get;
mod delegate;
mod event_demand;
mod fallback;
pub(crate) mod get;
mod handover;
mod invalid;
pub(crate) mod list;
mod loading;
pub(crate) mod options;
pub(crate) mod outcome;
mod place;
mod read;
mod reader;
mod route;
mod sharded;
mod slow_review;
mod upstream_watch;
mod verdict;
pub(crate) mod watch;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::header::ACCEPT_ENCODING;
use http::request::Parts;
use http::{Request, Response};
use hyper::body::Incoming;
use tokio::time::Instant;
use weir_core::Status;
use weir_daemon::memory_pressure::MemoryPressure;
use weir_upstream::{SelectorIgnored, Upstream};

use self::event_demand::EventDemand;
use self::options::{ProxyOptions, ProxyParts};
use self::outcome::{Delegation, Outcome};
use self::read::MirrorRead;
use self::route::Route;
use self::verdict::{Access, Verdict};
use crate::audit::Audit;
use crate::audit::context::{AUDIT_ID, audit_id};
use crate::auth::{Authorizer, Credential, Identity, NoPermit, Permit, SlowReview, certificate};
use crate::drain::Drain;
use crate::flow_control::cpu::accounting::{Attribution, ResponseSource};
use crate::flow_control::{ClientLimiter, DirectReads, FlowControl, Rejection, RequestGuard, User};
use crate::mirror::registry::Mirrors;
use crate::observe::{Observation, Observer};
use crate::pass::{Pass, PassReason};
use crate::passthrough::{Passthrough, asks_for_upgrade, boxed_body, empty_body};
use crate::request::{ReadKind, ReadRequest, WebSocketWatch};
use crate::response::body::ProxyBody;
use crate::shard_prefix::{ResourceNames, ShardPrefix};

/// The request handler.
#[derive(Debug)]
pub struct Proxy {
    mirrors: Arc<Mirrors>,
    authorizer: Authorizer,
    passthrough: Passthrough,
    flow_control: FlowControl,
    event_demand: EventDemand,
    drain: Drain,
    audit: Audit,
    observer: Observer,
    resource_names: Option<Arc<dyn ResourceNames>>,
    options: ProxyOptions,
}

/// A read that has passed the client limits.
#[derive(Clone, Copy)]
struct RequestContext<'a> {
    parts: &'a Parts,
    request: &'a ReadRequest,
    guard: &'a RequestGuard,
    received: Instant,
    load_timeout: Duration,
}

impl Proxy {
    /// Creates a proxy.
    pub fn new(parts: ProxyParts, options: ProxyOptions) -> Self {
        Self {
            drain: parts.passthrough.drain().clone(),
            mirrors: parts.mirrors,
            authorizer: parts.authorizer,
            passthrough: parts.passthrough,
            flow_control: FlowControl::new(
                parts.clients,
                parts.memory_pressure,
                options.fallback_watches,
                options.direct_reads,
            ),
            event_demand: EventDemand::default(),
            audit: parts.audit,
            observer: parts.observer,
            resource_names: parts.resource_names,
            options,
        }
    }

    /// The handle that drains clients at shutdown.
    pub(crate) fn drain(&self) -> &Drain {
        &self.drain
    }

    pub(crate) fn upstream(&self) -> &Upstream {
        self.passthrough.upstream()
    }

    pub(crate) fn direct_reads(&self) -> &DirectReads {
        &self.flow_control.direct
    }

    pub(crate) fn memory_pressure(&self) -> &MemoryPressure {
        &self.flow_control.memory
    }

    pub(crate) fn clients(&self) -> &ClientLimiter {
        &self.flow_control.clients
    }

    /// Handles a request: identifies its client, tries to serve it, and otherwise passes it through. The body has to hold
    /// the returned observation.
    ///
    /// This future is moved several times, so rare paths are boxed, here and in the functions it calls.
    pub(crate) async fn handle(&self, request: Request<Incoming>) -> (Response<ProxyBody>, Observation) {
        let (mut parts, body) = request.into_parts();
        let authenticated = certificate::identify(&mut parts);
        let credential = Credential::of(&parts);
        let user = self.identify(&mut parts, credential.as_ref()).await;
        let prefix = ShardPrefix::strip(&mut parts);
        let is_upgrade = asks_for_upgrade(&parts);
        let read = ReadRequest::parse(&parts, is_upgrade);
        let is_websocket_watch = read.is_ok() && is_upgrade;
        if is_websocket_watch {
            // The server cuts the body into frames.
            parts.headers.remove(ACCEPT_ENCODING);
        }
        let mut pending = self.observer.start(&parts, read.as_ref().ok());
        if read.is_ok() {
            parts.extensions.insert(pending.output.clone());
        }
        // Named now if possible, because the client may leave before the response.
        pending.set_user(user.as_deref());
        let attribution = Attribution::of(&parts);
        let (outcome, mut guard) = match (&authenticated, &prefix) {
            (Ok(()), Ok(None)) => self.admit_and_serve(&parts, &read).await,
            (Ok(()), Ok(Some(prefix))) => Box::pin(self.serve_under_prefix(&mut parts, read, prefix)).await,
            (Err(status), _) | (_, Err(status)) => (Outcome::error(&parts, status), None),
        };
        let (mut response, source) = match &outcome {
            Outcome::Delegate(Delegation { filter: Some(_), .. }) => {
                Box::pin(self.pass_if_filtered(outcome, parts, body, &mut guard)).await
            }
            _ => self.carry_out(outcome, parts, Some(body)).await,
        };
        if is_websocket_watch {
            response.extensions_mut().insert(WebSocketWatch);
        }
        if let Ok(Some(prefix)) = &prefix {
            prefix.restore_in_location(response.headers_mut());
        }
        let learned = self.authorizer.known_user(credential.as_ref().filter(|_| user.is_none())).await;
        pending.set_user(learned.as_deref());
        if let Some((attribution, source)) = attribution.zip(source) {
            let user = user.or(learned).map(|user| User::named(&user.username));
            attribution.confirm(user, source, response.status());
        }
        let observation = pending.respond(&response);
        let Some(guard) = guard.filter(|_| source.is_some()) else { return (response, observation) };
        (response.map(|body| body.with_request_guard(guard)), observation)
    }

    /// Builds the response for an outcome. A relayed denial has no source, since it is charged to no client.
    async fn carry_out(
        &self,
        outcome: Outcome,
        mut parts: Parts,
        body: Option<Incoming>,
    ) -> (Response<ProxyBody>, Option<ResponseSource>) {
        let body = || body.map_or_else(empty_body, boxed_body);
        match outcome {
            Outcome::Respond(mut response) => {
                response.headers_mut().entry(AUDIT_ID).or_insert_with(|| audit_id(&parts));
                self.passthrough.add_configured_headers(&parts, response.headers_mut()).await;
                (*response, Some(ResponseSource::Mirror))
            }
            Outcome::Delegate(delegation) => {
                (Box::pin(self.delegate(parts, body(), delegation)).await, Some(ResponseSource::Upstream))
            }
            Outcome::RelayDenial(pass, error) => {
                (Box::pin(self.relay_denial(parts, body(), pass, &error)).await, None)
            }
            Outcome::RelayNotFound(pass, error) => {
                sharded::ask_for_one_object(&mut parts);
                (Box::pin(self.relay_denial(parts, body(), pass, &error)).await, None)
            }
        }
    }

    /// Passes a sharded read through. If its connection fails the check, the read is handled anew, as for an apiserver
    /// without the feature.
    async fn pass_if_filtered(
        &self,
        outcome: Outcome,
        mut parts: Parts,
        body: Incoming,
        guard: &mut Option<RequestGuard>,
    ) -> (Response<ProxyBody>, Option<ResponseSource>) {
        let (response, source) = self.carry_out(outcome, parts.clone(), Some(body)).await;
        let Some(ignored) = response.extensions().get::<SelectorIgnored>().copied() else {
            return (response, source);
        };
        *guard = None;
        parts.extensions.insert(ignored);
        let (outcome, admitted) =
            self.admit_and_serve(&parts, &ReadRequest::parse(&parts, asks_for_upgrade(&parts))).await;
        *guard = admitted;
        self.carry_out(outcome, parts, None).await
    }

    /// Applies the client limits to a read and serves it. Also returns the guard of an admitted read.
    async fn admit_and_serve(
        &self,
        parts: &Parts,
        read: &Result<ReadRequest, Pass>,
    ) -> (Outcome, Option<RequestGuard>) {
        let request =
            match read.as_ref().map_err(|pass| *pass).and_then(|request| self.route_get(parts, request)) {
                Ok(request) if request.kind() == ReadKind::Get && request.needs_proof() => {
                    return (self.serve_consistent_get(parts, request).await, None);
                }
                Ok(request) => request,
                Err(pass) => return (self.route_unserved(parts, pass).await, None),
            };
        let guard = match self.clients().admit(parts, request) {
            Ok(guard) => guard,
            Err(rejection) => return (Outcome::error(parts, &rejection.into()), None),
        };
        let context = RequestContext {
            parts,
            request,
            guard: &guard,
            received: Instant::now(),
            load_timeout: self.options.load_timeout,
        };
        let outcome = self.authorize_and_serve(context).await;
        let outcome = outcome.unwrap_or_else(|status| Outcome::error(parts, &status));
        outcome.charge(request, &guard);
        (outcome, Some(guard))
    }

    /// Authorizes a read that a mirror may be able to serve, serves it and audits it.
    async fn authorize_and_serve(&self, context: RequestContext<'_>) -> Result<Outcome, Status> {
        let RequestContext { parts, request, .. } = context;
        let conclude = |access, verdict| self.conclude(context, access, verdict);
        if let Err(pass) = self.require_mirror(context).and_then(|()| request.require_understood(parts)) {
            return conclude(Access::Unchecked, Verdict::free(pass)).await;
        }
        if context.is_passed_as_invalid() {
            return conclude(Access::Unchecked, Verdict::limited(Pass::Invalid, request)).await;
        }
        let slow_review = SlowReview::after(self.options.review_wait);
        let authorized = tokio::select! {
            biased;
            authorized = self.authorizer.authorize(parts, &request.info, &slow_review) => authorized,
            outcome = self.fall_back_when(&slow_review, context) => return Ok(outcome),
        };
        let permit = match authorized {
            Ok(permit) => permit,
            Err(reason) => return Box::pin(self.fall_back_without_permit(context, reason)).await,
        };
        context.guard.set_user(permit.user_name().map(User::named));
        let audit = match self.audit_context(context, &permit).await {
            Ok(audit) => audit,
            Err(pass) => return conclude(Access::Allowed(&permit), Verdict::free(pass)).await,
        };
        let outcome = match self.serve(context, &permit).await {
            Ok(verdict @ Verdict::Pass(Pass::OldAllow, _)) => {
                conclude(Access::Missing(NoPermit::Unavailable), verdict).await
            }
            Ok(verdict) => conclude(Access::Allowed(&permit), verdict).await,
            Err(status) => Err(status),
        };
        let Some(audit) = audit else { return outcome };
        Ok(outcome.unwrap_or_else(|status| Outcome::error(parts, &status)).with_audit(audit))
    }

    /// Leaves the decision to upstream.
    async fn fall_back_without_permit(
        &self,
        context: RequestContext<'_>,
        reason: NoPermit,
    ) -> Result<Outcome, Status> {
        tracing::debug!(%reason, "no permit");
        let verdict = match reason {
            NoPermit::QueueFull => {
                Verdict::rejected(Pass::NoPermit, Rejection::ReviewQueueFull, context.parts)
            }
            NoPermit::Undecided => Verdict::limited(Pass::NoPermit, context.request),
            NoPermit::Unavailable => Verdict::free(Pass::NoPermit),
            NoPermit::NoToken => Verdict::free(Pass::NoCredential),
            NoPermit::Impersonation => Verdict::free(Pass::Impersonation),
            NoPermit::Denied => Verdict::free(Pass::Denied),
        };
        self.conclude(context, Access::Missing(reason), verdict).await
    }

    /// Serves an authorized read from its mirror, if that can.
    async fn serve(&self, context: RequestContext<'_>, permit: &Permit) -> Result<Verdict, Status> {
        if self.flow_control.lacks_memory(context.request) {
            // A list that is passed through takes little memory, but a watch takes more than at a mirror.
            return Ok(match context.request.is_watch() {
                true => Verdict::rejected(Pass::MemoryPressure, Rejection::MemoryLimit, context.parts),
                false => Verdict::limited(Pass::MemoryPressure, context.request),
            });
        }
        let verdict = match self.route(context).await {
            Route::Mirror { mirror, in_use, format } => {
                self.authorizer.record_served(&context.request.resource);
                let wait = OnceLock::new();
                MirrorRead { proxy: self, context, permit, mirror, in_use, format, wait }.serve().await?
            }
            Route::Upstream(verdict) => verdict,
        };
        if matches!(verdict, Verdict::Pass(pass, _) if pass.reason() == PassReason::Encoding)
            && let Some(parts) = sharded::prefixed_without_tables(context.parts)
        {
            return Box::pin(self.serve(RequestContext { parts: &parts, ..context }, permit)).await;
        }
        Ok(verdict)
    }

    /// Stores the request's client in its extensions, and its user if that is known.
    async fn identify(&self, parts: &mut Parts, credential: Option<&Credential>) -> Option<Arc<Identity>> {
        let user = self.authorizer.known_user(credential).await;
        if let Some(user) = &user {
            parts.extensions.insert(User::named(&user.username));
        }
        self.clients().identify(parts);
        user
    }
}
