//! The budget of direct reads: small reads that go upstream at once instead of waiting for a proof.

use std::num::NonZeroUsize;

use lru::LruCache;
use parking_lot::Mutex;
use prometheus_client::metrics::{counter::Counter, family::Family};
use prometheus_client::registry::Registry;
use tokio::time::Instant;
use weir_daemon::limiter::{ConcurrencyLimiter, ConcurrencyLimits, TokenBucket};

use super::User;
use super::fallback::FallbackPermit;

/// A read costs one more token for every so many objects that upstream has to scan.
const SCANNED_PER_TOKEN: usize = 2_000;
/// A user beyond this part of the rate leaves half of the bucket to the others.
const SHARE_DIVISOR: u64 = 10;
/// The most tracked users, at about 100 bytes each. The least recent gets a full share again.
const MAX_USERS: NonZeroUsize = NonZeroUsize::new(1_024).expect("not zero");
/// The most reads in flight, of which a user may have half. Further ones take a proof, so a slow upstream gets fewer.
const MAX_IN_FLIGHT: usize = 64;

/// The direct reads of one process.
#[derive(Debug)]
pub(crate) struct DirectReads {
    per_second: u64,
    buckets: Mutex<Buckets>,
    in_flight: ConcurrencyLimiter,
    sent: Family<[(&'static str, &'static str); 1], Counter>,
}

#[derive(Debug)]
struct Buckets {
    total: TokenBucket,
    shares: LruCache<User, TokenBucket>,
}

impl DirectReads {
    /// Creates a full budget, whose burst is one second's worth.
    pub(crate) fn new(per_second: u64) -> Self {
        let total = TokenBucket::new(per_second, per_second, Instant::now());
        Self {
            per_second,
            buckets: Mutex::new(Buckets { total, shares: LruCache::sparse(MAX_USERS) }),
            in_flight: ConcurrencyLimiter::new(
                ConcurrencyLimits::total(MAX_IN_FLIGHT).per_client(MAX_IN_FLIGHT / 2),
            ),
            sent: Family::default(),
        }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        // The series exist from the start, so that a rate includes their first increase.
        for verb in ["list", "watch"] {
            self.sent.get_or_create(&[("verb", verb)]).inc_by(0);
        }
        let help =
            "Small lists and initial events that were read at the apiserver instead of waiting for a proof";
        registry.register("direct_reads", help, self.sent.clone());
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.per_second > 0
    }

    /// Whether the cheapest read of this user would be within the budget.
    pub(crate) fn has_room(&self, user: User, now: Instant) -> bool {
        self.covers(&mut self.buckets.lock(), user, 1, now)
    }

    /// Charges a read for which upstream scans so many objects. `None` if it is beyond the budget.
    pub(crate) fn admit(
        &self,
        user: User,
        verb: &'static str,
        scanned: usize,
        now: Instant,
    ) -> Option<FallbackPermit> {
        let permit = self.in_flight.try_acquire(Some(user.0)).ok()?;
        let cost = (1 + (scanned / SCANNED_PER_TOKEN) as u64).min(self.per_second / 2).max(1);
        let mut buckets = self.buckets.lock();
        if !self.covers(&mut buckets, user, cost, now) {
            return None;
        }
        buckets.total.take(cost, now);
        buckets.shares.get_mut(&user)?.take_up_to(cost, now);
        self.sent.get_or_create(&[("verb", verb)]).inc();
        Some(FallbackPermit::new(permit, None))
    }

    fn covers(&self, buckets: &mut Buckets, user: User, cost: u64, now: Instant) -> bool {
        let rate = self.per_second.div_ceil(SHARE_DIVISOR);
        // Both buckets are copies, so nothing is charged.
        let mut share = *buckets.shares.get_or_insert(user, || TokenBucket::new(rate, rate, now));
        let mut total = buckets.total;
        let reserved = if share.take_up_to(cost, now) { 0 } else { self.per_second / 2 };
        total.take_up_to(cost + reserved, now)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The reads that are admitted in 10 s, for users that each send one every so many milliseconds.
    fn admitted<const N: usize>(intervals: [u64; N], scanned: usize) -> [usize; N] {
        let budget = DirectReads::new(100);
        let start = Instant::now();
        let mut admitted = [0; N];
        for millis in 0..10_000 {
            for user in (0..N).filter(|user| millis % intervals[*user] == 0) {
                let now = start + Duration::from_millis(millis);
                admitted[user] +=
                    usize::from(budget.admit(User(user as u64), "list", scanned, now).is_some());
            }
        }
        admitted
    }

    #[test]
    fn one_user_gets_the_whole_rate_only_while_no_other_wants_it() {
        assert!(matches!(admitted([2], 0), [1_000..=1_100]));
        assert!(matches!(admitted([2, 101], 0), [900..=1_000, 100]));
    }

    #[test]
    fn a_scan_costs_more_but_is_never_out_of_reach() {
        assert!(matches!(admitted([2], 9 * SCANNED_PER_TOKEN), [100..=110]));
        assert_eq!(admitted([1_000], 1_000_000), [10]);
    }

    #[test]
    fn reads_in_flight_are_bounded() {
        let budget = DirectReads::new(10_000);
        let open = |user| {
            (0..100).filter_map(|_| budget.admit(User(user), "list", 0, Instant::now())).collect::<Vec<_>>()
        };
        assert_eq!([1, 2, 3].map(open).each_ref().map(Vec::len), [32, 32, 0]);
    }
}
