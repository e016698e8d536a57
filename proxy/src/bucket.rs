//! A token bucket that can go into bounded debt, so that a cost known only afterwards does not lock a client
//! out for long.

use std::time::Duration;

use tokio::time::Instant;

/// The maximum debt, in seconds of refill.
const DEBT_SECONDS: u64 = 30;

/// The rate and burst of a token bucket.
#[derive(Clone, Copy, Debug)]
pub struct Allowance {
    /// The refill rate per second.
    pub a_second: u64,
    /// The burst, which is the bucket's capacity.
    pub at_once: u64,
}

/// A token bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bucket {
    allowance: Allowance,
    left: f64,
    at: Instant,
}

// === impl Bucket ===

impl Bucket {
    /// Creates a full bucket.
    pub(crate) fn full(allowance: Allowance, now: Instant) -> Self {
        Self { allowance, left: allowance.at_once as f64, at: now }
    }

    /// Takes `amount` tokens, going into debt if necessary.
    pub(crate) fn take(&mut self, amount: u64, now: Instant) {
        self.refill(now);
        let debt = -((self.allowance.a_second * DEBT_SECONDS) as f64);
        self.left = (self.left - amount as f64).max(debt);
    }

    /// Takes up to `amount` tokens without going into debt. Returns whether there were enough.
    pub(crate) fn take_up_to(&mut self, amount: u64, now: Instant) -> bool {
        self.take(amount, now);
        let is_enough = self.left >= 0.0;
        self.left = self.left.max(0.0);
        is_enough
    }

    /// Refunds tokens.
    pub(crate) fn give(&mut self, amount: u64, now: Instant) {
        self.refill(now);
        self.left = (self.left + amount as f64).min(self.allowance.at_once as f64);
    }

    /// The time until one token is available. `None` if one is available now.
    pub(crate) fn wait(&mut self, now: Instant) -> Option<Duration> {
        self.refill(now);
        let missing = 1.0 - self.left;
        (missing > 0.0).then(|| Duration::from_secs_f64(missing / self.allowance.a_second as f64))
    }

    fn refill(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.at).as_secs_f64();
        self.left = (self.left + elapsed * self.allowance.a_second as f64).min(self.allowance.at_once as f64);
        self.at = self.at.max(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tokens_refill_at_the_rate_up_to_the_burst() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let mut bucket = Bucket::full(Allowance { a_second: 10, at_once: 50 }, start);
        (0..50).for_each(|_| {
            assert_eq!(bucket.wait(start), None);
            bucket.take(1, start);
        });
        assert_eq!(bucket.wait(start), Some(Duration::from_millis(100)));
        assert_eq!(bucket.wait(at(1)), None);
        bucket.take(10, at(1));
        assert!(bucket.wait(at(1)).is_some());
        bucket.take(50, at(100));
        assert!(bucket.wait(at(100)).is_some(), "refill is capped at the burst");
        bucket.give(1, at(100));
        assert_eq!(bucket.wait(at(100)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_debt_is_paid_off_in_bounded_time_whatever_its_size() {
        let now = Instant::now();
        let mut bucket = Bucket::full(Allowance { a_second: 10, at_once: 50 }, now);
        bucket.take(1_000_000, now);
        assert_eq!(bucket.wait(now), Some(Duration::from_millis(30_100)));
        assert_eq!(bucket.wait(now + Duration::from_millis(30_100)), None);
    }
}
