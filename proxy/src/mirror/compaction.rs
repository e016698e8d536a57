//! Estimates which revisions upstream may have compacted, from samples of the mirror's frontier.
//!
//! Upstream compacts by time, whereas a quiet mirror could serve old revisions forever. The estimate is
//! conservative: a proxy that has just started considers no revision old.
//!
//! The frontier itself can be compacted only if no bookmarks move it. [`KnownCompaction`] has what upstream says about that.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use weir_core::ResourceVersion;
use weir_reads::rules::RECENT_EVENT;

/// kube-apiserver's compaction interval. A revision stays readable for at least this long after it is
/// superseded.
pub const COMPACTION_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Samples per compaction interval. At most two more are kept, one of them older than the interval.
const SAMPLES_PER_INTERVAL: u32 = 10;

/// Timestamped samples of a mirror's frontier.
#[derive(Debug)]
pub struct CompactionEstimate {
    interval: Duration,
    samples: Mutex<VecDeque<Sample>>,
}

#[derive(Debug)]
struct Sample {
    taken_at: Instant,
    frontier: ResourceVersion,
}

/// Upstream's last responses about the revisions at which a quiet mirror serves its lists.
#[derive(Debug)]
pub(crate) struct KnownCompaction {
    probed: Mutex<Probed>,
    /// One permit: concurrent reads share the probe of the first.
    turn: Semaphore,
}

#[derive(Clone, Copy, Debug, Default)]
struct Probed {
    compacted: ResourceVersion,
    /// A revision that upstream still had, and the time of that probe.
    kept: Option<(ResourceVersion, Instant)>,
}

impl Default for KnownCompaction {
    fn default() -> Self {
        Self { probed: Mutex::default(), turn: Semaphore::new(1) }
    }
}

impl KnownCompaction {
    /// Whether upstream has compacted `revision`. The reads of a mirror share one `probe` for as long as they would trust
    /// the revision of an event. If it fails, nothing counts as compacted for that time.
    pub(crate) async fn is_compacted(
        &self,
        revision: ResourceVersion,
        probe: impl Future<Output = Option<bool>>,
    ) -> bool {
        let _turn = self.turn.acquire().await;
        let mut probed = *self.probed.lock();
        let is_kept = probed.kept.is_some_and(|(kept, at)| kept <= revision && at.elapsed() < RECENT_EVENT);
        if revision > probed.compacted && !is_kept {
            match probe.await {
                Some(true) => probed.compacted = revision,
                Some(false) => probed.kept = Some((revision, Instant::now())),
                None => probed.kept = Some((ResourceVersion::ZERO, Instant::now())),
            }
            *self.probed.lock() = probed;
        }
        revision <= probed.compacted
    }
}

impl CompactionEstimate {
    /// Creates an empty record for upstream's compaction `interval`.
    pub(crate) fn new(interval: Duration) -> Self {
        Self { interval, samples: Mutex::default() }
    }

    /// The interval between samples.
    pub(crate) fn sample_interval(&self) -> Duration {
        self.interval / SAMPLES_PER_INTERVAL
    }

    /// Records the current frontier.
    pub(crate) fn sample(&self, frontier: ResourceVersion) {
        let mut samples = self.samples.lock();
        samples.push_back(Sample { taken_at: Instant::now(), frontier });
        // The newest sample that is old enough supersedes all earlier ones.
        while samples.get(1).is_some_and(|sample| self.is_old(sample)) {
            samples.pop_front();
        }
    }

    /// Whether `at` was superseded so long ago that upstream may have compacted it.
    pub fn may_be_compacted(&self, at: ResourceVersion) -> bool {
        self.samples.lock().iter().any(|sample| self.is_old(sample) && at < sample.frontier)
    }

    /// Discards all samples, after a restore.
    pub(crate) fn clear(&self) {
        self.samples.lock().clear();
    }

    fn is_old(&self, sample: &Sample) -> bool {
        sample.taken_at.elapsed() >= self.interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rv(revision: u64) -> ResourceVersion {
        ResourceVersion::new(revision)
    }

    #[tokio::test(start_paused = true)]
    async fn a_revision_is_old_one_compaction_interval_after_the_frontier_passed_it() {
        let estimate = CompactionEstimate::new(COMPACTION_INTERVAL);
        estimate.sample(rv(10));
        tokio::time::advance(COMPACTION_INTERVAL - Duration::from_secs(1)).await;
        estimate.sample(rv(20));
        assert!(!estimate.may_be_compacted(rv(1)), "not for long enough");
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(estimate.may_be_compacted(rv(9)));
        assert!(!estimate.may_be_compacted(rv(10)), "it was not superseded by then");
        assert!(!estimate.may_be_compacted(rv(19)), "it was superseded a second ago");
        tokio::time::advance(COMPACTION_INTERVAL).await;
        assert!(estimate.may_be_compacted(rv(19)) && !estimate.may_be_compacted(rv(20)));
        estimate.clear();
        assert!(!estimate.may_be_compacted(rv(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn samples_are_bounded() {
        let estimate = CompactionEstimate::new(COMPACTION_INTERVAL);
        for revision in 0..100 {
            estimate.sample(rv(revision));
            tokio::time::advance(estimate.sample_interval()).await;
        }
        assert!(estimate.samples.lock().len() <= SAMPLES_PER_INTERVAL as usize + 2);
        // The last sample is 30 s old, and the one that counts is nine samples before it.
        assert!(estimate.may_be_compacted(rv(89)) && !estimate.may_be_compacted(rv(90)));
    }
}
