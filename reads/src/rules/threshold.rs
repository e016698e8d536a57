//! The test "so many reads within a period".

use std::time::Duration;

use smallvec::SmallVec;
use tokio::time::Instant;

/// A number of reads within a period. Reads that are exactly `period` apart are within it.
#[derive(Clone, Copy, Debug)]
pub struct Threshold {
    /// The number of reads.
    pub count: usize,
    /// The longest time from the first of those reads to the last.
    pub period: Duration,
}

/// The times of the latest reads that a [`Threshold`] has recorded, oldest first.
pub(super) type ReadTimes = SmallVec<Instant, 2>;

impl Threshold {
    /// The lowest steady rate that has `count` reads in each period.
    pub fn per_second(self) -> f64 {
        self.count as f64 / self.period.as_secs_f64()
    }

    /// Whether `count` reads from `first` to `now` reach the threshold.
    pub(super) fn is_reached(self, count: usize, first: Instant, now: Instant) -> bool {
        count >= self.count && now.saturating_duration_since(first) <= self.period
    }

    /// Adds a read to `times`, and returns whether the latest reads reach the threshold.
    pub(super) fn record(self, times: &mut ReadTimes, now: Instant) -> bool {
        if times.len() == self.count {
            times.remove(0);
        }
        times.push(now);
        self.is_reached(times.len(), times[0], now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_reads_count_and_are_kept() {
        let threshold = Threshold { count: 3, period: Duration::from_secs(10) };
        let start = Instant::now();
        let mut times = ReadTimes::new();
        let reached = [0, 6, 12, 16, 18, 27]
            .map(|second| threshold.record(&mut times, start + Duration::from_secs(second)));
        assert_eq!(reached, [false, false, false, true, true, false]);
        assert_eq!(times.len(), 3);
    }
}
