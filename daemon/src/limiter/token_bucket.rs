//! A token bucket that can go into bounded debt, so that a cost known only afterwards does not lock a client
//! out for long.

use std::time::Duration;

use tokio::time::Instant;

/// The maximum debt, in seconds of refill.
const MAX_DEBT_SECONDS: f64 = 30.0;

/// A token bucket. The caller supplies the time and the locking.
#[derive(Clone, Copy, Debug)]
pub struct TokenBucket {
    per_second: f64,
    burst: f64,
    tokens: f64,
    refilled_at: Instant,
}

impl TokenBucket {
    /// Creates a full bucket that holds `burst` tokens and gains `per_second`.
    pub fn new(per_second: u64, burst: u64, now: Instant) -> Self {
        Self { per_second: per_second as f64, burst: burst as f64, tokens: burst as f64, refilled_at: now }
    }

    /// Takes `amount` tokens, going into debt if necessary.
    pub fn take(&mut self, amount: u64, now: Instant) {
        self.refill(now);
        self.tokens = (self.tokens - amount as f64).max(-self.per_second * MAX_DEBT_SECONDS);
    }

    /// Takes up to `amount` tokens without going into debt. Returns whether there were enough.
    pub fn take_up_to(&mut self, amount: u64, now: Instant) -> bool {
        self.take(amount, now);
        let is_enough = self.tokens >= 0.0;
        self.tokens = self.tokens.max(0.0);
        is_enough
    }

    /// Returns tokens that were taken in advance.
    pub fn refund(&mut self, amount: u64, now: Instant) {
        self.refill(now);
        self.tokens = (self.tokens + amount as f64).min(self.burst);
    }

    /// The time until one token is available. `None` if one is available now.
    pub fn delay(&mut self, now: Instant) -> Option<Duration> {
        self.refill(now);
        let missing = 1.0 - self.tokens;
        // A rate of zero makes the quotient infinite.
        let delay = Duration::try_from_secs_f64(missing.max(0.0) / self.per_second);
        let delay = delay.unwrap_or(Duration::from_secs(u32::MAX.into()));
        (missing > 0.0 && !delay.is_zero()).then_some(delay)
    }

    fn refill(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.refilled_at).as_secs_f64();
        self.tokens = (self.tokens + elapsed * self.per_second).min(self.burst);
        self.refilled_at = self.refilled_at.max(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tokens_refill_at_the_rate_up_to_the_burst() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let mut bucket = TokenBucket::new(10, 50, start);
        (0..50).for_each(|_| {
            assert_eq!(bucket.delay(start), None);
            bucket.take(1, start);
        });
        assert_eq!(bucket.delay(start), Some(Duration::from_millis(100)));
        assert_eq!(bucket.delay(at(1)), None);
        bucket.take(10, at(1));
        assert!(bucket.delay(at(1)).is_some());
        bucket.take(50, at(100));
        assert!(bucket.delay(at(100)).is_some(), "refill is capped at the burst");
        bucket.refund(1, at(100));
        assert_eq!(bucket.delay(at(100)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_debt_is_paid_off_in_bounded_time_whatever_its_size() {
        let now = Instant::now();
        let mut bucket = TokenBucket::new(10, 50, now);
        bucket.take(1_000_000, now);
        assert_eq!(bucket.delay(now), Some(Duration::from_millis(30_100)));
        assert_eq!(bucket.delay(now + Duration::from_millis(30_100)), None);
    }
}
