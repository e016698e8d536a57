//! The cache of access review decisions. Entries last a few seconds, and concurrent identical requests share
//! one review.
//!
//! Keys are keyed hashes, so credentials cannot be read from the cache or made to collide. A failed review is
//! not a decision. While upstream is unreachable, the `last` decision stands in for a few minutes, so that
//! an apiserver outage does not stop reads.
//!
//! Without the cache, every read would need an access review, and those reviews would be most of the load
//! that remains on the apiserver.

mod last;
mod metrics;
mod revoked;

use std::hash::{BuildHasher, Hash, Hasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use moka::future::Cache;
use moka::ops::compute::{CompResult, Op};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::last::{Allow, Decision, LastDecisions};
pub(crate) use self::metrics::DecisionMetrics;
pub(super) use self::metrics::DecisionSource;
use self::revoked::RevokedCallers;

/// The cache's capacity: 100,000 × 368 bytes (measured) = 36.8 MB. A long audit reason counts as further entries.
pub(crate) const MAX_DECISIONS: u64 = 100_000;
const ENTRY_BYTES: usize = 368;

/// The lifetimes of cached decisions.
#[derive(Clone, Copy, Debug)]
pub struct DecisionLimits {
    /// The lifetime of an allow.
    pub allowed: Duration,
    /// The lifetime of a denial. A denied request is passed through, so upstream may still allow it.
    pub(crate) denied: Duration,
    /// The lifetime of either while upstream is unreachable.
    pub(crate) outage: Duration,
    /// How long a failed review is cached.
    pub(crate) failed: Duration,
    /// The real time after which a review's memory is freed. It must cover the lifetimes above but `outage`, and the time in
    /// which concurrent requests share a review.
    pub kept: Duration,
}

/// The outcome of an access review.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReviewOutcome {
    /// Explicitly allowed.
    Allowed,
    /// Denied, or any other decision than an explicit allow.
    Denied,
    /// Denied, but not cached because the caller's permissions may change at any moment. Only concurrent
    /// requests share it.
    DeniedNow,
    /// Upstream is reachable but gave no decision.
    Undecided,
    /// Upstream is unreachable.
    Unreachable,
}

/// The cache key: a keyed hash of a caller and its request's attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DecisionKey([u64; 2]);

/// A keyed hash of a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CallerKey(pub(super) [u64; 2]);

/// The result of one access review.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReviewResult {
    /// The outcome.
    pub(crate) reviewed: ReviewOutcome,
    /// Upstream's reason, if it is needed for auditing.
    pub(crate) reason: Option<Arc<str>>,
}

/// The decision for a request, from the cache or a review.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// The outcome.
    pub(crate) reviewed: ReviewOutcome,
    /// When upstream made the decision.
    pub(crate) at: Instant,
    /// Upstream's reason, if it was kept.
    pub(crate) reason: Option<Arc<str>>,
}

/// The decision cache. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct DecisionCache {
    /// The reviews of the last seconds.
    cache: Cache<DecisionKey, Review>,
    last: Arc<Mutex<LastDecisions>>,
    hashers: [RandomState; 2],
    limits: DecisionLimits,
    metrics: DecisionMetrics,
    revoked: RevokedCallers,
}

/// A completed review.
#[derive(Clone, Debug)]
struct Review {
    outcome: ReviewOutcome,
    at: Instant,
    /// A failed review is cached without one, and gets the last decision when it is read.
    decision: Option<Decision>,
}

impl Default for DecisionLimits {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        Self {
            allowed: seconds(5),
            denied: seconds(1),
            outage: seconds(300),
            failed: seconds(1),
            kept: seconds(5),
        }
    }
}

/// Half of a key is random enough for any table, even one whose hasher has no key.
impl Hash for DecisionKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.0[0]);
    }
}

impl Hash for CallerKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.0[0]);
    }
}

impl CallerKey {
    /// The key under which the caller's periodic authentication is queued among reviews.
    pub(super) fn authentication_key(self) -> DecisionKey {
        DecisionKey(self.0)
    }
}

impl DecisionCache {
    /// Creates an empty cache.
    pub(crate) fn new(limits: DecisionLimits, metrics: DecisionMetrics) -> Self {
        let builder = Cache::builder().weigher(|_: &DecisionKey, review: &Review| review.weight());
        Self {
            cache: builder.max_capacity(MAX_DECISIONS).time_to_live(limits.kept).build(),
            last: Arc::new(Mutex::new(LastDecisions::new(limits.outage))),
            hashers: [RandomState::new(), RandomState::new()],
            limits,
            metrics,
            revoked: RevokedCallers::new(),
        }
    }

    pub(super) fn limits(&self) -> DecisionLimits {
        self.limits
    }

    /// Hashes a caller and request attributes into a cache key.
    pub(crate) fn key(&self, request: &impl Hash) -> DecisionKey {
        DecisionKey(self.hash(request))
    }

    /// Hashes a credential into a caller key.
    pub(crate) fn caller_key(&self, credential: &impl Hash) -> CallerKey {
        CallerKey(self.hash(credential))
    }

    fn hash(&self, value: &impl Hash) -> [u64; 2] {
        self.hashers.each_ref().map(|hasher| hasher.hash_one(value))
    }

    /// Records a 401, which invalidates the caller's earlier allows.
    pub(super) fn revoke(&self, caller: CallerKey) {
        self.revoked.revoke(caller);
    }

    /// Whether the caller got a 401 at or after this time.
    pub(super) fn is_revoked_since(&self, caller: CallerKey, time: Instant) -> bool {
        self.revoked.revoked_at(|| caller).is_some_and(|at| at >= time)
    }

    /// Whether a 401 at or after this time has been evicted, whoever got it.
    pub(super) fn may_have_forgotten_401(&self, time: Instant) -> bool {
        self.revoked.evicted_at().is_some_and(|at| at >= time)
    }

    /// Drops a decision.
    pub(super) async fn evict(&self, key: DecisionKey) {
        self.last.lock().remove(key);
        self.cache.invalidate(&key).await;
    }

    /// Returns the cached decision, or runs `review`. Returns [`ReviewOutcome::Unreachable`] only if there is
    /// no earlier decision to fall back on.
    pub(crate) async fn get_or_review<'a>(
        &self,
        key: DecisionKey,
        caller: impl Fn() -> CallerKey + Send + Sync,
        review: impl FnOnce() -> BoxFuture<'a, ReviewResult> + Send,
    ) -> Verdict {
        match self.cached(key, &caller).await {
            Some(verdict) => verdict,
            // Boxed to keep this rare, large future out of every request's future.
            None => Box::pin(self.review_once(key, caller, review())).await,
        }
    }

    /// The cached decision, if it is still valid.
    pub(super) async fn cached(
        &self,
        key: DecisionKey,
        caller: impl FnOnce() -> CallerKey + Send,
    ) -> Option<Verdict> {
        let revoked_at = self.revoked.revoked_at(caller);
        let review = self.with_decision(key, self.cache.get(&key).await?);
        let verdict = review.current_verdict(&self.limits).filter(|_| !review.is_revoked(revoked_at))?;
        self.metrics.count(review.source(verdict.reviewed));
        Some(verdict)
    }

    /// Gives a failed review the last decision.
    fn with_decision(&self, key: DecisionKey, review: Review) -> Review {
        let decision = review.decision.or_else(|| self.last.lock().get(key, Instant::now()).cloned());
        Review { decision, ..review }
    }

    /// Whether the key has a decision for an outage, or has just been reviewed.
    pub(super) fn has(&self, key: DecisionKey) -> bool {
        self.cache.contains_key(&key) || self.last.lock().get(key, Instant::now()).is_some()
    }

    /// Whether a recent review makes another one unnecessary.
    pub(super) async fn has_verdict(&self, key: DecisionKey) -> bool {
        self.cache.get(&key).await.is_some_and(|review| review.current_verdict(&self.limits).is_some())
    }

    /// Keeps an allow of the local authorizer for an outage. It ends a cached allow, which would otherwise outlast a
    /// revocation that the local authorizer has seen.
    pub(super) async fn record_local_allow(&self, key: DecisionKey, at: Instant) {
        self.last.lock().record_local_allow(key, at);
        if self.cache.contains_key(&key) {
            let end_allow = async {
                if self.cache.get(&key).await.is_some_and(|review| review.outcome == ReviewOutcome::Allowed) {
                    self.cache.invalidate(&key).await;
                }
            };
            Box::pin(end_allow).await;
        }
    }

    /// Caches the result of a reauthorization. Its reason is kept only if the read is new or already had one.
    pub(super) async fn update(&self, key: DecisionKey, result: ReviewResult, sent_at: Instant) {
        let update = async |_| {
            let needs_reason =
                self.last.lock().get(key, Instant::now()).is_none_or(|last| last.reason().is_some());
            let reason = result.reason.filter(|_| needs_reason);
            Op::Put(self.complete(key, ReviewResult { reason, ..result }, sent_at))
        };
        self.cache.entry(key).and_compute_with(update).await;
    }

    /// Records the decision of a review, if it has one. The caller holds the lock of the key's cache entry.
    fn complete(&self, key: DecisionKey, result: ReviewResult, sent_at: Instant) -> Review {
        let ReviewResult { reviewed: outcome, reason } = result;
        let at = Instant::now();
        let mut last = self.last.lock();
        let allow = match outcome {
            ReviewOutcome::Undecided | ReviewOutcome::Unreachable => {
                return Review { outcome, at, decision: None };
            }
            ReviewOutcome::Denied | ReviewOutcome::DeniedNow => None,
            ReviewOutcome::Allowed => {
                Some(Allow { sent_at, reason: reason.or_else(|| last.get(key, at)?.reason().cloned()) })
            }
        };
        let decision = Decision { at, allow };
        last.record(key, decision.clone());
        Review { outcome, at, decision: Some(decision) }
    }

    /// Runs the review, unless a concurrent one completes while this caller waits for the entry's lock.
    async fn review_once(
        &self,
        key: DecisionKey,
        caller: impl Fn() -> CallerKey + Send + Sync,
        review: BoxFuture<'_, ReviewResult>,
    ) -> Verdict {
        let arrived_at = Instant::now();
        let update = self.cache.entry(key).and_compute_with(async |slot| {
            let revoked_at = self.revoked.revoked_at(&caller);
            let sent_at = Instant::now();
            let is_current = |previous: Review| {
                !previous.is_revoked(revoked_at)
                    && (previous.at > arrived_at || previous.current_verdict(&self.limits).is_some())
            };
            if slot.is_some_and(|slot| is_current(self.with_decision(key, slot.into_value()))) {
                return Op::Nop;
            }
            self.last.lock().remove_revoked(key, revoked_at, sent_at);
            Op::Put(self.complete(key, review.await, sent_at))
        });
        let (entry, is_shared) = match update.await {
            CompResult::Inserted(entry) | CompResult::ReplacedWith(entry) => (entry.into_value(), false),
            CompResult::Unchanged(entry) | CompResult::Removed(entry) => (entry.into_value(), true),
            // Unreachable: a missing entry is always inserted.
            CompResult::StillNone(_) => return Verdict::without_reason(ReviewOutcome::Undecided, arrived_at),
        };
        let entry = self.with_decision(key, entry);
        self.metrics.count(if is_shared { DecisionSource::Shared } else { DecisionSource::Reviewed });
        let at = entry.at;
        if entry.is_revoked(self.revoked.revoked_at(&caller)) {
            return Verdict::without_reason(ReviewOutcome::DeniedNow, at);
        }
        let verdict = entry.current_verdict(&self.limits).unwrap_or_else(|| entry.verdict(entry.outcome, at));
        match entry.source(verdict.reviewed) {
            DecisionSource::Cached => {}
            // The review failed. This is counted in addition to `Reviewed` or `Shared`.
            source => self.metrics.count(source),
        }
        verdict
    }
}

impl Verdict {
    fn without_reason(outcome: ReviewOutcome, at: Instant) -> Self {
        Self { reviewed: outcome, at, reason: None }
    }
}

impl Review {
    fn reason(&self) -> Option<&Arc<str>> {
        self.decision.as_ref()?.reason()
    }

    /// A reason names a binding and a role, whose names a tenant chooses.
    fn weight(&self) -> u32 {
        let reason_bytes = self.reason().map_or(0, |reason| reason.len());
        (1 + reason_bytes / ENTRY_BYTES).try_into().unwrap_or(u32::MAX)
    }

    fn is_revoked(&self, revoked_at: Option<Instant>) -> bool {
        self.decision.as_ref().is_some_and(|decision| decision.is_revoked(revoked_at))
    }

    /// Builds a verdict, with the reason only for an allow.
    fn verdict(&self, outcome: ReviewOutcome, at: Instant) -> Verdict {
        let reason = self.reason().cloned().filter(|_| outcome == ReviewOutcome::Allowed);
        Verdict { reviewed: outcome, at, reason }
    }

    /// The current verdict. `None` if a new review is needed.
    fn current_verdict(&self, limits: &DecisionLimits) -> Option<Verdict> {
        let decision_within = |allow_ttl, deny_ttl| {
            let Decision { allow, at } = self.decision.as_ref()?;
            let (outcome, ttl) = match allow {
                Some(_) => (ReviewOutcome::Allowed, allow_ttl),
                None => (ReviewOutcome::Denied, deny_ttl),
            };
            (at.elapsed() < ttl).then(|| self.verdict(outcome, *at))
        };
        let at = self.at;
        match self.outcome {
            ReviewOutcome::Allowed | ReviewOutcome::Denied => decision_within(limits.allowed, limits.denied),
            ReviewOutcome::DeniedNow => None,
            _ if at.elapsed() >= limits.failed => None,
            ReviewOutcome::Undecided => Some(Verdict::without_reason(ReviewOutcome::Undecided, at)),
            ReviewOutcome::Unreachable => {
                let stale = decision_within(limits.outage, limits.outage);
                Some(stale.unwrap_or_else(|| Verdict::without_reason(ReviewOutcome::Unreachable, at)))
            }
        }
    }

    /// The metric label for a verdict served from this review.
    fn source(&self, outcome: ReviewOutcome) -> DecisionSource {
        match (self.outcome, outcome) {
            (ReviewOutcome::Unreachable, ReviewOutcome::Unreachable) => DecisionSource::Unreachable,
            (ReviewOutcome::Unreachable, _) => DecisionSource::Grace,
            (ReviewOutcome::Undecided, _) => DecisionSource::Undecided,
            (ReviewOutcome::Allowed | ReviewOutcome::Denied | ReviewOutcome::DeniedNow, _) => {
                DecisionSource::Cached
            }
        }
    }
}

#[cfg(test)]
mod tests;
