//! Estimates which revisions upstream may have compacted, from samples of the mirror's frontier.
//!
//! Upstream compacts by time, whereas a quiet mirror could serve old revisions forever. The estimate is
//! conservative: a proxy that has just started considers no revision old.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weir_core::ResourceVersion;

/// kube-apiserver's compaction interval. A revision stays readable for at least this long after it is
/// superseded.
pub const COMPACTION_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Samples per compaction interval. At most two more are kept, one of them older than the interval.
const NOTES: u32 = 10;

/// Timestamped samples of a mirror's frontier.
#[derive(Debug)]
pub struct CompactionEstimate {
    remembered: Duration,
    notes: Mutex<VecDeque<(Instant, ResourceVersion)>>,
}

// === impl CompactionEstimate ===

impl CompactionEstimate {
    /// Creates an empty record for an upstream whose compaction interval is `remembered`.
    pub fn new(remembered: Duration) -> Self {
        Self { remembered, notes: Mutex::default() }
    }

    /// The interval between samples.
    pub fn sample_interval(&self) -> Duration {
        self.remembered / NOTES
    }

    /// Records the current frontier.
    pub fn sample(&self, frontier: ResourceVersion) {
        let mut notes = self.notes.lock();
        notes.push_back((Instant::now(), frontier));
        // The newest sample that is old enough supersedes all earlier ones.
        while notes.get(1).is_some_and(|note| self.counts(note)) {
            notes.pop_front();
        }
    }

    /// Whether `at` was superseded so long ago that upstream may have compacted it.
    pub fn may_be_compacted(&self, at: ResourceVersion) -> bool {
        self.notes.lock().iter().any(|note| self.counts(note) && at < note.1)
    }

    /// Discards all samples, after a restore.
    pub fn clear(&self) {
        self.notes.lock().clear();
    }

    fn counts(&self, (noted, _): &(Instant, ResourceVersion)) -> bool {
        noted.elapsed() >= self.remembered
    }
}

#[doc(hidden)]
pub use self::{COMPACTION_INTERVAL as UPSTREAM_REMEMBERS, CompactionEstimate as Past};

#[cfg(test)]
mod tests {
    use super::*;

    fn rv(revision: u64) -> ResourceVersion {
        ResourceVersion::new(revision)
    }

    #[tokio::test(start_paused = true)]
    async fn a_revision_is_old_one_compaction_interval_after_the_frontier_passed_it() {
        let past = CompactionEstimate::new(COMPACTION_INTERVAL);
        past.sample(rv(10));
        tokio::time::advance(COMPACTION_INTERVAL - Duration::from_secs(1)).await;
        past.sample(rv(20));
        assert!(!past.may_be_compacted(rv(1)), "not for long enough");
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(past.may_be_compacted(rv(9)));
        assert!(!past.may_be_compacted(rv(10)), "it was not superseded by then");
        assert!(!past.may_be_compacted(rv(19)), "it was superseded a second ago");
        tokio::time::advance(COMPACTION_INTERVAL).await;
        assert!(past.may_be_compacted(rv(19)) && !past.may_be_compacted(rv(20)));
        past.clear();
        assert!(!past.may_be_compacted(rv(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn samples_are_bounded() {
        let past = CompactionEstimate::new(COMPACTION_INTERVAL);
        for revision in 0..100 {
            past.sample(rv(revision));
            tokio::time::advance(past.sample_interval()).await;
        }
        assert!(past.notes.lock().len() <= NOTES as usize + 2);
        // The last sample is 30 s old, and the one that counts is nine samples before it.
        assert!(past.may_be_compacted(rv(89)) && !past.may_be_compacted(rv(90)));
    }
}
