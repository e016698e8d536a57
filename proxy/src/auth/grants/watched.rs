//! Until when each read has had an open watch, which counts as an allow in an outage.

use std::num::NonZeroUsize;

use lru::LruCache;
use tokio::time::Instant;

use super::WatchGrants;
use crate::auth::decisions::DecisionKey;

/// 100,000 × ~80 bytes = 8 MB. The oldest is evicted, and its read then rests on its last decision.
const MAX_READS: NonZeroUsize = NonZeroUsize::new(100_000).expect("it is not zero");

/// When a read's watches ceased to count as an allow, other than by a revocation. A watch with a new allow removes the entry.
#[derive(Debug)]
pub(super) struct ClosedWatches(pub(super) LruCache<DecisionKey, Instant>);

impl Default for ClosedWatches {
    fn default() -> Self {
        Self(LruCache::sparse(MAX_READS))
    }
}

impl WatchGrants {
    /// Records a new allow of a read whose watch has opened in the grace.
    pub(in crate::auth) fn count_as_allow(&self, key: DecisionKey, allowed_at: Instant) {
        if let Some(shared) = self.state.lock().reviews.get_mut(&key) {
            shared.counts_as_allow = true;
            shared.allowed_at = shared.allowed_at.max(allowed_at);
        }
    }

    /// The last time at which the read had a watch that counts as an allow.
    pub(in crate::auth) fn watched_until(&self, key: DecisionKey, now: Instant) -> Option<Instant> {
        let state = self.state.lock();
        let is_open = matches!(state.reviews.get(&key), Some(shared) if shared.is_allow());
        if is_open { Some(now) } else { state.closed.0.peek(&key).copied() }
    }
}
