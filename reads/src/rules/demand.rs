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
//! A poller is told from a backup by two times: the same namespace was listed within 10 minutes,
//! and the previous list of any namespace within a minute. For example, a script that lists the
//! pods of 100 namespaces in turn, one each second, starts the mirror when it returns to the first namespace.
//!
//! Events have a rule of their own, because their first list is costly and their mirror can be larger than all others.
//! It takes [`SUSTAINED_READS`], which count lists and watches alike, and then [their cost](super::LoadCost) decides.

use std::hash::{BuildHasher, Hash, RandomState};
use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;
use weir_core::fnv1a64;

use super::fleets::{Fleets, Reader};
use super::threshold::{ReadTimes, Threshold};
use crate::request::{ReadKind, ReadRequest};

/// The lists of a resource that start its mirror.
pub const REPEATED_LISTS: Threshold = Threshold { count: 2, period: Duration::from_secs(60) };

/// The lists of one namespace by a poller. At client-go's default of 5 requests a second, the period is a round of 3,000
/// namespaces.
const REPEATED_ROUNDS: Threshold = Threshold { count: 2, period: Duration::from_secs(10 * 60) };

/// The reads of Events from which weir considers a mirror.
pub const SUSTAINED_READS: Threshold = Threshold { count: 10, period: REPEATED_LISTS.period };

/// The maximum tracked resources, at about 100 bytes each and 350 at most: several times as many as a
/// cluster has. Beyond it, the least recently listed is evicted.
const MAX_RESOURCES: NonZeroUsize = NonZeroUsize::new(4_096).expect("not zero");

/// The maximum tracked namespaces of all resources: 65,536 × 95 bytes = 6.2 MB. The least recently listed is evicted.
const MAX_NAMESPACES: NonZeroUsize = NonZeroUsize::new(65_536).expect("not zero");

/// The way in which a read counts towards starting its mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// The read starts the mirror by itself.
    Immediate,
    /// The read is one of [`REPEATED_LISTS`].
    List,
    /// The read is a consistent list of the namespace with this hash. It counts only for a poller or a fleet.
    NamespaceList(u64),
    /// The read is one of [`SUSTAINED_READS`]. See [`Demand::of_events`].
    Sustained,
}

impl Demand {
    /// `None` if the read never starts a mirror. A shard selector always starts one, because upstream may ignore it.
    pub fn of(request: &ReadRequest) -> Option<Self> {
        match request.kind() {
            _ if request.has_shard_selector() => Some(Self::Immediate),
            ReadKind::Get => None,
            ReadKind::List | ReadKind::Watch if request.valid_options().is_none() => None,
            ReadKind::List => Some(Self::of_list(request)),
            ReadKind::Watch => Some(Self::Immediate),
        }
    }

    /// Like [`Self::of`], for a list or watch of Events. A later page is no further read.
    ///
    /// Nor do the reads of kubectl and OpenShift's oc count. `kubectl describe pods` sends the same lists as a job runner, but
    /// has ended before a mirror could pay.
    pub fn of_events(request: &ReadRequest, user_agent: &[u8]) -> Option<Self> {
        let is_later_page = request.query.get("continue").is_some_and(|token| !token.is_empty());
        let is_person = user_agent.starts_with(b"kubectl") || user_agent.starts_with(b"oc/");
        (!is_later_page && !is_person).then_some(Self::Sustained)
    }

    /// Like [`Self::of`], for a valid list without a shard selector.
    pub fn of_list(request: &ReadRequest) -> Self {
        let namespace = &request.info.namespace;
        if request.query.has("continue") {
            Self::Immediate
        } else if !namespace.is_empty() && request.query.get("resourceVersion").is_none_or(str::is_empty) {
            Self::NamespaceList(fnv1a64(namespace.as_bytes()))
        } else {
            Self::List
        }
    }
}

/// The recent reads of resources without a mirror. The keys are hashes.
#[derive(Debug)]
pub struct RecentDemand {
    lists: LruCache<u64, ReadTimes>,
    /// The consistent lists of each namespace of a mirror, and those of all its namespaces.
    namespace_lists: LruCache<u64, ReadTimes>,
    sustained_reads: LruCache<u64, ReadTimes>,
    /// Each group is the readers of one mirror.
    fleets: Fleets,
    hasher: RandomState,
}

impl Default for RecentDemand {
    fn default() -> Self {
        Self {
            lists: LruCache::sparse(MAX_RESOURCES),
            namespace_lists: LruCache::sparse(MAX_NAMESPACES),
            sustained_reads: LruCache::sparse(MAX_RESOURCES),
            fleets: Fleets::default(),
            hasher: RandomState::new(),
        }
    }
}

impl RecentDemand {
    /// Records a client's read, and returns whether it starts the mirror.
    pub fn record(&mut self, mirror: impl Hash, demand: Demand, client: u64, now: Instant) -> bool {
        let mirror = self.hasher.hash_one(mirror);
        let record = |threshold: Threshold, reads: &mut LruCache<u64, ReadTimes>, key| {
            threshold.record(reads.get_or_insert_mut(key, ReadTimes::new), now)
        };
        match demand {
            Demand::Immediate => true,
            Demand::List => record(REPEATED_LISTS, &mut self.lists, mirror),
            Demand::Sustained => record(SUSTAINED_READS, &mut self.sustained_reads, mirror),
            Demand::NamespaceList(namespace) => {
                let namespace = self.hasher.hash_one((mirror, namespace));
                let is_repeated = record(REPEATED_ROUNDS, &mut self.namespace_lists, namespace);
                let is_frequent = record(REPEATED_LISTS, &mut self.namespace_lists, mirror);
                let reader = Reader { group: mirror, member: self.hasher.hash_one((mirror, client)) };
                (is_repeated && is_frequent) || self.fleets.record(reader, now)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_list_within_a_minute_counts_as_demand() {
        let mut demand = RecentDemand::default();
        let start = Instant::now();
        let mut list =
            |mirror, second| demand.record(mirror, Demand::List, 0, start + Duration::from_secs(second));
        assert!(!list("pods", 0) && !list("nodes", 0));
        assert!(list("pods", 60));
        assert!(!list("pods", 121), "the previous list has expired");
    }

    #[test]
    fn tracked_resources_are_bounded() {
        let mut demand = RecentDemand::default();
        let now = Instant::now();
        for mirror in 0..3 * MAX_RESOURCES.get() {
            demand.record(mirror, Demand::List, 0, now);
            assert!(demand.lists.len() <= MAX_RESOURCES.get());
        }
        assert!(demand.record(3 * MAX_RESOURCES.get() - 1, Demand::List, 0, now), "the last ones are known");
    }

    #[test]
    fn a_backup_is_no_demand_but_a_poller_and_a_fleet_are() {
        let mut demand = RecentDemand::default();
        let now = Instant::now();
        let mut list =
            |mirror, namespace, client| demand.record(mirror, Demand::NamespaceList(namespace), client, now);
        assert!(!(0..10_000).any(|namespace| list("pods", namespace, 0)));
        assert!(list("pods", 0, 0), "a poller of all these namespaces");
        assert_eq!((1..100).find(|member| list("services", *member, *member)), Some(32));
    }

    #[test]
    fn a_poller_with_a_long_round_is_demand_but_a_rare_one_is_not() {
        for (namespaces, pause_millis, expected) in [(400, 200, true), (1, 120_000, false)] {
            let mut demand = RecentDemand::default();
            let mut now = Instant::now();
            for namespace in 0..namespaces {
                assert!(!demand.record("pods", Demand::NamespaceList(namespace), 0, now));
                now += Duration::from_millis(pause_millis);
            }
            assert_eq!(demand.record("pods", Demand::NamespaceList(0), 0, now), expected);
        }
    }
}
