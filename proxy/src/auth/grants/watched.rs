//! Until when each read has had an open watch, which counts as an allow in an outage.

use std::num::NonZeroUsize;

use lru::LruCache;
use tokio::time::Instant;

use super::WatchGrants;
use crate::auth::decisions::DecisionKey;

/// 100,000 × ~80 bytes = 8 MB. The oldest is evicted, and its read then rests on its last decision.
const MAX_READS: NonZeroUsize = NonZeroUsize::new(100_000).expect("it is not zero");

/// When the last watch of a read was closed, other than by a revocation. A renewal removes the entry.
#[derive(Debug)]
pub(super) struct ClosedWatches(pub(super) LruCache<DecisionKey, Instant>);

impl Default for ClosedWatches {
    fn default() -> Self {
        Self(LruCache::sparse(MAX_READS))
    }
}

impl WatchGrants {
    /// The last time at which the read had a watch that counts as an allow.
    pub(in crate::auth) fn watched_until(&self, key: DecisionKey, now: Instant) -> Option<Instant> {
        let state = self.state.lock();
        let is_open = matches!(state.reviews.get(&key), Some(shared) if shared.is_allow());
        if is_open { Some(now) } else { state.closed.0.peek(&key).copied() }
    }
}
