//! Exponential backoff for retry loops.
//!
//! A loop takes one of three backoffs, by the cost of an attempt. It has bounds of its own only where a documented time or
//! a waiting client needs them.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

/// Delays that double from a minimum to a maximum, and stay there.
#[derive(Debug)]
pub struct Backoff {
    builder: ExponentialBuilder,
    delays: ExponentialBackoff,
    max_delay: Duration,
}

impl Backoff {
    /// From 50 ms to 1 s, with jitter: for a request to another part of weir, which clients may be waiting for.
    pub fn peer() -> Self {
        Self::with_jitter(Duration::from_millis(50), Duration::from_secs(1))
    }

    /// From 250 ms to 30 s, with jitter: for an attempt that costs the apiserver little, or that reads are waiting for.
    pub fn cheap() -> Self {
        Self::with_jitter(Duration::from_millis(250), Duration::from_secs(30))
    }

    /// From 1 s to 1 minute, with jitter: for an attempt that reads a whole resource, or that all mirrors repeat at once.
    /// At the maximum, 300 mirrors make 7 attempts a second.
    pub fn costly() -> Self {
        Self::with_jitter(Duration::from_secs(1), Duration::from_secs(60))
    }

    /// Creates a backoff without jitter.
    pub fn new(min: Duration, max: Duration) -> Self {
        Self::from_builder(builder(min, max), max)
    }

    /// Creates a backoff that shortens each delay at random by up to half, so that peers retry apart.
    pub fn with_jitter(min: Duration, max: Duration) -> Self {
        // backon's jitter adds up to the whole delay.
        Self::from_builder(builder(min / 2, max / 2).with_jitter(), max)
    }

    fn from_builder(builder: ExponentialBuilder, max_delay: Duration) -> Self {
        Self { builder, delays: builder.build(), max_delay }
    }

    /// The longest delay.
    pub fn max_delay(&self) -> Duration {
        self.max_delay
    }

    /// The delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        // The sequence has no end.
        self.delays.next().unwrap_or_default()
    }

    /// Starts again at the minimum, after a success.
    pub fn reset(&mut self) {
        self.delays = self.builder.build();
    }
}

/// Shortens a single delay at random by up to half.
pub fn jittered(delay: Duration) -> Duration {
    Backoff::with_jitter(delay, delay).next_delay()
}

fn builder(min: Duration, max: Duration) -> ExponentialBuilder {
    ExponentialBuilder::new().with_min_delay(min).with_max_delay(max).without_max_times()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN: Duration = Duration::from_secs(1);
    const MAX: Duration = Duration::from_secs(6);

    #[test]
    fn delays_double_up_to_the_maximum_until_a_reset() {
        let mut backoff = Backoff::new(MIN, MAX);
        assert_eq!([(); 6].map(|()| backoff.next_delay().as_secs()), [1, 2, 4, 6, 6, 6]);
        backoff.reset();
        assert_eq!(backoff.next_delay(), MIN);
    }

    #[test]
    fn jitter_shortens_a_delay_by_at_most_half() {
        let mut backoff = Backoff::with_jitter(MIN, MAX);
        let delays: Vec<_> = (0..100).map(|_| backoff.next_delay()).skip(3).collect();
        assert!(delays.iter().all(|delay| (MAX / 2..=MAX).contains(delay)), "{delays:?}");
        assert!(delays.iter().any(|delay| *delay != delays[0]));
    }
}
