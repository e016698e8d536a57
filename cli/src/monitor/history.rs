//! The request counters of the last half hour, for the page's charts.

use std::collections::VecDeque;
use std::time::Duration;

use serde::Serialize;

/// The time between two samples.
pub(super) const INTERVAL: Duration = Duration::from_secs(5);
/// 30 minutes, in 18 KB.
const MAX_SAMPLES: usize = 361;

/// The counters at one time. They begin at the start of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Sample {
    pub(super) uptime_seconds: f64,
    pub(super) reads: u64,
    pub(super) hits: u64,
    /// The hits whose initial events came from the apiserver.
    pub(super) listed_upstream: u64,
    pub(super) passed: u64,
    /// weir's own requests to the apiserver.
    pub(super) own: u64,
}

/// The latest samples, oldest first.
#[derive(Debug)]
pub(super) struct History(VecDeque<Sample>);

impl History {
    /// A history that has only the start of the process.
    pub(super) fn new() -> Self {
        Self([Sample::default()].into())
    }

    pub(super) fn push(&mut self, sample: Sample) {
        if self.0.len() == MAX_SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// The samples up to `current`, at least two. A very recent one is left out, because a rate over a short
    /// time would be a spike.
    pub(super) fn until(&self, current: Sample) -> Vec<Sample> {
        let latest = current.uptime_seconds - INTERVAL.as_secs_f64() / 2.0;
        let count = self.0.partition_point(|sample| sample.uptime_seconds < latest).max(1);
        self.0.iter().copied().take(count).chain([current]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(uptime_seconds: f64) -> Sample {
        Sample { uptime_seconds, ..Sample::default() }
    }

    #[test]
    fn the_current_sample_follows_those_that_are_old_enough() {
        let mut history = History::new();
        assert_eq!(history.until(at(1.0)), [at(0.0), at(1.0)]);
        history.push(at(5.0));
        assert_eq!(history.until(at(6.0)), [at(0.0), at(6.0)]);
        assert_eq!(history.until(at(8.0)), [at(0.0), at(5.0), at(8.0)]);
    }

    #[test]
    fn half_an_hour_is_kept() {
        let mut history = History::new();
        for step in 1..=1_000 {
            history.push(at(f64::from(step * 5)));
        }
        let samples = history.until(at(5_004.0));
        assert_eq!((samples[0], samples.len()), (at(3_200.0), MAX_SAMPLES + 1));
    }
}
