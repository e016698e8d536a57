//! Classifies a mirror as busy or quiet by how often its frontier has advanced recently.

use parking_lot::Mutex;
use tokio::time::Instant;
use weir_reads::rules::BUSY_ADVANCES;

/// Whether a mirror's frontier advances without probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Activity {
    /// Its frontier has moved at least five times within the last second.
    Busy,
    /// Its frontier has moved less often.
    Quiet,
}

/// The times of a frontier's latest advances, oldest first.
#[derive(Debug, Default)]
pub(crate) struct ActivityTracker(Mutex<[Option<Instant>; BUSY_ADVANCES.count]>);

impl Activity {
    /// The metric label value.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Busy => "busy",
            Self::Quiet => "quiet",
        }
    }
}

impl ActivityTracker {
    /// Records an advance of the frontier.
    pub(crate) fn record(&self) {
        let mut advances = self.0.lock();
        advances[0] = Some(Instant::now());
        advances.rotate_left(1);
    }

    /// The time of the last advance.
    pub(crate) fn last(&self) -> Option<Instant> {
        self.0.lock()[BUSY_ADVANCES.count - 1]
    }

    /// The current classification.
    pub(crate) fn activity(&self) -> Activity {
        match self.0.lock()[0] {
            Some(oldest) if oldest.elapsed() < BUSY_ADVANCES.period => Activity::Busy,
            Some(_) | None => Activity::Quiet,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_mirror_is_busy_while_its_frontier_moves_five_times_a_second() {
        let tracker = ActivityTracker::default();
        for _ in 0..BUSY_ADVANCES.count - 1 {
            tracker.record();
        }
        assert_eq!(tracker.activity(), Activity::Quiet, "too few");
        tracker.record();
        assert_eq!(tracker.activity(), Activity::Busy);
        tokio::time::advance(BUSY_ADVANCES.period / 2).await;
        tracker.record();
        assert_eq!(tracker.activity(), Activity::Busy);
        tokio::time::advance(BUSY_ADVANCES.period / 2).await;
        assert_eq!(tracker.activity(), Activity::Quiet, "only one of the last five was within the second");
    }
}
