//! The last decision on each read, by a review or by the local authorizer. It stands in for a review during an outage.
//!
//! A read has one decision at most, so an eviction can end a grace but never uncover an older allow.
//!
//! The result of a review replaces any earlier decision. An allow by the local authorizer never replaces a
//! review's denial, since weir's copy of the RBAC objects, service accounts and pods may lag.

use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;

use super::DecisionKey;

/// 300,000 × 128 bytes = 38 MB. A reason counts as further decisions.
pub(super) const MAX_WEIGHT: usize = 300_000;
const DECISION_BYTES: usize = 128;
/// The part of that for reads that were decided more than once. They are never evicted, so a flood cannot end the grace
/// of a frequent caller.
const MAX_REPEATED_WEIGHT: usize = 200_000;

/// An allow or a denial.
#[derive(Clone, Debug)]
pub(super) struct Decision {
    pub(super) at: Instant,
    /// `None` for a denial.
    pub(super) allow: Option<Allow>,
}

#[derive(Clone, Debug)]
pub(super) struct Allow {
    /// When its review was sent, since a 401 may have overtaken the response.
    pub(super) sent_at: Instant,
    /// Upstream's reason, if it is needed for auditing.
    pub(super) reason: Option<Arc<str>>,
}

/// The decisions of the last `lifetime`.
#[derive(Debug)]
pub(super) struct LastDecisions {
    repeated: Segment,
    others: Segment,
    lifetime: Duration,
}

/// Decisions in the order in which they were recorded.
#[derive(Debug)]
struct Segment {
    decisions: LruCache<DecisionKey, Decision>,
    weight: usize,
}

impl Decision {
    pub(super) fn reason(&self) -> Option<&Arc<str>> {
        self.allow.as_ref()?.reason.as_ref()
    }

    /// Whether it is an allow from before the caller's last 401.
    pub(super) fn is_revoked(&self, revoked_at: Option<Instant>) -> bool {
        self.allow.as_ref().zip(revoked_at).is_some_and(|(allow, revoked_at)| allow.sent_at <= revoked_at)
    }

    fn weight(&self) -> usize {
        1 + self.reason().map_or(0, |reason| reason.len().div_ceil(DECISION_BYTES))
    }
}

impl LastDecisions {
    pub(super) fn new(lifetime: Duration) -> Self {
        let segment = || Segment { decisions: LruCache::unbounded(), weight: 0 };
        Self { repeated: segment(), others: segment(), lifetime }
    }

    pub(super) fn get(&self, key: DecisionKey, now: Instant) -> Option<&Decision> {
        let decision = self.repeated.decisions.peek(&key).or_else(|| self.others.decisions.peek(&key));
        decision.filter(|decision| now - decision.at < self.lifetime)
    }

    /// Records the decision of a review, which replaces any other.
    pub(super) fn record(&mut self, key: DecisionKey, decision: Decision) {
        let is_repeated = self.remove(key);
        let has_expired = |oldest: &Decision| decision.at - oldest.at >= self.lifetime;
        // Two for each new one, so that no request pays for a whole flood.
        for _ in 0..2 {
            self.repeated.pop_if(has_expired);
            self.others.pop_if(has_expired);
        }
        let is_kept = is_repeated && self.repeated.weight + decision.weight() <= MAX_REPEATED_WEIGHT;
        let segment = if is_kept { &mut self.repeated } else { &mut self.others };
        segment.weight += decision.weight();
        segment.decisions.put(key, decision);
        while self.repeated.weight + self.others.weight > MAX_WEIGHT {
            self.others.pop_if(|_| true);
        }
    }

    /// Records an allow of the local authorizer. It never replaces a denial, since its inputs may lag behind upstream.
    pub(super) fn record_local_allow(&mut self, key: DecisionKey, at: Instant) {
        if self.get(key, at).is_none_or(|last| last.allow.is_some()) {
            self.record(key, Decision { at, allow: Some(Allow { sent_at: at, reason: None }) });
        }
    }

    /// Returns whether there was a decision.
    pub(super) fn remove(&mut self, key: DecisionKey) -> bool {
        self.repeated.remove(key) || self.others.remove(key)
    }

    /// Removes an allow from before the caller's last 401.
    pub(super) fn remove_revoked(&mut self, key: DecisionKey, revoked_at: Option<Instant>, now: Instant) {
        if self.get(key, now).is_some_and(|last| last.is_revoked(revoked_at)) {
            self.remove(key);
        }
    }
}

impl Segment {
    fn remove(&mut self, key: DecisionKey) -> bool {
        self.decisions.pop(&key).inspect(|decision| self.weight -= decision.weight()).is_some()
    }

    /// Removes the oldest decision if it meets a condition.
    fn pop_if(&mut self, condition: impl FnOnce(&Decision) -> bool) {
        if let Some((key, _)) = self.decisions.peek_lru().filter(|(_, oldest)| condition(oldest)) {
            self.remove(*key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_evicts_no_frequent_caller_and_expired_decisions_make_room() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let key = |number: usize| DecisionKey([number as u64, 0]);
        let mut last = LastDecisions::new(Duration::from_secs(300));
        let heavy = Decision {
            at: start,
            allow: Some(Allow { sent_at: start, reason: Some("r".repeat(99 * DECISION_BYTES).into()) }),
        };
        for number in (0..MAX_WEIGHT / 50).flat_map(|number| [number; 2]) {
            last.record(key(number), heavy.clone());
        }
        assert_eq!(
            (last.repeated.weight, last.others.weight),
            (MAX_REPEATED_WEIGHT, MAX_WEIGHT - MAX_REPEATED_WEIGHT)
        );
        assert_eq!([0, MAX_WEIGHT / 100].map(|number| last.get(key(number), start).is_some()), [true, false]);
        last.record_local_allow(key(0), at(100));
        assert_eq!(
            [0, 1].map(|number| last.get(key(number), at(300)).map(|last| last.at)),
            [Some(at(100)), None]
        );
        (0..MAX_WEIGHT / 100).for_each(|_| last.record_local_allow(key(MAX_WEIGHT), at(300)));
        assert_eq!((last.repeated.weight, last.others.weight), (2, 0));
    }
}
