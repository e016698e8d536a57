//! The cache of access review decisions. Entries last a few seconds, and concurrent identical requests share
//! one review.
//!
//! Keys are keyed hashes, so credentials cannot be read from the cache or made to collide. A failed review is
//! not a decision. While upstream is unreachable, decisions stay valid for a few minutes, so that an
//! apiserver outage does not stop reads.

mod revoked;

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use moka::future::Cache;
use moka::ops::compute::{CompResult, Op};
use tokio::time::Instant;

use super::metrics::{DecisionMetrics, How};
use revoked::Forgotten;

/// The cache's capacity: 100,000 × 368 bytes (measured) = 36.8 MB, plus any audit reasons.
pub const MAX_DECISIONS: u64 = 100_000;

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
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DecisionKey([u64; 2]);

/// A keyed hash of a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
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
    cache: Cache<DecisionKey, Known>,
    keys: [RandomState; 2],
    limits: DecisionLimits,
    metrics: DecisionMetrics,
    forgotten: Forgotten,
}

/// A cache entry.
#[derive(Clone, Debug)]
struct Known {
    /// The last decision (true if allowed) and its time.
    decided: Option<(bool, Instant)>,
    /// For an allow, when its review was sent, since a 401 may have overtaken the response.
    yes_asked: Option<Instant>,
    /// Upstream's reason, if it is needed for auditing.
    reason: Option<Arc<str>>,
    /// The outcome and time of the last review.
    asked: (ReviewOutcome, Instant),
}

// === impl DecisionLimits ===

impl Default for DecisionLimits {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        Self { allowed: seconds(5), denied: seconds(1), outage: seconds(300), unanswered: seconds(1) }
    }
}

// === impl DecisionCache ===

impl DecisionCache {
    /// Creates an empty cache.
    pub fn new(limits: DecisionLimits, metrics: DecisionMetrics) -> Self {
        let cache = Cache::builder().max_capacity(MAX_DECISIONS).time_to_live(limits.outage).build();
        let forgotten = Forgotten::new();
        Self { cache, keys: [RandomState::new(), RandomState::new()], limits, metrics, forgotten }
    }

    /// Hashes a caller and request attributes into a cache key.
    pub fn key(&self, asked: &impl Hash) -> DecisionKey {
        DecisionKey(self.hash(asked))
    }

    /// Hashes a credential into a caller key.
    pub fn caller_key(&self, shown: &impl Hash) -> CallerKey {
        CallerKey(self.hash(shown))
    }

    fn hash(&self, hashed: &impl Hash) -> [u64; 2] {
        [0, 1].map(|key: usize| self.keys[key].hash_one(hashed))
    }

    /// Records a 401, which invalidates the caller's earlier allows.
    pub(super) fn forget(&self, caller: CallerKey) {
        self.forgotten.forget(caller);
    }

    /// Whether the caller got a 401 at or after this time.
    pub(super) fn is_forgotten_since(&self, caller: CallerKey, time: Instant) -> bool {
        self.forgotten.since(|| caller).is_some_and(|forgotten| forgotten >= time)
    }

    /// Returns the cached decision, or runs `review`. Returns [`ReviewOutcome::Unreachable`] only if there is no
    /// earlier decision to fall back on.
    pub async fn get_or_review<'a>(
        &self,
        question: DecisionKey,
        caller: impl Fn() -> CallerKey + Send + Sync,
        review: impl FnOnce() -> BoxFuture<'a, ReviewResult> + Send,
    ) -> Verdict {
        match self.remembered(question, &caller).await {
            Some(verdict) => verdict,
            // Boxed to keep this rare, large future out of every request's future.
            None => Box::pin(self.ask(question, caller, review())).await,
        }
    }

    /// The cached decision, if it is still valid.
    pub(super) async fn remembered(
        &self,
        question: DecisionKey,
        caller: impl FnOnce() -> CallerKey + Send,
    ) -> Option<Verdict> {
        let forgotten = self.forgotten.since(caller);
        let known = self.cache.get(&question).await.filter(|known| !known.is_revoked(forgotten))?;
        known.counts(&self.limits).inspect(|verdict| self.metrics.count(known.how(verdict.reviewed)))
    }

    /// Whether the key was reviewed within the outage grace period.
    pub(super) fn has(&self, question: DecisionKey) -> bool {
        self.cache.contains_key(&question)
    }

    /// Caches the result of a reauthorization. Its reason is kept only if the entry is new or already had
    /// one.
    pub(super) async fn learn(&self, question: DecisionKey, said: ReviewResult, sent: Instant) {
        let learnt = self.cache.entry(question).and_compute_with(async |entry| {
            let before = entry.map(moka::Entry::into_value);
            let is_wanted = before.as_ref().is_none_or(|known| known.reason.is_some());
            let reason = said.reason.filter(|_| is_wanted);
            Op::Put(Known::after(before, ReviewResult { reason, ..said }, sent))
        });
        learnt.await;
    }

    /// Runs the review, unless a concurrent one completes while this caller waits for the entry's lock.
    async fn ask(
        &self,
        question: DecisionKey,
        caller: impl Fn() -> CallerKey + Send + Sync,
        review: BoxFuture<'_, ReviewResult>,
    ) -> Verdict {
        let came = Instant::now();
        let asked = self.cache.entry(question).and_compute_with(async |entry| {
            let (forgotten, sent) = (self.forgotten.since(&caller), Instant::now());
            let before = entry.map(moka::Entry::into_value).filter(|known| !known.is_revoked(forgotten));
            let is_answered = |known: &Known| known.asked.1 > came || known.counts(&self.limits).is_some();
            match before.as_ref().is_some_and(is_answered) {
                true => Op::Nop,
                false => Op::Put(Known::after(before, review.await, sent)),
            }
        });
        let (known, is_shared) = match asked.await {
            CompResult::Inserted(entry) | CompResult::ReplacedWith(entry) => (entry.into_value(), false),
            CompResult::Unchanged(entry) | CompResult::Removed(entry) => (entry.into_value(), true),
            // Unreachable: a missing entry is always inserted.
            CompResult::StillNone(_) => return Verdict::without_reason(ReviewOutcome::Undecided, came),
        };
        self.metrics.count(if is_shared { How::Shared } else { How::Asked });
        let (reviewed, at) = known.asked;
        if known.is_revoked(self.forgotten.since(&caller)) {
            return Verdict::without_reason(ReviewOutcome::DeniedNow, at);
        }
        let verdict = known.counts(&self.limits).unwrap_or_else(|| known.verdict(reviewed, at));
        match known.how(verdict.reviewed) {
            How::Remembered => {}
            // The review failed. This is counted in addition to `Asked` or `Shared`.
            how => self.metrics.count(how),
        }
        verdict
    }
}

// === impl Verdict ===

impl Verdict {
    fn without_reason(reviewed: ReviewOutcome, at: Instant) -> Self {
        Self { reviewed, at, reason: None }
    }
}

// === impl Known ===

impl Known {
    fn after(before: Option<Self>, ReviewResult { reviewed, reason }: ReviewResult, sent: Instant) -> Self {
        let now = Instant::now();
        let yes_asked = match reviewed {
            ReviewOutcome::Allowed => Some(sent),
            ReviewOutcome::Denied | ReviewOutcome::DeniedNow => None,
            ReviewOutcome::Undecided | ReviewOutcome::Unreachable => {
                before.as_ref().and_then(|known| known.yes_asked)
            }
        };
        let (decided, reason) = match reviewed {
            // Keep the previous reason if this review did not record one.
            ReviewOutcome::Allowed => (Some((true, now)), reason.or(before.and_then(|known| known.reason))),
            ReviewOutcome::Denied | ReviewOutcome::DeniedNow => (Some((false, now)), None),
            ReviewOutcome::Undecided | ReviewOutcome::Unreachable => {
                before.map_or((None, None), |known| (known.decided, known.reason))
            }
        };
        Self { decided, yes_asked, reason, asked: (reviewed, now) }
    }

    /// Whether the entry holds an allow from before the caller's last 401, regardless of failed reviews
    /// since.
    fn is_revoked(&self, forgotten: Option<Instant>) -> bool {
        self.yes_asked.zip(forgotten).is_some_and(|(sent, since)| sent <= since)
    }

    /// Builds a verdict, with the reason only for an allow.
    fn verdict(&self, reviewed: ReviewOutcome, at: Instant) -> Verdict {
        let reason = self.reason.clone().filter(|_| reviewed == ReviewOutcome::Allowed);
        Verdict { reviewed, at, reason }
    }

    /// The current verdict. `None` if a new review is needed.
    fn counts(&self, limits: &DecisionLimits) -> Option<Verdict> {
        let decision = |(is_allowed, at): (bool, Instant), within: [Duration; 2]| {
            let (reviewed, within) = match is_allowed {
                true => (ReviewOutcome::Allowed, within[0]),
                false => (ReviewOutcome::Denied, within[1]),
            };
            (at.elapsed() < within).then(|| self.verdict(reviewed, at))
        };
        let (last, at) = self.asked;
        match last {
            ReviewOutcome::Allowed | ReviewOutcome::Denied => {
                self.decided.and_then(|decided| decision(decided, [limits.allowed, limits.denied]))
            }
            ReviewOutcome::DeniedNow => None,
            _ if at.elapsed() >= limits.unanswered => None,
            ReviewOutcome::Undecided => Some(Verdict::without_reason(ReviewOutcome::Undecided, at)),
            ReviewOutcome::Unreachable => {
                let old = self.decided.and_then(|decided| decision(decided, [limits.outage; 2]));
                Some(old.unwrap_or_else(|| Verdict::without_reason(ReviewOutcome::Unreachable, at)))
            }
        }
    }

    /// The metric label for a verdict served from this entry.
    fn how(&self, reviewed: ReviewOutcome) -> How {
        match (self.asked.0, reviewed) {
            (ReviewOutcome::Unreachable, ReviewOutcome::Unreachable) => How::Unreachable,
            (ReviewOutcome::Unreachable, _) => How::Grace,
            (ReviewOutcome::Undecided, _) => How::Undecided,
            (ReviewOutcome::Allowed | ReviewOutcome::Denied | ReviewOutcome::DeniedNow, _) => How::Remembered,
        }
    }
}

#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use self::{
    DecisionCache as Decisions, DecisionKey as Question, MAX_DECISIONS as DECISIONS,
    ReviewOutcome as Reviewed, ReviewResult as Said,
};
