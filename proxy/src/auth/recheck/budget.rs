//! The rate limiter for reauthorization, with a burst of one second. An RBAC change that affects a few
//! watches is reviewed immediately, and a stream of changes costs no more than the rate.

use std::num::NonZeroU32;
use std::time::Duration;

use tokio::time::Instant;

/// The burst, as a duration at the full rate.
const AHEAD: Duration = Duration::from_secs(1);

/// The rate limiter's state.
#[derive(Debug)]
pub(super) struct Budget {
    spacing: Duration,
    /// The time by which the rate covers all requests so far.
    paid: Instant,
}

// === impl Budget ===

impl Budget {
    /// Creates a limiter for `rate` requests per second.
    pub(super) fn new(rate: NonZeroU32, now: Instant) -> Self {
        Self { spacing: AHEAD / rate.get(), paid: now }
    }

    /// The earliest time for the next request. `None` if one is allowed now.
    pub(super) fn exhausted(&self, now: Instant) -> Option<Instant> {
        // Room for one request suffices, even for work that costs more.
        let earliest = self.paid + self.spacing;
        earliest.checked_sub(AHEAD).filter(|earliest| *earliest > now)
    }

    /// Charges `questions` requests, going into debt if necessary.
    pub(super) fn spend(&mut self, questions: u32, now: Instant) {
        self.paid = self.paid.max(now) + self.spacing * questions;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of requests allowed in a period, at the maximum rate.
    fn asked(budget: &mut Budget, (from, length): (Instant, Duration)) -> u32 {
        let (mut count, mut now) = (0, from);
        while now < from + length {
            match budget.exhausted(now) {
                Some(until) => now = until,
                None => {
                    budget.spend(1, now);
                    count += 1;
                }
            }
        }
        count
    }

    #[test]
    fn the_burst_is_one_second_and_the_rate_holds() {
        let start = Instant::now();
        let mut budget = Budget::new(NonZeroU32::new(20).unwrap(), start);
        assert_eq!(asked(&mut budget, (start, Duration::from_millis(1))), 20);
        let mut budget = Budget::new(NonZeroU32::new(20).unwrap(), start);
        assert_eq!(asked(&mut budget, (start, Duration::from_secs(10))), 20 + 200 - 1);
    }

    #[test]
    fn debt_delays_the_next_request() {
        let start = Instant::now();
        let mut budget = Budget::new(NonZeroU32::new(1).unwrap(), start);
        budget.spend(2, start);
        assert_eq!(budget.exhausted(start), Some(start + Duration::from_secs(2)));
    }
}
