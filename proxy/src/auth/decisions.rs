//! What upstream has decided about callers and their requests, for a few seconds: a controller that lists every second is no
//! review every second. Who asks while the same is being asked waits for the answer.
//!
//! A caller is a keyed hash of a credential here, so that none can be read out of memory or made to collide. No answer is no
//! decision. While upstream cannot be reached at all, what it said a few minutes ago still counts: an outage of the
//! apiserver must not take the readers with it.

mod forgotten;

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use moka::future::Cache;
use moka::ops::compute::{CompResult, Op};
use tokio::time::Instant;

use super::caller::CallerKey;
use super::metrics::{DecisionMetrics, How};
use forgotten::Forgotten;

/// Decisions that are remembered. 100,000 × 368 bytes, measured, are 36.8 MB. Where reasons are kept, their text comes to it.
pub const DECISIONS: u64 = 100_000;

/// How long decisions count.
#[derive(Clone, Copy, Debug)]
pub struct DecisionLimits {
    /// A yes.
    pub allowed: Duration,
    /// A no. The request is passed to upstream, which may have come to another decision meanwhile.
    pub denied: Duration,
    /// Either, while upstream cannot be reached.
    pub outage: Duration,
    /// That there was no answer.
    pub unanswered: Duration,
}

/// What came of a review.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reviewed {
    /// A plain yes.
    Allowed,
    /// Anything else that is an answer.
    Denied,
    /// The same to somebody whose rights change from one moment to the next: it counts for those who asked together.
    DeniedNow,
    /// Upstream is there and did not say.
    Undecided,
    /// Upstream is not there.
    Unreachable,
}

/// Whose request for what, as a keyed hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Question([u64; 2]);

/// What upstream has said to a question, and why, where that is wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Said {
    /// What came of it.
    pub reviewed: Reviewed,
    /// In upstream's words.
    pub reason: Option<Arc<str>>,
}

/// What upstream says to a question, and since when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// What it says.
    pub reviewed: Reviewed,
    /// When it said so.
    pub at: Instant,
    /// Why, where that is kept.
    pub reason: Option<Arc<str>>,
}

/// Decisions of the last minutes. Clones share them.
#[derive(Clone, Debug)]
pub struct Decisions {
    cache: Cache<Question, Known>,
    keys: [RandomState; 2],
    limits: DecisionLimits,
    metrics: DecisionMetrics,
    forgotten: Forgotten,
}

/// What is known about a question.
#[derive(Clone, Debug)]
struct Known {
    /// What upstream last said, and when.
    decided: Option<(bool, Instant)>,
    /// If that is a yes, when its review was sent: a 401 may have overtaken the answer.
    yes_asked: Option<Instant>,
    /// Why it decided so, where that is wanted.
    reason: Option<Arc<str>>,
    /// What came of asking last, and when.
    asked: (Reviewed, Instant),
}

// === impl DecisionLimits ===

impl Default for DecisionLimits {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        Self { allowed: seconds(5), denied: seconds(1), outage: seconds(300), unanswered: seconds(1) }
    }
}

// === impl Decisions ===

impl Decisions {
    /// None yet.
    pub fn new(limits: DecisionLimits, metrics: DecisionMetrics) -> Self {
        let cache = Cache::builder().max_capacity(DECISIONS).time_to_live(limits.outage).build();
        let forgotten = Forgotten::new();
        Self { cache, keys: [RandomState::new(), RandomState::new()], limits, metrics, forgotten }
    }

    /// The question whether the caller may do something.
    pub fn question(&self, asked: &impl Hash) -> Question {
        Question(self.hash(asked))
    }

    /// The name here of whoever shows this.
    pub fn caller(&self, shown: &impl Hash) -> CallerKey {
        CallerKey(self.hash(shown))
    }

    fn hash(&self, hashed: &impl Hash) -> [u64; 2] {
        [0, 1].map(|key: usize| self.keys[key].hash_one(hashed))
    }

    /// Upstream does not know this caller: nothing counts that it has said before.
    pub(super) fn forget(&self, caller: CallerKey) {
        self.forgotten.forget(caller);
    }

    /// Whether the caller got a 401 at or after this time.
    pub(super) fn is_forgotten_since(&self, caller: CallerKey, time: Instant) -> bool {
        self.forgotten.since(|| caller).is_some_and(|forgotten| forgotten >= time)
    }

    /// What is known of a caller's question, or else what comes of asking it. [`Reviewed::Unreachable`] only where nothing is
    /// known.
    pub async fn decide<'a>(
        &self,
        (question, caller): (Question, impl Fn() -> CallerKey + Send + Sync),
        review: impl FnOnce() -> BoxFuture<'a, Said> + Send,
    ) -> Verdict {
        match self.remembered(question, &caller).await {
            Some(verdict) => verdict,
            // Rare, and large: kept out of the future of every request.
            None => Box::pin(self.ask((question, caller), review())).await,
        }
    }

    /// The same where nothing has to be asked.
    pub(super) async fn remembered(
        &self,
        question: Question,
        caller: impl FnOnce() -> CallerKey + Send,
    ) -> Option<Verdict> {
        let forgotten = self.forgotten.since(caller);
        let known = self.cache.get(&question).await.filter(|known| !known.is_revoked(forgotten))?;
        known.counts(&self.limits).inspect(|verdict| self.metrics.count(known.how(verdict.reviewed)))
    }

    /// Whether it was asked within the time for which a decision outlasts an outage.
    pub(super) fn has(&self, question: Question) -> bool {
        self.cache.contains_key(&question)
    }

    /// Remembers what upstream has said to a question that nobody waits for. A reason takes the place of one that was wanted,
    /// or that may have been.
    pub(super) async fn learn(&self, question: Question, said: Said, sent: Instant) {
        let learnt = self.cache.entry(question).and_compute_with(async |entry| {
            let before = entry.map(moka::Entry::into_value);
            let is_wanted = before.as_ref().is_none_or(|known| known.reason.is_some());
            let reason = said.reason.filter(|_| is_wanted);
            Op::Put(Known::after(before, Said { reason, ..said }, sent))
        });
        learnt.await;
    }

    /// Asks, unless somebody else has by the time it is this caller's turn.
    async fn ask(
        &self,
        (question, caller): (Question, impl Fn() -> CallerKey + Send + Sync),
        review: BoxFuture<'_, Said>,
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
            // Nothing is taken out here.
            CompResult::StillNone(_) => return Verdict::without_reason(Reviewed::Undecided, came),
        };
        self.metrics.count(if is_shared { How::Shared } else { How::Asked });
        let (reviewed, at) = known.asked;
        if known.is_revoked(self.forgotten.since(&caller)) {
            return Verdict::without_reason(Reviewed::DeniedNow, at);
        }
        let verdict = known.counts(&self.limits).unwrap_or_else(|| known.verdict(reviewed, at));
        match known.how(verdict.reviewed) {
            How::Remembered => {}
            // Beside how it was asked, since nobody answered.
            how => self.metrics.count(how),
        }
        verdict
    }
}

// === impl Verdict ===

impl Verdict {
    fn without_reason(reviewed: Reviewed, at: Instant) -> Self {
        Self { reviewed, at, reason: None }
    }
}

// === impl Known ===

impl Known {
    fn after(before: Option<Self>, Said { reviewed, reason }: Said, sent: Instant) -> Self {
        let now = Instant::now();
        let yes_asked = match reviewed {
            Reviewed::Allowed => Some(sent),
            Reviewed::Denied | Reviewed::DeniedNow => None,
            Reviewed::Undecided | Reviewed::Unreachable => before.as_ref().and_then(|known| known.yes_asked),
        };
        let (decided, reason) = match reviewed {
            // Whoever wants none gives none; the one before is as good then.
            Reviewed::Allowed => (Some((true, now)), reason.or(before.and_then(|known| known.reason))),
            Reviewed::Denied | Reviewed::DeniedNow => (Some((false, now)), None),
            Reviewed::Undecided | Reviewed::Unreachable => {
                before.map_or((None, None), |known| (known.decided, known.reason))
            }
        };
        Self { decided, yes_asked, reason, asked: (reviewed, now) }
    }

    /// Whether it holds a yes from before its caller was forgotten, however often it was asked in vain since.
    fn is_revoked(&self, forgotten: Option<Instant>) -> bool {
        self.yes_asked.zip(forgotten).is_some_and(|(sent, since)| sent <= since)
    }

    /// With the reason, if it is a yes.
    fn verdict(&self, reviewed: Reviewed, at: Instant) -> Verdict {
        let reason = self.reason.clone().filter(|_| reviewed == Reviewed::Allowed);
        Verdict { reviewed, at, reason }
    }

    /// What it means now; `None` where upstream has to be asked.
    fn counts(&self, limits: &DecisionLimits) -> Option<Verdict> {
        let decision = |(is_allowed, at): (bool, Instant), within: [Duration; 2]| {
            let (reviewed, within) = match is_allowed {
                true => (Reviewed::Allowed, within[0]),
                false => (Reviewed::Denied, within[1]),
            };
            (at.elapsed() < within).then(|| self.verdict(reviewed, at))
        };
        let (last, at) = self.asked;
        match last {
            Reviewed::Allowed | Reviewed::Denied => {
                self.decided.and_then(|decided| decision(decided, [limits.allowed, limits.denied]))
            }
            Reviewed::DeniedNow => None,
            _ if at.elapsed() >= limits.unanswered => None,
            Reviewed::Undecided => Some(Verdict::without_reason(Reviewed::Undecided, at)),
            Reviewed::Unreachable => {
                let old = self.decided.and_then(|decided| decision(decided, [limits.outage; 2]));
                Some(old.unwrap_or_else(|| Verdict::without_reason(Reviewed::Unreachable, at)))
            }
        }
    }

    /// How a verdict of this comes about without a question.
    fn how(&self, reviewed: Reviewed) -> How {
        match (self.asked.0, reviewed) {
            (Reviewed::Unreachable, Reviewed::Unreachable) => How::Unreachable,
            (Reviewed::Unreachable, _) => How::Grace,
            (Reviewed::Undecided, _) => How::Undecided,
            (Reviewed::Allowed | Reviewed::Denied | Reviewed::DeniedNow, _) => How::Remembered,
        }
    }
}

#[cfg(test)]
mod tests;
