//! Latencies per second. A histogram takes 190 KB, so only the newest seconds keep theirs.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::latency::{Latency, Percentiles};
use crate::report::TimelinePoint;

/// A response is recorded after its check, so not always in the order of arrival.
const OPEN_SECONDS: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Timeline {
    open: BTreeMap<u64, Latency>,
    closed: BTreeMap<u64, TimelinePoint>,
}

impl Timeline {
    pub(super) fn record(&mut self, second: u64, latency: Duration) {
        self.open.entry(second).or_default().record(latency);
        if self.open.len() > OPEN_SECONDS
            && let Some((second, latency)) = self.open.pop_first()
        {
            merge(&mut self.closed, point(second, &latency));
        }
    }

    pub(super) fn points(&self) -> Vec<TimelinePoint> {
        let mut points = self.closed.clone();
        for (second, latency) in &self.open {
            merge(&mut points, point(*second, latency));
        }
        points.into_values().collect()
    }
}

fn point(second: u64, latency: &Latency) -> TimelinePoint {
    let Percentiles { count, p50, p99, .. } = latency.percentiles();
    TimelinePoint { second, count, p50, p99 }
}

/// Adds a point. Percentiles cannot be merged exactly, so two points of one second keep the median of the one with more
/// samples, and the higher 99th percentile.
fn merge(points: &mut BTreeMap<u64, TimelinePoint>, new: TimelinePoint) {
    let old = points.entry(new.second).or_insert(TimelinePoint { count: 0, ..new });
    let p50 = if new.count > old.count { new.p50 } else { old.p50 };
    *old = TimelinePoint { second: new.second, count: old.count + new.count, p50, p99: old.p99.max(new.p99) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn past_seconds_keep_their_figures_but_no_histogram() {
        let mut timeline = Timeline::default();
        for second in 0..20 {
            timeline.record(second, Duration::from_millis(1));
        }
        timeline.record(2, Duration::from_millis(2));
        assert_eq!(timeline.open.len(), OPEN_SECONDS);
        let points = timeline.points();
        assert_eq!(
            (points.len(), points[2]),
            (20, TimelinePoint { second: 2, count: 2, p50: 1.0, p99: 2.0 })
        );
    }
}
