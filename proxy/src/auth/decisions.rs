//! The cache of access review decisions. Entries last a few seconds, and concurrent identical requests share
//! one review.
//!
//! Keys are keyed hashes, so credentials cannot be read from the cache or made to collide. A failed review is
//! not a decision. While upstream is unreachable, decisions stay valid for a few minutes, so that an
//! apiserver outage does not stop reads.

mod local_allows;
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

use self::local_allows::LocalAllows;
pub use self::metrics::DecisionMetrics;
pub(super) use self::metrics::DecisionSource;
use self::revoked::RevokedCallers;

/// The cache's capacity: 100,000 × 368 bytes (measured) = 36.8 MB. A long audit reason counts as further entries.
pub const MAX_DECISIONS: u64 = 100_000;
const ENTRY_BYTES: usize = 368;

/// The lifetimes of cached decisions.
#[derive(Clone, Copy, Debug)]
pub struct DecisionLimits {
    /// The lifetime of an allow.
    pub allowed: Duration,
    /// The lifetime of a denial. A denied request is passed through, so upstream may still allow it.
    pub denied: Duration,
    /// The lifetime of either while upstream is unreachable.
    pub outage: Duration,
    /// How long a failed review is cached.
    pub unanswered: Duration,
}

/// The outcome of an access review.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReviewOutcome {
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
pub struct DecisionKey([u64; 2]);

/// A keyed hash of a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallerKey(pub(super) [u64; 2]);

/// The result of one access review.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReviewResult {
    /// The outcome.
    pub reviewed: ReviewOutcome,
    /// Upstream's reason, if it is needed for auditing.
    pub reason: Option<Arc<str>>,
}

/// The decision for a request, from the cache or a review.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The outcome.
    pub reviewed: ReviewOutcome,
    /// When upstream made the decision.
    pub at: Instant,
    /// Upstream's reason, if it was kept.
    pub reason: Option<Arc<str>>,
}

/// The decision cache. Clones share it.
#[derive(Clone, Debug)]
pub struct DecisionCache {
    cache: Cache<DecisionKey, CacheEntry>,
    /// An entry in `cache` takes precedence.
    local_allows: Arc<Mutex<LocalAllows>>,
    hashers: [RandomState; 2],
    limits: DecisionLimits,
    metrics: DecisionMetrics,
    revoked: RevokedCallers,
}

/// A cache entry.
#[derive(Clone, Debug)]
struct CacheEntry {
    /// The last decision, which failed reviews leave in place.
    decision: Option<Decision>,
    /// For an allow, when its review was sent, since a 401 may have overtaken the response.
    allow_sent_at: Option<Instant>,
    /// Upstream's reason, if it is needed for auditing.
    reason: Option<Arc<str>>,
    last_outcome: ReviewOutcome,
    last_review_at: Instant,
    /// The local authorizer made the decision. It is used only if the next review finds upstream unreachable.
    is_local: bool,
}

/// An allow or a denial by upstream.
#[derive(Clone, Copy, Debug)]
struct Decision {
    is_allowed: bool,
    at: Instant,
}

impl Default for DecisionLimits {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        Self { allowed: seconds(5), denied: seconds(1), outage: seconds(300), unanswered: seconds(1) }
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
    pub fn new(limits: DecisionLimits, metrics: DecisionMetrics) -> Self {
        let builder = Cache::builder().weigher(|_: &DecisionKey, entry: &CacheEntry| entry.weight());
        let cache = builder.max_capacity(MAX_DECISIONS).time_to_live(limits.outage).build();
        let revoked = RevokedCallers::new();
        let local_allows = Arc::new(Mutex::new(LocalAllows::new(limits.outage, Instant::now())));
        Self {
            cache,
            local_allows,
            hashers: [RandomState::new(), RandomState::new()],
            limits,
            metrics,
            revoked,
        }
    }

    pub(super) fn limits(&self) -> DecisionLimits {
        self.limits
    }

    /// Hashes a caller and request attributes into a cache key.
    pub fn key(&self, request: &impl Hash) -> DecisionKey {
        DecisionKey(self.hash(request))
    }

    /// Hashes a credential into a caller key.
    pub fn caller_key(&self, credential: &impl Hash) -> CallerKey {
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
        self.local_allows.lock().remove(key);
        self.cache.invalidate(&key).await;
    }

    /// Returns the cached decision, or runs `review`. Returns [`ReviewOutcome::Unreachable`] only if there is
    /// no earlier decision to fall back on.
    pub async fn get_or_review<'a>(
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
        let entry = self.cache.get(&key).await.filter(|entry| !entry.is_revoked(revoked_at))?;
        entry
            .current_verdict(&self.limits)
            .inspect(|verdict| self.metrics.count(entry.source(verdict.reviewed)))
    }

    /// Whether the key was reviewed or allowed locally within the outage grace period.
    pub(super) fn has(&self, key: DecisionKey) -> bool {
        self.cache.contains_key(&key) || self.local_allow(key).is_some()
    }

    /// Whether a recent review makes another one unnecessary.
    pub(super) async fn has_verdict(&self, key: DecisionKey) -> bool {
        self.cache.get(&key).await.is_some_and(|entry| entry.current_verdict(&self.limits).is_some())
    }

    /// Keeps an allow of the local authorizer for an outage. It does not replace a denial by upstream, since the
    /// authorizer's inputs may lag behind that.
    pub(super) async fn record_local_allow(&self, key: DecisionKey, at: Instant) {
        // Inserted first: a concurrent denial either is seen below or removes it.
        let has_room = self.local_allows.lock().insert(key, at);
        if has_room && !self.cache.contains_key(&key) {
            return;
        }
        let replace_entry = async {
            match self.cache.get(&key).await {
                Some(entry) if entry.is_denial() => self.local_allows.lock().remove(key),
                _ if has_room => self.cache.invalidate(&key).await,
                _ => self.cache.insert(key, CacheEntry::local(at)).await,
            }
        };
        Box::pin(replace_entry).await;
    }

    /// A local allow, as the decision that a failed review leaves in place.
    fn local_allow(&self, key: DecisionKey) -> Option<CacheEntry> {
        self.local_allows.lock().get(key, Instant::now()).map(CacheEntry::local)
    }

    /// Caches the result of a reauthorization. Its reason is kept only if the entry is new or already had
    /// one.
    pub(super) async fn update(&self, key: DecisionKey, result: ReviewResult, sent_at: Instant) {
        let update = self.cache.entry(key).and_compute_with(async |slot| {
            let previous = slot.map(moka::Entry::into_value).or_else(|| self.local_allow(key));
            let needs_reason = previous.as_ref().is_none_or(|entry| entry.reason.is_some());
            let reason = result.reason.filter(|_| needs_reason);
            Op::Put(CacheEntry::updated(previous, ReviewResult { reason, ..result }, sent_at))
        });
        if update.await.into_entry().is_some_and(|entry| entry.value().is_denial()) {
            self.local_allows.lock().remove(key);
        }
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
            let previous = slot.map(moka::Entry::into_value).filter(|entry| !entry.is_revoked(revoked_at));
            let is_current = |entry: &CacheEntry| {
                entry.last_review_at > arrived_at || entry.current_verdict(&self.limits).is_some()
            };
            if previous.as_ref().is_some_and(is_current) {
                return Op::Nop;
            }
            let previous =
                previous.or_else(|| self.local_allow(key).filter(|entry| !entry.is_revoked(revoked_at)));
            Op::Put(CacheEntry::updated(previous, review.await, sent_at))
        });
        let (entry, is_shared) = match update.await {
            CompResult::Inserted(entry) | CompResult::ReplacedWith(entry) => (entry.into_value(), false),
            CompResult::Unchanged(entry) | CompResult::Removed(entry) => (entry.into_value(), true),
            // Unreachable: a missing entry is always inserted.
            CompResult::StillNone(_) => return Verdict::without_reason(ReviewOutcome::Undecided, arrived_at),
        };
        if entry.is_denial() {
            self.local_allows.lock().remove(key);
        }
        self.metrics.count(if is_shared { DecisionSource::Shared } else { DecisionSource::Reviewed });
        let at = entry.last_review_at;
        if entry.is_revoked(self.revoked.revoked_at(&caller)) {
            return Verdict::without_reason(ReviewOutcome::DeniedNow, at);
        }
        let verdict =
            entry.current_verdict(&self.limits).unwrap_or_else(|| entry.verdict(entry.last_outcome, at));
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

impl CacheEntry {
    fn local(at: Instant) -> Self {
        Self {
            decision: Some(Decision { is_allowed: true, at }),
            allow_sent_at: Some(at),
            reason: None,
            last_outcome: ReviewOutcome::Allowed,
            last_review_at: at,
            is_local: true,
        }
    }

    fn is_denial(&self) -> bool {
        self.decision.is_some_and(|decision| !decision.is_allowed)
    }

    fn updated(
        previous: Option<Self>,
        ReviewResult { reviewed: outcome, reason }: ReviewResult,
        sent_at: Instant,
    ) -> Self {
        let now = Instant::now();
        let is_allowed = outcome == ReviewOutcome::Allowed;
        let is_decided = !matches!(outcome, ReviewOutcome::Undecided | ReviewOutcome::Unreachable);
        match previous {
            Some(previous) if !is_decided => {
                Self { last_outcome: outcome, last_review_at: now, is_local: false, ..previous }
            }
            previous => Self {
                decision: is_decided.then_some(Decision { is_allowed, at: now }),
                allow_sent_at: is_allowed.then_some(sent_at),
                // An allow keeps the previous reason if its review did not record one.
                reason: reason.or(previous.and_then(|entry| entry.reason)).filter(|_| is_allowed),
                last_outcome: outcome,
                last_review_at: now,
                is_local: false,
            },
        }
    }

    /// A reason names a binding and a role, whose names a tenant chooses.
    fn weight(&self) -> u32 {
        let reason_bytes = self.reason.as_deref().map_or(0, str::len);
        (1 + reason_bytes / ENTRY_BYTES).try_into().unwrap_or(u32::MAX)
    }

    /// Whether the entry holds an allow from before the caller's last 401, regardless of failed reviews
    /// since.
    fn is_revoked(&self, revoked_at: Option<Instant>) -> bool {
        self.allow_sent_at.zip(revoked_at).is_some_and(|(sent_at, revoked_at)| sent_at <= revoked_at)
    }

    /// Builds a verdict, with the reason only for an allow.
    fn verdict(&self, outcome: ReviewOutcome, at: Instant) -> Verdict {
        let reason = self.reason.clone().filter(|_| outcome == ReviewOutcome::Allowed);
        Verdict { reviewed: outcome, at, reason }
    }

    /// The current verdict. `None` if a new review is needed.
    fn current_verdict(&self, limits: &DecisionLimits) -> Option<Verdict> {
        let decision_within = |allow_ttl, deny_ttl| {
            let Decision { is_allowed, at } = self.decision?;
            let (outcome, ttl) = match is_allowed {
                true => (ReviewOutcome::Allowed, allow_ttl),
                false => (ReviewOutcome::Denied, deny_ttl),
            };
            (at.elapsed() < ttl).then(|| self.verdict(outcome, at))
        };
        let at = self.last_review_at;
        match self.last_outcome {
            _ if self.is_local => None,
            ReviewOutcome::Allowed | ReviewOutcome::Denied => decision_within(limits.allowed, limits.denied),
            ReviewOutcome::DeniedNow => None,
            _ if at.elapsed() >= limits.unanswered => None,
            ReviewOutcome::Undecided => Some(Verdict::without_reason(ReviewOutcome::Undecided, at)),
            ReviewOutcome::Unreachable => {
                let stale = decision_within(limits.outage, limits.outage);
                Some(stale.unwrap_or_else(|| Verdict::without_reason(ReviewOutcome::Unreachable, at)))
            }
        }
    }

    /// The metric label for a verdict served from this entry.
    fn source(&self, outcome: ReviewOutcome) -> DecisionSource {
        match (self.last_outcome, outcome) {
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

pub use crate::compat::auth_decisions::*;
