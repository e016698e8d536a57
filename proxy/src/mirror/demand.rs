//! Decides when lists justify starting a mirror.
//!
//! Listing and then watching a resource costs upstream more than one list. So a single list is passed
//! through, and a second within a minute starts a mirror. Watches and continued lists always start one.

use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;
use weir_core::MirrorId;

/// The maximum time between two lists that start a mirror.
const MAX_LIST_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum tracked resources, at about 200 bytes each and 1.2 KiB at most: several times as many as a
/// cluster has. Beyond it, the least recently listed is evicted.
const MAX_RESOURCES: NonZeroUsize = NonZeroUsize::new(4_096).expect("not zero");

/// The time of each resource's last list without a mirror.
#[derive(Debug)]
pub(super) struct ListDemand(Mutex<LruCache<MirrorId, Instant>>);

impl Default for ListDemand {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(MAX_RESOURCES)))
    }
}

impl ListDemand {
    /// Records a list, and returns whether the resource was listed recently.
    pub(super) fn record(&self, id: &MirrorId) -> bool {
        let previous = self.0.lock().put(id.clone(), Instant::now());
        previous.is_some_and(|previous| previous.elapsed() <= MAX_LIST_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resource(number: usize) -> MirrorId {
        MirrorId::json("", "v1", &format!("resource{number}"))
    }

    #[tokio::test(start_paused = true)]
    async fn a_second_list_within_a_minute_counts_as_demand() {
        let demand = ListDemand::default();
        assert!(!demand.record(&resource(1)) && !demand.record(&resource(2)));
        tokio::time::advance(MAX_LIST_INTERVAL).await;
        assert!(demand.record(&resource(1)));
        tokio::time::advance(MAX_LIST_INTERVAL + Duration::from_secs(1)).await;
        assert!(!demand.record(&resource(1)), "the previous list has expired");
    }

    #[tokio::test(start_paused = true)]
    async fn tracked_resources_are_bounded() {
        let demand = ListDemand::default();
        for number in 0..3 * MAX_RESOURCES.get() {
            demand.record(&resource(number));
            assert!(demand.0.lock().len() <= MAX_RESOURCES.get());
        }
        assert!(demand.record(&resource(3 * MAX_RESOURCES.get() - 1)), "the last ones are known");
    }
}
