//! Authorization of reads. [`authorize`] asks the local authorizer, or else sends upstream an access review
//! for the caller, and returns a [`Permit`]. Handlers require a permit, so no path serves data unchecked.
//!
//! Read the modules in this order. Each imports only those above it.
//!
//! | module | holds |
//! |---|---|
//! | [`decisions`] | recent reviews, the last decisions for an outage, and 401s |
//! | `identity`, [`certificate`] | the user of a token or of a client certificate |
//! | `review`, `caller` | a read's attributes, its access review, and the credential that sends it |
//! | `chain` | the authorizers of upstream that weir may evaluate |
//! | `grants` | the open watches, and when each is reauthorized |
//! | `local` | the local authorizer, with its indexes of RBAC objects and pods |
//! | `tasks` | the background work |
//! | `steps` | the requests to upstream, a local decision, the wait for a reload, a slow review, possible revocations of open watches, the limits of an earlier allow, and user names for logs and the audit |
//!
//! weir parses a request once, and uses the result for both the review and the mirror, so the read that it
//! serves is the read that was allowed. It passes a request through if the apiserver might read its path or
//! token differently, as with a token that ends in white space. A shard prefix only narrows a read, and
//! grants no permission. A token's user comes only from the apiserver's review of that token, never from its
//! claims.
//!
//! A kubelet's denials are not cached, because it gains permissions whenever a pod is bound to its node. A
//! review carries the request's selectors as `rawSelector`, so the apiserver parses them as it would for the
//! request. The keys of cached decisions are hashes, made with a secret that differs in each process.
//!
//! [`authorize`]: Authorizer::authorize

pub(crate) mod audit_policy;
mod caller;
pub(crate) mod certificate;
mod chain;
pub(crate) mod decisions;
pub(crate) mod grants;
mod identity;
mod local;
mod review;
mod steps;
mod tasks;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures_util::FutureExt;
use http::request::Parts;
use prometheus_client::registry::Registry;
use tokio::time::Instant;
use tracing::debug;
use weir_core::request_info::RequestInfo;
use weir_upstream::{ClientIdentity, Upstream};

use self::audit_policy::AuditPolicy;
use self::caller::Caller;
pub use self::chain::UpstreamAuthorizers;
pub use self::decisions::DecisionLimits;
pub(crate) use self::decisions::DecisionMetrics;
use self::decisions::{CallerKey, DecisionCache, DecisionKey, DecisionSource, ReviewOutcome, Verdict};
pub use self::grants::RecheckLimits;
pub(crate) use self::grants::WatchGrant;
use self::grants::{RecheckMetrics, RevocationCause, WatchGrants};
pub(crate) use self::identity::Identity;
use self::identity::{Authentication, IdentityCache};
use self::local::LocalAuthorizer;
pub(crate) use self::local::verdict::LocalVerdict;
use self::review::ResourceAttributes;
use self::review::attributes::Attributes;
pub(crate) use self::review::limit::QUEUE_TIMEOUT;
use self::review::limit::{ReviewLimiter, ReviewPermit};
use self::steps::reloading::ReloadQueue;
use self::steps::requests::ForbiddenWarning;
pub(crate) use self::steps::slow_review::SlowReview;
pub(crate) use self::steps::user_names::Credential;
use self::tasks::cross_check::CrossChecks;
pub use self::tasks::pod_reader::PodReader;
pub use self::tasks::rbac_reader::RbacReader;
pub use self::tasks::recheck::Rechecks;

/// Proof that upstream allows the caller's read. Only [`Authorizer::authorize`] creates one.
#[derive(Debug)]
pub(crate) struct Permit {
    key: DecisionKey,
    /// When the decision was made.
    allowed_at: Instant,
    caller: Caller,
    caller_key: CallerKey,
    /// The review's reason, if the audit policy names the resource.
    reason: Option<Arc<str>>,
    /// The identity behind a local decision, or by which a reviewed watch can be decided locally.
    authentication: Option<Arc<Authentication>>,
    /// The attributes behind a local decision.
    read: Option<Attributes>,
    /// In the grace of an outage, the time after which the caller may see no change.
    changes_allowed_until: Option<Instant>,
}

/// The reason why a request has no permit. Except for `QueueFull`, the request is passed through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NoPermit {
    /// The request has no bearer token or client certificate. It is anonymous or uses a method that weir does
    /// not handle.
    #[error("no credential")]
    NoToken,
    /// The request uses impersonation, which upstream must authorize.
    #[error("impersonation")]
    Impersonation,
    /// Upstream denied the request.
    #[error("not allowed")]
    Denied,
    /// Upstream is unreachable, or does not allow weir to review this caller.
    #[error("access review unavailable")]
    Unavailable,
    /// The review was inconclusive because upstream is overloaded or failing.
    #[error("access review inconclusive")]
    Undecided,
    /// Too many reviews are queued, or reads wait for a reload. Passing the requests through would cause the herd that the review limiter
    /// prevents.
    #[error("too many queued access reviews")]
    QueueFull,
}

/// The settings of an [`Authorizer`].
#[derive(Debug, Default)]
pub struct AuthorizerOptions {
    /// The authorizers that weir may evaluate itself. It does so only while an [`RbacReader`] runs, and [`Rechecks`]
    /// sends the cross-checks.
    pub upstream_authorizers: UpstreamAuthorizers,
    /// Whether named authorizers count although `/flagz` shows an `--authorization-config` file.
    pub trusts_authorization_config: bool,
    /// The lifetimes of cached decisions.
    pub decisions: DecisionLimits,
    /// The timing of the reauthorization of watches.
    pub rechecks: RecheckLimits,
    /// The reads for whose events the authorizer learns the user, and the reason of the review.
    pub audit_policy: AuditPolicy,
}

/// Sends access reviews, caches their decisions for a few seconds and tracks watch grants. Clones share the
/// state.
#[derive(Clone, Debug)]
pub struct Authorizer {
    upstream: Upstream,
    decisions: DecisionCache,
    decision_metrics: DecisionMetrics,
    identities: IdentityCache,
    local: Arc<LocalAuthorizer>,
    trusts_authorization_config: bool,
    cross_checks: Arc<CrossChecks>,
    limiter: ReviewLimiter,
    /// One queue for each kind of reload.
    reload_queues: Arc<[ReloadQueue; 2]>,
    audit_policy: Arc<AuditPolicy>,
    grants: Arc<WatchGrants>,
    recheck_metrics: RecheckMetrics,
    forbidden_warning: Arc<ForbiddenWarning>,
}

impl Permit {
    /// The review's reason, if the audit policy names the resource and upstream gave one.
    pub(crate) fn reason(&self) -> Option<Arc<str>> {
        self.reason.clone()
    }

    /// The time after which this permit covers no change. Only a permit in the grace of an outage has one.
    pub(crate) fn changes_allowed_until(&self) -> Option<Instant> {
        self.changes_allowed_until
    }

    /// The user's name, if the decision has needed it.
    pub(crate) fn user_name(&self) -> Option<&str> {
        Some(&self.authentication.as_ref()?.identity.as_ref()?.username)
    }
}

impl Authorizer {
    /// Creates an authorizer.
    pub fn new(upstream: Upstream, options: AuthorizerOptions) -> Self {
        let decision_metrics = DecisionMetrics::default();
        Self {
            upstream,
            decisions: DecisionCache::new(options.decisions, decision_metrics.clone()),
            decision_metrics,
            identities: IdentityCache::new(),
            local: Arc::new(LocalAuthorizer::new(options.upstream_authorizers)),
            trusts_authorization_config: options.trusts_authorization_config,
            cross_checks: Arc::default(),
            limiter: ReviewLimiter::new(),
            reload_queues: Arc::default(),
            audit_policy: Arc::new(options.audit_policy),
            grants: Arc::new(WatchGrants::new(options.rechecks)),
            recheck_metrics: RecheckMetrics::default(),
            forbidden_warning: Arc::default(),
        }
    }

    /// The value of `--upstream-authorizers`.
    pub fn upstream_authorizers(&self) -> UpstreamAuthorizers {
        self.local.configured()
    }

    /// Whether `--trust-authorization-config` is set.
    pub fn trusts_authorization_config(&self) -> bool {
        self.trusts_authorization_config
    }

    /// Whether local authorization is on, and why not. It changes only while an [`RbacReader`] runs.
    pub fn local_verdict(&self) -> LocalVerdict {
        LocalVerdict::new(self.local.chain(), self.local.rbac_state(Instant::now()))
    }

    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        self.decision_metrics.register(registry);
        self.local.register(registry);
        self.recheck_metrics.register(&self.grants, registry);
    }

    /// Authorizes a request locally, from the cache or by an access review. Only an explicit allow yields a
    /// permit. Notifies `slow` once a review has been under way for long.
    pub(crate) async fn authorize(
        &self,
        parts: &Parts,
        info: &RequestInfo,
        slow: &SlowReview,
    ) -> Result<Permit, NoPermit> {
        let caller = Caller::of(parts)?;
        let caller_key = self.decisions.caller_key(&caller);
        let key = self.decision_key(caller_key, info);
        if self.is_any_input_reloading() && self.is_accepted(parts) {
            self.wait_for_inputs(key, &caller, info).boxed().await?;
        }
        if !self.local.chain().is_none()
            && let Some(permit) = self.authorize_locally(key, caller_key, &caller, parts, info, slow).await?
        {
            return Ok(permit);
        }
        let arrived_at = Instant::now();
        let verdict = match self.cached_verdict(key, caller_key, &caller, info).await {
            Some(verdict) => verdict,
            None => self.await_review(key, &caller, parts, info, slow).boxed().await?,
        };
        if verdict.reviewed == ReviewOutcome::Allowed
            && verdict.at <= arrived_at
            && self.is_in_grace(verdict.at)
        {
            return self.permit_in_grace(key, caller, caller_key, info, verdict).boxed().await;
        }
        if verdict.reviewed == ReviewOutcome::Allowed && verdict.at > arrived_at {
            self.follow_pod_of(&caller);
        }
        match verdict.reviewed {
            ReviewOutcome::Allowed => Ok(self.reviewed_permit(key, caller, caller_key, info, verdict).await),
            ReviewOutcome::Denied | ReviewOutcome::DeniedNow => Err(NoPermit::Denied),
            ReviewOutcome::Undecided if !self.forbidden_warning.covers(&caller) => Err(NoPermit::Undecided),
            ReviewOutcome::Undecided | ReviewOutcome::Unreachable => Err(NoPermit::Unavailable),
        }
    }

    /// Queues an access review, and waits for its verdict.
    async fn await_review(
        &self,
        key: DecisionKey,
        caller: &Caller,
        parts: &Parts,
        info: &RequestInfo,
        slow: &SlowReview,
    ) -> Result<Verdict, NoPermit> {
        // Acquire the permit before locking the cache entry, so that a reauthorization does not wait behind the
        // review queue.
        let permit = self.acquire_review_permit(key, parts, slow).await?;
        if self.audit_policy.covers(&info.group_version_resource()) {
            self.start_user_lookup(caller).await;
        }
        let (this, caller, info) = (self.clone(), caller.to_stored(), info.clone());
        let review = async move {
            let caller_key = this.decisions.caller_key(&caller);
            this.decisions
                .get_or_review(key, || caller_key, || this.review(key, &caller, &info).boxed())
                .await
        };
        self.run_review(key, permit, slow, review).await.ok_or(NoPermit::Unavailable)
    }

    /// The permit for an earlier allow that stands in for a review.
    async fn permit_in_grace(
        &self,
        key: DecisionKey,
        caller: Caller,
        caller_key: CallerKey,
        info: &RequestInfo,
        verdict: Verdict,
    ) -> Result<Permit, NoPermit> {
        if self.has_grace_ended(&caller, info, verdict.at).await {
            self.decisions.evict(key).await;
            return Err(NoPermit::Unavailable);
        }
        let changes_allowed_until =
            Some(self.changes_allowed_until(caller_key, &caller, info, verdict.at).await);
        Ok(Permit {
            changes_allowed_until,
            ..self.reviewed_permit(key, caller, caller_key, info, verdict).await
        })
    }

    /// The permit for a verdict that allows the read.
    async fn reviewed_permit(
        &self,
        key: DecisionKey,
        caller: Caller,
        caller_key: CallerKey,
        info: &RequestInfo,
        verdict: Verdict,
    ) -> Permit {
        let authentication = self.known_for_watch(&caller, info).await;
        Permit {
            key,
            allowed_at: verdict.at,
            authentication,
            caller,
            caller_key,
            reason: verdict.reason,
            read: None,
            changes_allowed_until: None,
        }
    }

    /// The caller's whole key stands for its token, which is too long to hash again.
    fn decision_key(&self, CallerKey(caller): CallerKey, info: &RequestInfo) -> DecisionKey {
        self.decisions.key(&(caller, ResourceAttributes::of(info)))
    }

    /// Reauthorizes a permit for as long as its response goes on. If the caller got a 401 after the permit
    /// was given, the grant is revoked from the start.
    pub(crate) fn watch_grant(&self, permit: &Permit, info: &RequestInfo) -> WatchGrant {
        let Permit { key, allowed_at, caller, .. } = permit;
        let caller_key = permit.caller_key;
        let mut grant = self.grants.add(
            *key,
            *allowed_at,
            caller_key,
            caller,
            info,
            permit.changes_allowed_until.is_none(),
        );
        // Checked after the grant is registered: a concurrent 401 either is seen here or finds the grant.
        if self.decisions.is_revoked_since(caller_key, *allowed_at) {
            self.record_revoked(usize::from(grant.revoke()), RevocationCause::Denied);
        }
        if let Some(read) = permit.read.clone().or_else(|| self.local_attributes(info)) {
            self.grants.set_attributes(*key, read);
            if let Some(authentication) = &permit.authentication {
                self.grants.set_authentication(caller_key, authentication.clone());
            }
            if !self.reevaluate(caller_key, Some(*key)).is_empty() {
                return grant;
            }
        }
        self.grants.wake_rechecks();
        grant
    }

    /// Acquires a review limiter permit. A caller with a cached decision needs none while upstream appears to
    /// be down, since it can fall back on that decision.
    async fn acquire_review_permit(
        &self,
        key: DecisionKey,
        parts: &Parts,
        slow: &SlowReview,
    ) -> Result<Option<ReviewPermit>, NoPermit> {
        let has_grace = || self.upstream.is_suspect() && self.decisions.has(key);
        if has_grace() {
            return Ok(None);
        }
        let client = parts.extensions.get::<ClientIdentity>();
        let permit = tokio::select! {
            biased;
            permit = self.limiter.acquire(client, self.is_accepted(parts)) => permit,
            () = self.upstream.unresponsive(), if self.decisions.has(key) => None,
            never = self.watch_queue(key, slow) => match never {},
        };
        match permit {
            None if !has_grace() => {
                self.decision_metrics.count(DecisionSource::QueueTimeout);
                Err(NoPermit::QueueFull)
            }
            permit => Ok(permit),
        }
    }

    fn record_revoked(&self, watches: usize, cause: RevocationCause) {
        if watches > 0 {
            debug!(watches, ?cause, "revoked watch grants");
            self.recheck_metrics.count_revoked(watches, cause);
        }
    }
}
