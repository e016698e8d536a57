//! Moves a watch that was passed through onto its mirror, inside the same response.
//!
//! The client has every change up to the revision of the last event that upstream sent. Once the mirror can
//! resume from there, weir closes the upstream watch and does so, as the client itself could.
//!
//! Loading a new mirror at the revision of the watch that starts it would help that watch, but not another
//! watch that resumes from an older revision. Moving helps every watch.
//!
//! * Initial events are not ordered by revision, so a watch moves only after they have ended.
//! * weir holds back an incomplete event, up to a bound. It sends a longer event in pieces, without reading
//!   its revision, so the watch can move only after the next short event or bookmark.
//! * A watch can move only when its last revision is at or above the mirror's floor. A watch without changes
//!   gets that far only by a bookmark. So weir asks the apiserver for bookmarks, and removes them if the
//!   client did not ask for them. weir does not do so for a Table, whose columns come only with the first
//!   event, even if that event is a bookmark. So `kubectl get -w` may move only with a change. If the watch
//!   and the feed are at different instances, the bookmark may have to wait for etcd's next progress
//!   notification.
//! * A watch whose access review was slow or has failed moves only once weir knows that it is allowed.

mod initial;
mod position;

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use futures_util::{TryStreamExt, stream};
use http::request::Parts;
use http_body_util::BodyExt;
use tokio::time::{Instant, sleep_until};
use weir_core::mirror::{Format, Health};
use weir_core::options::{ListOptions, WatchIntent, WatchTimeout};
use weir_daemon::Lifecycle;
use weir_daemon::backoff::Backoff;
use weir_upstream::{BoxError, ServerClock};

use self::initial::InitialPermit;
use self::position::Position;
use super::upstream_watch::UpstreamWatch;
use super::verdict::Access;
use super::watch::{WatchOutcome, WatchRequest};
use super::{Proxy, RequestContext};
use crate::auth::{Authorizer, WatchGrant};
use crate::drain::Drain;
use crate::flow_control::RequestGuard;
use crate::flow_control::fallback::{FallbackLimiter, FallbackPermit, InitialEventsPermit, ListKey};
use crate::freshness::ProofFallback;
use crate::freshness::scope::resolve_scope;
use crate::mirror::registry::{MirrorState, Mirrors};
use crate::mirror::{Mirror, UsageGuard};
use crate::passthrough::{PassedBody, asks_for_upgrade};
use crate::request::{ReadRequest, Target};
use crate::response::body::{BodyGuards, ProxyBody};
use crate::response::watch;
use crate::shards::item::Transfer;

/// The bounds of the delay between two attempts to move a watch. An attempt may cost a revision probe.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(250);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(4);
/// The bounds of the delay between two reviews of a watch without a grant. The first follows the timeout of its own.
const MIN_REVIEW_DELAY: Duration = Duration::from_secs(15);
const MAX_REVIEW_DELAY: Duration = Duration::from_secs(300);

// The watch's own review has ended before the next review starts.
const _: () = assert!(weir_upstream::REVIEW_TIMEOUT.as_millis() < MIN_REVIEW_DELAY.as_millis());

/// A watch that upstream serves until its mirror can, and may.
pub(crate) struct Handover {
    mirrors: Arc<Mirrors>,
    limiter: FallbackLimiter,
    lifecycle: Lifecycle,
    drain: Drain,
    clock: ServerClock,
    parts: Parts,
    request: ReadRequest,
    guard: RequestGuard,
    grant: Option<WatchGrant>,
    /// Set while the watch has no grant, because its review was slow or has failed.
    awaited: Option<AwaitedGrant>,
    options: ListOptions,
    intent: WatchIntent,
    received: Instant,
    /// Whether upstream is asked for bookmarks that the client must not get.
    hides_bookmarks: bool,
    /// Keeps the mirror from becoming idle between two attempts.
    in_use: Option<UsageGuard>,
}

/// The source of a grant, and when to ask it for another review.
struct AwaitedGrant {
    authorizer: Authorizer,
    backoff: Backoff,
    next_review: Instant,
}

/// The part of the response that comes from upstream.
struct Relay {
    handover: Handover,
    upstream: UpstreamWatch<PassedBody>,
    position: Position,
    /// The list permit, until the initial events have been sent.
    initial_events: Option<InitialPermit>,
    /// The bytes sent to the client.
    sent: u64,
    last_sent: Option<Instant>,
    backoff: Backoff,
    next_attempt: Instant,
    /// Whether the last attempt had no revision. Among long events, the next one may be known only for a moment.
    awaits_revision: bool,
}

/// The next part of a response.
enum Step {
    Events(Bytes),
    /// The whole rest, from the mirror.
    Moved(ProxyBody),
}

impl Handover {
    /// `None` if no mirror would serve the watch's options or encoding.
    pub(super) fn new(proxy: &Proxy, context: RequestContext<'_>, access: Access<'_>) -> Option<Box<Self>> {
        let RequestContext { parts, request, guard, received, .. } = context;
        let options = request.valid_options()?;
        request.choose_mirror(parts, proxy.mirrors.family(&request.resource))?;
        let (grant, awaited) = match access {
            Access::Allowed(permit) => (Some(proxy.authorizer.watch_grant(permit, &request.info)), None),
            Access::Missing(_) | Access::Unchecked => {
                let mut backoff = Backoff::with_jitter(MIN_REVIEW_DELAY, MAX_REVIEW_DELAY);
                let next_review = received + backoff.next_delay();
                (None, Some(AwaitedGrant { authorizer: proxy.authorizer.clone(), backoff, next_review }))
            }
        };
        Some(Box::new(Self {
            mirrors: proxy.mirrors.clone(),
            limiter: proxy.flow_control.fallback.clone(),
            lifecycle: proxy.passthrough.lifecycle().clone(),
            drain: proxy.drain.clone(),
            clock: proxy.passthrough.clock().clone(),
            parts: parts.clone(),
            request: ReadRequest::parse(parts, asks_for_upgrade(parts)).ok()?,
            guard: guard.clone(),
            intent: options.watch_intent().ok()?,
            grant,
            awaited,
            options,
            received,
            hides_bookmarks: false,
            in_use: None,
        }))
    }

    /// Makes the request ask for bookmarks, without which a quiet watch would never reach the mirror's floor.
    /// Tables are left alone: only their first event has the columns, even if it is a bookmark.
    pub(super) fn ask_for_bookmarks(&mut self, parts: &mut Parts) {
        let choice = self.request.choose_mirror(parts, self.mirrors.family(&self.request.resource));
        if self.options.allow_watch_bookmarks
            || choice.is_none_or(|choice| choice.id.representation.has_columns())
        {
            return;
        }
        // The first value of a parameter counts.
        let query = parts.uri.query().unwrap_or_default();
        if let Ok(uri) = format!("{}?allowWatchBookmarks=true&{query}", parts.uri.path()).parse() {
            parts.uri = uri;
            self.hides_bookmarks = true;
        }
    }

    /// Builds the response body. `list_permit` is for its initial events.
    pub(super) fn body(
        self,
        upstream: UpstreamWatch<PassedBody>,
        list_permit: Option<FallbackPermit>,
    ) -> ProxyBody {
        let is_marked = self.options.allow_watch_bookmarks && self.request.query.has("sendInitialEvents");
        let list_permit = list_permit.map(|permit| InitialEventsPermit::new(permit, &self.lifecycle));
        let relay = Box::new(Relay {
            position: Position::new(upstream.format(), self.intent, self.hides_bookmarks),
            initial_events: list_permit.map(|permit| InitialPermit::new(permit, is_marked, Instant::now())),
            handover: self,
            upstream,
            sent: 0,
            awaits_revision: false,
            last_sent: None,
            backoff: Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY),
            next_attempt: Instant::now() + MIN_RETRY_DELAY,
        });
        let parts = stream::try_unfold(Some(relay), |relay| async move {
            let Some(mut relay) = relay else { return Ok::<_, BoxError>(None) };
            let step = Box::pin(relay.next()).await?;
            Ok(step.map(|step| match step {
                Step::Events(events) => (ProxyBody::full(events).into_data_stream(), Some(relay)),
                Step::Moved(rest) => (rest.into_data_stream(), None),
            }))
        });
        ProxyBody::stream(parts.try_flatten())
    }

    /// Whether a mirror may serve the caller. A watch without a grant gets one once weir knows that it is allowed.
    async fn is_authorized(&mut self) -> bool {
        let Some(AwaitedGrant { authorizer, backoff, next_review }) = &mut self.awaited else { return true };
        let Some(permit) = authorizer.authorize_from_memory(&self.parts, &self.request.info).await else {
            if *next_review <= Instant::now() {
                *next_review = Instant::now() + backoff.next_delay();
                authorizer.authorize_again(&self.parts, &self.request.info);
            }
            return false;
        };
        self.grant = Some(authorizer.watch_grant(&permit, &self.request.info));
        self.awaited = None;
        true
    }

    /// The mirror, if it is live and has the format in which upstream responded. Starts it if necessary.
    async fn mirror(&mut self, format: Format) -> Option<Arc<Mirror>> {
        let id = self.request.choose_mirror(&self.parts, self.mirrors.family(&self.request.resource))?.id;
        if id.representation.format() != format || self.mirrors.has_unavailable_shard() {
            return None;
        }
        let (state, in_use) = self.mirrors.acquire(&id).await;
        self.in_use = Some(in_use);
        let MirrorState::Ready(mirror) = state.borrow().clone() else { return None };
        (self.mirrors.health(&id) == Health::Live).then_some(mirror)
    }

    /// The rest of the response, if the mirror can provide it.
    async fn resume(&mut self, position: &Position, last_sent: Option<Instant>) -> Option<ProxyBody> {
        if !self.is_authorized().await {
            return None;
        }
        let mirror = self.mirror(position.format).await?;
        let mut options = self.options.clone();
        options.resource_version = position.revision()?.to_string();
        options.send_initial_events = None;
        let Target::Collection { namespace, name, .. } = &self.request.target else { return None };
        let interest = resolve_scope(&mirror, &options, namespace.as_deref(), name.as_deref()).ok()?.interest;
        if !mirror.spec().id.representation.has_fields() && interest.uses_selectable_fields() {
            return None;
        }
        self.guard.register_interest(&self.parts, &self.request.resource, &interest).ok()?;
        let request =
            WatchRequest { mirror: &mirror, interest: &interest, options: &options, drain: &self.drain };
        let mut plan = match request
            .start(ProofFallback::None, Transfer::Objects, &RequestGuard::unlimited())
            .await
            .ok()?
        {
            WatchOutcome::Served(plan, _) => plan,
            // The revision may be from before a restore.
            WatchOutcome::Failed(status) => return Some(watch::error(mirror.spec(), &status)),
            WatchOutcome::Over | WatchOutcome::Pass(_) | WatchOutcome::Rejected(_) => return None,
        };
        if let WatchTimeout::After(timeout) = WatchTimeout::of(options.timeout_seconds) {
            plan.deadline = self.received.checked_add(timeout).unwrap_or(plan.deadline);
        }
        plan.frames.set_clock(&self.clock);
        if last_sent.is_some() {
            plan.frames.omit_columns();
        }
        let guards = BodyGuards { mirror: self.in_use.take(), grant: self.grant.take(), audit: None };
        let quiet_since = last_sent.unwrap_or(self.received);
        Some(
            watch::moved_watch(*plan, &self.guard, quiet_since, &self.parts.extensions)
                .with_guards(|| guards),
        )
    }
}

impl Relay {
    /// `None` once upstream, a drain or a revocation has ended the watch.
    async fn next(&mut self) -> Result<Option<Step>, BoxError> {
        if let Some(permit) = &mut self.initial_events {
            permit.on_polled(Instant::now());
        }
        loop {
            let grant = self.handover.grant.as_mut();
            let revoked =
                OptionFuture::from(grant.map(|grant| poll_fn(|context| grant.poll_revoked(context))));
            let quiet_at = self.initial_events.as_ref().and_then(|permit| permit.quiet_at);
            tokio::select! {
                biased;
                Some(()) = revoked, if self.position.is_between_events() => return Ok(None),
                () = sleep_until(self.next_attempt) => {}
                data = self.upstream.next() => return Ok(data?.map(|data| self.relay(&data))),
                Some(()) = OptionFuture::from(quiet_at.map(sleep_until)) => {
                    self.release_list_permit();
                    continue;
                }
            }
            if let Some(rest) = self.handover.resume(&self.position, self.last_sent).await {
                return Ok(Some(Step::Moved(rest)));
            }
            self.awaits_revision = self.position.revision().is_none();
            self.next_attempt = Instant::now() + self.backoff.next_delay();
        }
    }

    fn relay(&mut self, data: &[u8]) -> Step {
        let events = self.position.advance(data);
        if self.awaits_revision && self.position.revision().is_some() {
            self.next_attempt = Instant::now();
        }
        self.sent += events.len() as u64;
        if !events.is_empty() {
            self.last_sent = Some(Instant::now());
        }
        if self.position.revision().is_some() {
            self.release_list_permit();
        } else if let Some(permit) = &mut self.initial_events {
            permit.on_sent(data.len(), Instant::now());
            // The permit may expire before the end.
            self.handover.limiter.record_size(ListKey::of(&self.handover.request), self.sent);
        }
        Step::Events(events)
    }

    fn release_list_permit(&mut self) {
        if let Some(_permit) = self.initial_events.take() {
            let key = ListKey::of(&self.handover.request);
            self.handover.limiter.record_size(key, self.sent);
            self.handover.limiter.record_complete(key);
        }
    }
}
