//! Decides when lists justify starting a mirror.
//!
//! Listing and then watching a resource costs upstream more than one list. So a single list is passed
//! through, and a second within a minute starts a mirror. Watches and continued lists always start one.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weir_core::MirrorId;

/// The maximum time between two lists that start a mirror.
const APART: Duration = Duration::from_secs(60);

/// The maximum tracked resources, at about 200 bytes each: several times as many as a cluster has. If it is
/// still reached after expiry, all entries are evicted.
const MAX_KINDS: usize = 4_096;

/// The time of each resource's last list without a mirror.
#[derive(Debug, Default)]
pub(super) struct Demand(Mutex<HashMap<MirrorId, Instant>>);

// === impl Demand ===

impl Demand {
    /// Records a list, and returns whether the resource was listed recently.
    pub(super) fn list(&self, id: &MirrorId) -> bool {
        let now = Instant::now();
        let mut last = self.0.lock();
        let is_known = last.contains_key(id);
        if !is_known && last.len() >= MAX_KINDS {
            last.retain(|_, at| now.duration_since(*at) <= APART);
            if last.len() >= MAX_KINDS {
                last.clear();
            }
        }
        let before = last.insert(id.clone(), now);
        before.is_some_and(|before| now.duration_since(before) <= APART)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(number: usize) -> MirrorId {
        MirrorId::json("", "v1", &format!("kind{number}"))
    }

    #[tokio::test(start_paused = true)]
    async fn a_second_list_within_a_minute_counts_as_demand() {
        let demand = Demand::default();
        assert!(!demand.list(&kind(1)) && !demand.list(&kind(2)));
        tokio::time::advance(APART).await;
        assert!(demand.list(&kind(1)));
        tokio::time::advance(APART + Duration::from_secs(1)).await;
        assert!(!demand.list(&kind(1)), "the previous list has expired");
    }

    #[tokio::test(start_paused = true)]
    async fn tracked_resources_are_bounded() {
        let demand = Demand::default();
        for number in 0..3 * MAX_KINDS {
            demand.list(&kind(number));
            assert!(demand.0.lock().len() <= MAX_KINDS);
        }
        assert!(demand.list(&kind(3 * MAX_KINDS - 1)), "the last ones are known");
    }
}
