//! The request handler: identifies the client, parses and authorizes the request, and serves it.
//!
//! A request that a mirror cannot serve exactly is passed through, with one exception: a shard selector never
//! reaches upstream, which might ignore it.

mod delegate;
pub mod get;
pub mod list;
pub(crate) mod read;
pub(crate) mod upstream_watch;
pub mod watch;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::request::Parts;
use http::{Request, Response};
use hyper::body::Incoming;
use weir_core::mirror::Health;
use weir_core::options::request_timeout;
use weir_core::{MirrorId, Status};
use weir_daemon::memory_pressure::{MemoryPressure, RequestClass};

use self::read::{Others, Outcome, Reading};
use super::request::{ReadRequest, Target};
use crate::audit::Audit;
use crate::audit::context::{AUDIT_ID, Asked, Trail, audit_id};
use crate::auth::{Authorizer, Permit, certificate};
use crate::drain::Drain;
use crate::flow_control::fallback::{Gate, Size};
use crate::flow_control::{Clients, Guest, PeerAddress, Voucher};
use crate::freshness::prefetch::{self, Ahead};
use crate::mirror::Mirror;
use crate::mirror::registry::{MirrorState, Mirrors};
use crate::mirror::usage::UsageGuard;
use crate::passthrough::{PassReason, Passthrough};
use crate::response::body::ProxyBody;
use crate::response::cache::SharedBodies;
use crate::response::status;

/// How long a watch waits for its mirror to load.
pub(crate) const LOADING_LIMIT: Duration = Duration::from_secs(10);
/// Retry-After in seconds at the memory limit. Memory usage is sampled every second.
const OUT_OF_MEMORY_RETRY: u32 = 5;
/// kube-apiserver's timeout for requests other than watches.
const REQUEST_LIMIT: Duration = Duration::from_secs(60);

/// The request handler.
#[derive(Debug)]
pub struct Proxy {
    mirrors: Arc<Mirrors>,
    authorizer: Authorizer,
    passthrough: Passthrough,
    gate: Gate,
    /// A second fallback limiter, for callers whose access review was inconclusive. They may be unauthorized,
    /// so they must not take the permits of authorized callers.
    undecided: Gate,
    drain: Drain,
    admission: MemoryPressure,
    clients: Clients,
    audit: Audit,
    bodies: SharedBodies,
}

// === impl Proxy ===

impl Proxy {
    /// Creates a proxy that serves from `mirrors` and ends client requests when `drain` begins.
    pub fn new(
        mirrors: Arc<Mirrors>,
        authorizer: Authorizer,
        passthrough: Passthrough,
        drain: Drain,
    ) -> Self {
        let passthrough = passthrough.with_drain(drain.clone());
        let (gate, undecided) = (Gate::new(), Gate::new());
        let (admission, clients) = (MemoryPressure::default(), Clients::default());
        let (audit, bodies) = (Audit::none(), SharedBodies::of(mirrors.body_cache().clone()));
        Self { mirrors, authorizer, passthrough, gate, undecided, drain, admission, clients, audit, bodies }
    }

    /// Sets the memory limiter, which rejects new lists and watches at the memory limit.
    #[must_use]
    pub fn admitting(self, admission: MemoryPressure) -> Self {
        Self { admission, ..self }
    }

    /// Sets the per-client flow control.
    #[must_use]
    pub fn limiting(self, clients: Clients) -> Self {
        Self { clients, ..self }
    }

    /// Sets the audit backend for responses from mirrors.
    #[must_use]
    pub fn audited(self, audit: Audit) -> Self {
        Self { audit, ..self }
    }

    /// The handle that drains clients at shutdown.
    pub fn drain(&self) -> &Drain {
        &self.drain
    }

    pub(crate) fn clients(&self) -> &Clients {
        &self.clients
    }

    /// Handles a request. This future is moved several times, so rare paths are boxed, here and in the
    /// functions it calls.
    pub async fn answer(&self, request: Request<Incoming>) -> Response<ProxyBody> {
        let (mut parts, body) = request.into_parts();
        let identified = certificate::identify(&mut parts);
        self.clients.asks(&mut parts);
        let (outcome, guest) = match identified {
            Ok(()) => self.decide(&parts).await,
            Err(status) => (refused(&parts, &status), None),
        };
        let claim = self.clients.claim(&parts);
        let served = |body| match guest {
            Some(guest) => guest.served(body),
            None => body,
        };
        match outcome {
            Outcome::Answer(mut response) => {
                claim.settle(Voucher::Mirror, response.status());
                response.headers_mut().entry(AUDIT_ID).or_insert_with(|| audit_id(&parts));
                response.map(served)
            }
            Outcome::Pass(why, place) => {
                let response = Box::pin(self.pass((parts, body), (why, place))).await;
                claim.settle(Voucher::Upstream, response.status());
                response.map(served)
            }
            Outcome::Refusal => Box::pin(self.refusal(parts, body)).await,
        }
    }

    /// Routes a request. Also returns its flow-control guard if the request was admitted.
    async fn decide(&self, parts: &Parts) -> (Outcome, Option<Guest>) {
        let request = match ReadRequest::read(parts) {
            Ok(request) => request,
            Err(why) => return (Outcome::Pass(why, None), None),
        };
        if let Some(why) = self.passes(&request) {
            return (Outcome::Pass(why, None), None);
        }
        let guest = match self.clients.admit(parts, &request) {
            Ok(guest) => guest,
            Err(status) => return (refused(parts, &status), None),
        };
        let outcome = self.read(parts, (&request, &guest)).await;
        let outcome = match outcome {
            Ok(Outcome::Pass(why, _)) if request.names_shards() => match why {
                PassReason::NoPermit => Outcome::Refusal,
                PassReason::TooOld => refused(parts, &request.too_old()),
                why => refused(parts, &status::shards_unpassed(why)),
            },
            Ok(outcome) => outcome,
            Err(status) => refused(parts, &status),
        };
        guest.noted(&request, &outcome);
        (outcome, Some(guest))
    }

    /// The reason why a get must go to upstream regardless of the mirror's state, if any.
    fn passes(&self, request: &ReadRequest) -> Option<PassReason> {
        let Target::Object { .. } = request.target else { return None };
        if !self.mirrors.allows(&request.resource) {
            return Some(PassReason::NotMirrored);
        }
        request.needs_proof().then_some(PassReason::Freshness)
    }

    /// Authorizes, serves and audits a read that a mirror may be able to serve.
    async fn read(&self, parts: &Parts, (request, guest): (&ReadRequest, &Guest)) -> Result<Outcome, Status> {
        if !self.mirrors.allows(&request.resource) || self.is_refused(parts, request) {
            return Ok(Outcome::Pass(PassReason::NotMirrored, None));
        }
        let received = self.audit.covers(&request.resource).then(SystemTime::now);
        let (permit, ahead) = prefetch::judge((&self.authorizer, &self.mirrors), (parts, request)).await;
        let permit = match permit {
            Ok(permit) => (permit, ahead),
            Err(reason) => return self.unpermitted((request, guest), reason),
        };
        let Some(received) = received else { return self.permitted((parts, request, guest), permit).await };
        let Some(trail) = Box::pin(self.trail((parts, request), &permit.0, received)).await else {
            return Ok(Outcome::Pass(PassReason::Audit, None));
        };
        Ok(match self.permitted((parts, request, guest), permit).await {
            Ok(Outcome::Answer(response)) => Outcome::Answer(Box::new(trail.of(*response))),
            Ok(other) => other,
            Err(status) => Outcome::Answer(Box::new(trail.of(status::outcome(parts, &status)))),
        })
    }

    /// Whether the resource is known to have no mirror. Upstream then authorizes the request itself, which
    /// saves an access review.
    fn is_refused(&self, parts: &Parts, request: &ReadRequest) -> bool {
        let form = request.form(parts, request.resource.likely_family());
        !request.names_shards() && form.is_some_and(|form| self.mirrors.is_refused(&request.mirror(form)))
    }

    /// Builds the audit context. `None` if the audit backend is down or the user is unknown.
    async fn trail(
        &self,
        (parts, request): (&Parts, &ReadRequest),
        permit: &Permit,
        received: SystemTime,
    ) -> Option<Trail> {
        if !self.audit.is_up() {
            return None;
        }
        let user = self.authorizer.identity(permit).await?;
        let reason = permit.reason();
        let peer = parts.extensions.get::<PeerAddress>().map(|PeerAddress(address)| *address);
        let asked = Asked { parts, request, user, reason, peer, received, id: audit_id(parts) };
        Some(Trail::new(&self.audit, asked))
    }

    /// Serves an authorized read from its mirror, or passes it through.
    async fn permitted(
        &self,
        (parts, request, guest): (&Parts, &ReadRequest, &Guest),
        (permit, ahead): (Permit, Ahead),
    ) -> Result<Outcome, Status> {
        self.admit(request)?;
        let family = request.resource.likely_family();
        let Some(mut form) = request.form(parts, family) else {
            return Ok(Outcome::Pass(PassReason::Encoding, None));
        };
        let id = request.mirror(form);
        if !self.is_worth_a_mirror(request, &id) {
            return Ok(Outcome::Pass(PassReason::Lone, None));
        }
        let (mirror, in_use) = match self.mirror((request, guest), &id).await {
            Ok(found) => found,
            Err(other) => return other,
        };
        if mirror.spec().form.family() != family {
            form = match request.form(parts, mirror.spec().form.family()) {
                Some(form) if form.encoding == id.encoding => form,
                Some(_) | None => return Ok(Outcome::Pass(PassReason::Encoding, None)),
            };
        }
        let Self { gate, authorizer, drain, passthrough, bodies, mirrors, .. } = self;
        let others = Others { gate, authorizer, drain, passthrough, bodies, mirrors };
        let reading =
            Reading { permit, ahead, mirror: &mirror, request, parts, form, others, in_use: &in_use, guest };
        if request.is_watch() {
            return Ok(reading.answer().await);
        }
        let limit = request_timeout(&request.query, REQUEST_LIMIT)?;
        let answer = tokio::time::timeout(limit, reading.answer()).await;
        Ok(answer.unwrap_or_else(|_| Outcome::Answer(Box::new(status::over_deadline()))))
    }

    /// Rejects a new list or watch with 429 at the memory limit.
    fn admit(&self, request: &ReadRequest) -> Result<(), Status> {
        let kind = match request.target {
            Target::Object { .. } => return Ok(()),
            Target::Collection { .. } if request.is_watch() => RequestClass::Watches,
            Target::Collection { .. } => RequestClass::Lists,
        };
        if self.admission.refuses(kind) {
            return Err(Status::too_many_requests("weir has reached its memory limit", OUT_OF_MEMORY_RETRY));
        }
        Ok(())
    }

    /// Whether a mirror exists or this request should start one. A shard selector always does, because only a
    /// mirror can serve it.
    fn is_worth_a_mirror(&self, request: &ReadRequest, id: &MirrorId) -> bool {
        if self.mirrors.is_started(id) || request.names_shards() {
            return true;
        }
        match request.target {
            Target::Object { .. } => false,
            Target::Collection { .. } => {
                request.is_watch() || request.query.has("continue") || self.mirrors.record_list(id)
            }
        }
    }

    /// Starts the mirror if necessary and returns it if it can serve. Otherwise `Err` holds the request's
    /// outcome.
    async fn mirror(
        &self,
        (request, guest): (&ReadRequest, &Guest),
        id: &MirrorId,
    ) -> Result<(Arc<Mirror>, UsageGuard), Result<Outcome, Status>> {
        if self.mirrors.has_unavailable_shard() {
            return Err(self.fall_back(request, guest, PassReason::Loading));
        }
        let (mut state, in_use) = self.mirrors.acquire(id).await;
        if request.is_watch() || request.names_shards() {
            tokio::select! {
                biased;
                () = MirrorState::loaded(&mut state) => {}
                () = self.mirrors.until_stale(id) => {}
                () = tokio::time::sleep(LOADING_LIMIT) => return Err(Err(self.gate.later())),
            }
        }
        let state = state.borrow().clone();
        match state {
            MirrorState::Ready(_) if self.mirrors.health(id) == Health::Stale => {
                Err(self.fall_back(request, guest, PassReason::Freshness))
            }
            MirrorState::Ready(mirror) => Ok((mirror, in_use)),
            MirrorState::Refused if request.names_shards() && self.mirrors.may_start_later(id) => {
                Err(Ok(Outcome::Pass(PassReason::Loading, None)))
            }
            MirrorState::Refused => Err(Ok(Outcome::Pass(PassReason::NotMirrored, None))),
            MirrorState::Loading | MirrorState::Over => {
                Err(self.fall_back(request, guest, PassReason::Loading))
            }
        }
    }

    /// Passes a read that its mirror cannot serve through, under the fallback limiter. [`Self::decide`] turns
    /// that into 429 for a read with a shard selector.
    fn fall_back(&self, request: &ReadRequest, guest: &Guest, why: PassReason) -> Result<Outcome, Status> {
        let size = if request.info.name.is_empty() { Size::Small } else { Size::Object };
        let place = match request.is_watch() {
            true => self.gate.watch(guest.client())?,
            false => self.gate.list(size, guest.client())?,
        };
        Ok(Outcome::Pass(why, Some(place)))
    }
}

fn refused(parts: &Parts, status: &Status) -> Outcome {
    Outcome::Answer(Box::new(status::outcome(parts, status)))
}
