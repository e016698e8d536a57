//! The concurrency limiter for access reviews that requests wait on.
//!
//! When a fleet reconnects, thousands of concurrent reviews would only raise their latency and crowd out
//! freshness probes at upstream.
//!
//! Further reads queue for their review, because passing them through would give the apiserver the whole
//! fleet's lists and watches. Anyone can invent tokens, so for a token that the apiserver has not accepted
//! yet, the source address counts as the client, and all such tokens share a part of the limit.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weir_daemon::limiter::{ConcurrencyLimiter, ConcurrencyLimits, LimiterPermit};
use weir_upstream::ClientIdentity;

/// The maximum reviews in flight: 12,800 per second with a 20 ms authorization webhook.
const MAX_IN_FLIGHT: usize = 256;
/// The per-client limit, so that one client's backlog does not block the others.
const MAX_PER_CLIENT: usize = MAX_IN_FLIGHT / 4;
/// The limit for all unverified credentials together.
const MAX_UNVERIFIED: usize = MAX_IN_FLIGHT / 2;
/// Each waiter is an in-flight request, so flow control bounds their number.
pub(crate) const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// The review limiter. Clones share the permits.
#[derive(Clone, Debug)]
pub(in crate::auth) struct ReviewLimiter {
    /// For credentials that upstream has not accepted yet. Keyed by address, since tokens can be made up.
    unverified: ConcurrencyLimiter,
    /// For all reviews. Keyed by credential if that is verified.
    all: ConcurrencyLimiter,
    /// The start of each review in flight.
    starts: Arc<Mutex<Vec<Instant>>>,
}

/// The permits of one review, released on drop.
pub(in crate::auth) struct ReviewPermit {
    _unverified: Option<LimiterPermit>,
    _all: LimiterPermit,
    start: Instant,
    starts: Arc<Mutex<Vec<Instant>>>,
}

impl Drop for ReviewPermit {
    fn drop(&mut self) {
        let mut starts = self.starts.lock();
        if let Some(index) = starts.iter().position(|start| *start == self.start) {
            starts.swap_remove(index);
        }
    }
}

impl ReviewLimiter {
    pub(in crate::auth) fn new() -> Self {
        let limiter =
            |total| ConcurrencyLimiter::new(ConcurrencyLimits::total(total).per_client(MAX_PER_CLIENT));
        Self { unverified: limiter(MAX_UNVERIFIED), all: limiter(MAX_IN_FLIGHT), starts: Arc::default() }
    }

    /// Whether the typical review takes `limit`. In a steady flow, the median review in flight is half done.
    pub(in crate::auth) fn are_reviews_slow(&self, limit: Duration) -> bool {
        let now = Instant::now();
        let starts = self.starts.lock();
        let older_than = |age| starts.iter().filter(|start| now - **start >= age).count();
        older_than(limit) > 0 && 2 * older_than(limit / 2) > starts.len()
    }

    /// Waits for a permit. `None` on timeout. Without a `client`, only the total limit applies.
    pub(in crate::auth) async fn acquire(
        &self,
        client: Option<&ClientIdentity>,
        is_verified: bool,
    ) -> Option<ReviewPermit> {
        let acquire = async {
            let unverified = match client.filter(|_| !is_verified) {
                Some(client) => Some(self.unverified.acquire(Some(client.address)).await),
                None => None,
            };
            let credential = client.filter(|_| is_verified).map(|client| client.credential);
            let all = self.all.acquire(credential).await;
            let start = Instant::now();
            self.starts.lock().push(start);
            ReviewPermit { _unverified: unverified, _all: all, start, starts: self.starts.clone() }
        };
        tokio::time::timeout(QUEUE_TIMEOUT, acquire).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_client_gets_a_quarter_unverified_ones_half_and_waiters_get_released_permits() {
        let limiter = ReviewLimiter::new();
        let client = |caller_key| Some(ClientIdentity { credential: caller_key, address: caller_key });
        let mut in_use = Vec::new();
        for (client, is_verified, expected) in [
            (client(1), false, MAX_PER_CLIENT),
            (client(2), false, MAX_PER_CLIENT),
            (client(3), false, 0),
            (client(1), true, MAX_PER_CLIENT),
            (None, false, MAX_IN_FLIGHT - 3 * MAX_PER_CLIENT),
        ] {
            let permits = join_all((0..300).map(|_| limiter.acquire(client.as_ref(), is_verified))).await;
            assert_eq!(permits.iter().flatten().count(), expected, "{client:?} {is_verified}");
            in_use.push(permits);
        }
        let waiter = client(2);
        let (next, ()) = tokio::join!(biased; limiter.acquire(waiter.as_ref(), true), async { drop(in_use) });
        assert!(next.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_steady_flow_of_reviews_is_slow_once_each_takes_over_the_limit() {
        for (tenths, is_slow) in [(9, false), (12, true)] {
            let limiter = ReviewLimiter::new();
            let mut in_flight = Vec::new();
            for _ in 0..tenths {
                in_flight.push(limiter.acquire(None, true).await);
                tokio::time::advance(Duration::from_millis(100)).await;
            }
            assert_eq!(limiter.are_reviews_slow(Duration::from_secs(1)), is_slow, "{tenths}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_slow_review_among_quick_ones_does_not_make_reviews_slow() {
        let limiter = ReviewLimiter::new();
        let limit = Duration::from_secs(1);
        let slow = limiter.acquire(None, true).await;
        tokio::time::advance(limit).await;
        let quick = join_all((0..3).map(|_| limiter.acquire(None, true))).await;
        assert!(!limiter.are_reviews_slow(limit));
        drop(quick);
        assert!(limiter.are_reviews_slow(limit));
        drop(slow);
        assert!(!limiter.are_reviews_slow(limit));
    }
}
