//! The request handler. [`Proxy::handle`] and the four functions after it list the steps of a request.
//!
//! * `route` decides between mirror and apiserver, with `loading`.
//! * `read` serves from a mirror, with [`get`], [`list`] and [`watch`]. `consistent_get` decides for its gets.
//! * `delegate` passes a request through, with `upstream_watch`. `handover` moves a watch back to its mirror.
//! * `sharded` applies a shard prefix, and decides whether a shard selector may be passed through.

mod consistent_get;
mod delegate;
pub mod get;
mod handover;
pub mod list;
mod loading;
pub(crate) mod options;
pub(crate) mod outcome;
pub(crate) mod proved_get;
mod read;
mod reader;
mod route;
mod sharded;
mod upstream_watch;
pub mod watch;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::request::Parts;
use http::{Request, Response};
use hyper::body::Incoming;
use tokio::time::Instant;
use weir_core::Status;
use weir_daemon::memory_pressure::MemoryPressure;

use self::handover::Handover;
use self::options::ProxyOptions;
use self::outcome::Outcome;
use self::read::MirrorRead;
use self::route::Route;
use crate::audit::Audit;
use crate::audit::context::{AUDIT_ID, AuditContext, audit_id};
use crate::auth::{Authorizer, Credential, Identity, Permit, certificate};
use crate::drain::Drain;
use crate::flow_control::cpu::accounting::{Attribution, ResponseSource};
use crate::flow_control::{ClientLimiter, DirectReads, FlowControl, RequestGuard, User};
use crate::mirror::registry::Mirrors;
use crate::observe::{Observation, Observer};
use crate::passthrough::{CheckedSelector, PassReason, Passthrough};
use crate::request::{ReadKind, ReadRequest};
use crate::response::body::ProxyBody;
use crate::shard_prefix::{ResourceNames, ShardPrefix};

/// The request handler.
#[derive(Debug)]
pub struct Proxy {
    mirrors: Arc<Mirrors>,
    authorizer: Authorizer,
    passthrough: Passthrough,
    flow_control: FlowControl,
    drain: Drain,
    audit: Audit,
    observer: Observer,
    resource_names: Option<Arc<dyn ResourceNames>>,
    is_universal_name: fn(&str) -> bool,
    load_grace: Duration,
}

/// A read that has passed the client limits.
#[derive(Clone, Copy)]
struct RequestContext<'a> {
    parts: &'a Parts,
    request: &'a ReadRequest,
    guard: &'a RequestGuard,
    received: Instant,
}

impl Proxy {
    /// Creates a proxy that serves from `mirrors` and ends client requests when `drain` begins.
    pub fn new(
        mirrors: Arc<Mirrors>,
        authorizer: Authorizer,
        passthrough: Passthrough,
        drain: Drain,
    ) -> Self {
        ProxyOptions::default().build(mirrors, authorizer, passthrough, drain)
    }

    /// Sets the signal that rejects new lists and watches at the memory limit.
    #[must_use]
    pub fn with_memory_pressure(mut self, memory: MemoryPressure) -> Self {
        self.flow_control.memory = memory;
        self
    }

    /// Sets the per-client limits.
    #[must_use]
    pub fn with_client_limits(mut self, clients: ClientLimiter) -> Self {
        self.flow_control.clients = clients;
        self
    }

    /// Sets the audit backend for responses from mirrors.
    #[must_use]
    pub fn with_audit(self, audit: Audit) -> Self {
        Self { audit, ..self }
    }

    /// Sets the observer that counts the requests.
    #[must_use]
    pub fn with_observer(self, observer: Observer) -> Self {
        Self { observer, ..self }
    }

    /// Sets the resolver of the names in shard prefixes. Without one, each is taken as `plural.group`.
    #[must_use]
    pub fn with_resource_names(self, names: Arc<dyn ResourceNames>) -> Self {
        Self { resource_names: Some(names), ..self }
    }

    /// The handle that drains clients at shutdown.
    pub fn drain(&self) -> &Drain {
        &self.drain
    }

    pub(crate) fn direct_reads(&self) -> &DirectReads {
        &self.flow_control.direct
    }

    pub(crate) fn clients(&self) -> &ClientLimiter {
        &self.flow_control.clients
    }

    /// Handles a request: identifies its client, tries to serve it, and otherwise passes it through.
    pub async fn handle(&self, request: Request<Incoming>) -> Response<ProxyBody> {
        self.handle_observed(request).await.0
    }

    /// Like [`Self::handle`]. Also returns the request's observation, which the body has to hold.
    ///
    /// This future is moved several times, so rare paths are boxed, here and in the functions it calls.
    pub(crate) async fn handle_observed(
        &self,
        request: Request<Incoming>,
    ) -> (Response<ProxyBody>, Observation) {
        let (mut parts, body) = request.into_parts();
        let authenticated = certificate::identify(&mut parts);
        let credential = Credential::of(&parts);
        let user = self.identify(&mut parts, credential.as_ref()).await;
        let prefix = ShardPrefix::strip(&mut parts);
        let read = ReadRequest::parse(&parts);
        let mut pending = self.observer.start(&parts, read.as_ref().ok().map(|read| &read.info));
        // Named now if possible, because the client may leave before the response.
        pending.set_user(user.as_deref());
        let mut attribution = Attribution::of(&parts);
        let (outcome, guard) = match (&authenticated, &prefix) {
            (Ok(()), Ok(None)) => self.admit_and_serve(&parts, &read).await,
            (Ok(()), Ok(Some(prefix))) => Box::pin(self.serve_under_prefix(&mut parts, read, prefix)).await,
            (Err(status), _) | (_, Err(status)) => (Outcome::error(&parts, status), None),
        };
        let (mut response, source, guard) = match outcome {
            Outcome::Respond(mut response) => {
                response.headers_mut().entry(AUDIT_ID).or_insert_with(|| audit_id(&parts));
                self.passthrough.add_configured_headers(&parts, response.headers_mut()).await;
                (*response, ResponseSource::Mirror, guard)
            }
            Outcome::Delegate(reason, permit) => {
                let response = Box::pin(self.delegate(parts, body, reason, permit, None)).await;
                (response, ResponseSource::Upstream, guard)
            }
            Outcome::DelegateWatch(reason, permit, handover) => {
                let response = Box::pin(self.delegate(parts, body, reason, Some(permit), handover)).await;
                (response, ResponseSource::Upstream, guard)
            }
            Outcome::ForwardSelector(reason) => {
                parts.extensions.insert(CheckedSelector);
                let response = Box::pin(self.delegate(parts, body, reason, None, None)).await;
                (response, ResponseSource::Upstream, guard)
            }
            Outcome::RelayDenial(otherwise) => {
                attribution = None;
                let relay = self.relay_denial(parts, body, PassReason::NoPermit, &otherwise);
                (Box::pin(relay).await, ResponseSource::Upstream, None)
            }
            Outcome::RelayNotFound(otherwise) => {
                attribution = None;
                sharded::ask_for_one_object(&mut parts);
                let relay = self.relay_denial(parts, body, PassReason::NotMirrored, &otherwise);
                (Box::pin(relay).await, ResponseSource::Upstream, None)
            }
        };
        if let Ok(Some(prefix)) = &prefix {
            prefix.restore_in_location(response.headers_mut());
        }
        let learned = self.authorizer.known_user(credential.as_ref().filter(|_| user.is_none())).await;
        pending.set_user(learned.as_deref());
        if let Some(attribution) = attribution {
            let user = user.or(learned).map(|user| User::named(&user.username));
            attribution.confirm(user, source, response.status());
        }
        let observation = pending.respond(&response);
        let Some(guard) = guard else { return (response, observation) };
        (response.map(|body| body.with_request_guard(guard)), observation)
    }

    /// Applies the client limits to a read and serves it. Also returns the guard of an admitted read.
    async fn admit_and_serve(
        &self,
        parts: &Parts,
        read: &Result<ReadRequest, PassReason>,
    ) -> (Outcome, Option<RequestGuard>) {
        let request =
            match read.as_ref().map_err(|reason| *reason).and_then(|request| self.route_get(request)) {
                Ok(request) if request.kind() == ReadKind::Get && request.needs_proof() => {
                    return (self.serve_consistent_get(parts, request).await, None);
                }
                Ok(request) => request,
                Err(reason) => return (self.route_unserved(parts, reason).await, None),
            };
        let guard = match self.clients().admit(parts, request) {
            Ok(guard) => guard,
            Err(rejection) => return (Outcome::error(parts, &rejection.into()), None),
        };
        let context = RequestContext { parts, request, guard: &guard, received: Instant::now() };
        let outcome = match self.authorize_and_serve(context).await {
            Ok(Outcome::Delegate(reason, _)) if request.has_shard_selector() => {
                Box::pin(self.route_sharded_read(context, reason)).await
            }
            outcome => outcome,
        };
        let outcome = outcome.unwrap_or_else(|status| Outcome::error(parts, &status));
        outcome.charge(request, &guard);
        (outcome, Some(guard))
    }

    /// Authorizes a read that a mirror may be able to serve, serves it and audits it.
    async fn authorize_and_serve(&self, context: RequestContext<'_>) -> Result<Outcome, Status> {
        let RequestContext { parts, request, .. } = context;
        if self.has_no_mirror(context) {
            return Ok(Outcome::Delegate(PassReason::NotMirrored, None));
        }
        let received = self.audit.covers(&request.resource).then(SystemTime::now);
        let permit = match self.authorizer.authorize(parts, &request.info).await {
            Ok(permit) => permit,
            Err(reason) => return Ok(self.route_unauthorized(context, reason)?),
        };
        context.guard.set_user(permit.user_name().map(User::named));
        let Some(received) = received else { return self.serve(context, &permit).await };
        let Some(audit) = Box::pin(self.audit_context(context, &permit, received)).await else {
            return Ok(Outcome::Delegate(PassReason::Audit, None));
        };
        let outcome = self.serve(context, &permit).await;
        Ok(outcome.unwrap_or_else(|status| Outcome::error(parts, &status)).with_audit(audit))
    }

    /// Serves an authorized read from its mirror, unless the read is routed upstream.
    async fn serve(&self, context: RequestContext<'_>, permit: &Permit) -> Result<Outcome, Status> {
        self.flow_control.check_memory(context.request)?;
        let outcome = match self.route(context).await? {
            Route::Mirror { mirror, in_use, format } => {
                self.authorizer.record_served(&context.request.resource);
                MirrorRead { proxy: self, context, permit, mirror, in_use, format }.serve().await?
            }
            Route::Upstream(outcome) => outcome,
        };
        Ok(match outcome {
            Outcome::Delegate(reason, Some(fallback)) if context.request.is_watch() => {
                Outcome::DelegateWatch(reason, fallback, Handover::new(self, context, permit))
            }
            outcome => outcome,
        })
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

    /// `None` if the audit backend is down or the user is unknown.
    async fn audit_context(
        &self,
        context: RequestContext<'_>,
        permit: &Permit,
        received: SystemTime,
    ) -> Option<AuditContext> {
        if !self.audit.is_up() {
            return None;
        }
        let RequestContext { parts, request, .. } = context;
        let user = self.authorizer.identity(permit).await?;
        Some(AuditContext::new(&self.audit, parts, request, user, permit.reason().as_deref(), received))
    }
}
