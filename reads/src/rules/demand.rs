//! Decides when lists justify starting a mirror.
//!
//! Listing and then watching a resource costs upstream more than one list. So a single list is passed
//! through, and a second within a minute starts a mirror. Watches and continued lists always start one.
//!
//! A backup lists each namespace once and consistently, and a mirror would serve none of those lists. So such a list
//! counts only if its namespace is listed again, or if many clients make one.
//!
//! If the first list started a mirror, a daily `kubectl get` of every resource would mirror them all. The
//! threshold has no flag, since another value would save only a request or two.
//!
//! A poller is told from a backup by two times: the same namespace was listed within `MAX_ROUND_DURATION`,
//! and the previous list of any namespace within `MAX_LIST_INTERVAL`. For example, a script that lists the
//! pods of 100 namespaces in turn, one each second, starts the mirror when it returns to the first namespace.
//!
//! Events have a rule of their own, because their first list is costly and their mirror can be larger than all others.
//! A few runs of `kubectl describe` must not start it, nor one `kubectl get events --watch`. So it takes `EVENTS_READS`
//! lists or watches within a minute.

use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;
use weir_core::MirrorId;

use super::fleets::{Fleets, Reader};

/// The maximum time between two lists that start a mirror.
const MAX_LIST_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum time between two lists of one namespace by a poller. At client-go's default of 5 requests a second, that is
/// a round of 3,000 namespaces.
const MAX_ROUND_DURATION: Duration = Duration::from_secs(10 * 60);

/// The reads of Events within `MAX_LIST_INTERVAL` that start a mirror.
const EVENTS_READS: usize = 10;

/// The maximum tracked resources, at about 200 bytes each and 1.2 KiB at most: several times as many as a
/// cluster has. Beyond it, the least recently listed is evicted.
const MAX_RESOURCES: NonZeroUsize = NonZeroUsize::new(4_096).expect("not zero");

/// The maximum tracked namespaces of all resources: 65,536 × 70 bytes = 4.6 MB. The least recently listed is evicted.
const MAX_NAMESPACES: NonZeroUsize = NonZeroUsize::new(65_536).expect("not zero");

/// The recent lists of resources without a mirror.
#[derive(Debug)]
pub struct ListDemand {
    resources: Mutex<LruCache<MirrorId, Instant>>,
    /// The last consistent list of each namespace, by a hash of the mirror and the namespace; and of any namespace, by a
    /// hash of the mirror.
    namespaces: Mutex<LruCache<u64, Instant>>,
    /// The times of the latest reads of Events, oldest first.
    events: Mutex<LruCache<MirrorId, [Option<Instant>; EVENTS_READS]>>,
    /// Each group is the readers of one mirror.
    fleets: Fleets,
    hasher: RandomState,
}

impl Default for ListDemand {
    fn default() -> Self {
        Self {
            resources: Mutex::new(LruCache::sparse(MAX_RESOURCES)),
            namespaces: Mutex::new(LruCache::sparse(MAX_NAMESPACES)),
            events: Mutex::new(LruCache::sparse(MAX_RESOURCES)),
            fleets: Fleets::default(),
            hasher: RandomState::new(),
        }
    }
}

impl ListDemand {
    /// Records a list, and returns whether the resource was listed recently.
    pub fn record(&self, id: &MirrorId) -> bool {
        self.resources
            .lock()
            .put(id.clone(), Instant::now())
            .is_some_and(|at| at.elapsed() <= MAX_LIST_INTERVAL)
    }

    /// Records a list or watch of Events, and returns whether the demand for them is sustained.
    pub fn record_events_read(&self, id: &MirrorId) -> bool {
        let mut events = self.events.lock();
        let reads = events.get_or_insert_mut(id.clone(), Default::default);
        reads[0] = Some(Instant::now());
        reads.rotate_left(1);
        reads[0].is_some_and(|oldest| oldest.elapsed() <= MAX_LIST_INTERVAL)
    }

    /// Records a consistent list of one namespace, and returns whether it is that of a poller or of a fleet.
    pub fn record_namespace(&self, id: &MirrorId, namespace: &str, client: u64) -> bool {
        let now = Instant::now();
        let mut namespaces = self.namespaces.lock();
        let is_within = |list: Option<Instant>, limit| list.is_some_and(|at| now - at <= limit);
        let is_repeated =
            is_within(namespaces.put(self.hasher.hash_one((id, namespace)), now), MAX_ROUND_DURATION);
        let is_frequent = is_within(namespaces.put(self.hasher.hash_one(id), now), MAX_LIST_INTERVAL);
        drop(namespaces);
        let reader = Reader { group: self.hasher.hash_one(id), member: self.hasher.hash_one((id, client)) };
        (is_repeated && is_frequent) || self.fleets.record(reader, now)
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
            assert!(demand.resources.lock().len() <= MAX_RESOURCES.get());
        }
        assert!(demand.record(&resource(3 * MAX_RESOURCES.get() - 1)), "the last ones are known");
    }

    #[tokio::test(start_paused = true)]
    async fn a_backup_is_no_demand_but_a_poller_and_a_fleet_are() {
        let demand = ListDemand::default();
        let list = |number, namespace: u64, client| {
            demand.record_namespace(&resource(number), &namespace.to_string(), client)
        };
        assert!(!(0..10_000).any(|namespace| list(1, namespace, 0)));
        assert!(list(1, 0, 0), "a poller of all these namespaces");
        assert_eq!((1..100).find(|member| list(2, *member, *member)), Some(32));
    }

    #[tokio::test(start_paused = true)]
    async fn a_poller_with_a_long_round_is_demand_but_a_rare_one_is_not() {
        for (namespaces, pause_millis, expected) in [(400, 200, true), (1, 120_000, false)] {
            let demand = ListDemand::default();
            for namespace in 0..namespaces {
                assert!(!demand.record_namespace(&resource(1), &namespace.to_string(), 0));
                tokio::time::advance(Duration::from_millis(pause_millis)).await;
            }
            assert_eq!(demand.record_namespace(&resource(1), "0", 0), expected);
        }
    }
}
