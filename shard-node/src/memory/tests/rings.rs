//! Tests of the rings of feeds at the memory limit.

use weir_core::History;

use super::*;
use crate::feed::freshness::probe_channel;
use crate::feed::handle::FeedHandle;
use crate::feed::metrics::FeedCounters;
use crate::feed::ring::RingBounds;
use crate::feed::ring::{ResumePosition, SubscriberId};

/// The padding of each statement's object.
const EVENT_BYTES: usize = 100_000;

/// A mirror in use, with one young change in its window and ten statements in its ring.
struct FedMirror {
    cell: Arc<ShardCell>,
    feed: Arc<FeedHandle>,
    ring: CountedRing,
}

impl MemoryHolder for FedMirror {
    fn cells(&self) -> Vec<Arc<ShardCell>> {
        vec![self.cell.clone()]
    }

    fn other_bytes(&self) -> usize {
        0
    }

    fn drop_cached_responses(&self) -> usize {
        0
    }

    fn end_idle(&self, _: usize) -> usize {
        0
    }

    fn footprints(&self) -> Vec<Footprint> {
        let mut footprint = Footprint::new(MirrorId::json("", "v1", "pods"));
        footprint.add_shard(&self.cell);
        footprint.set_ring(self.ring.clone());
        vec![footprint]
    }

    fn abandon(&self, _: &MirrorId) {
        panic!("a ring must not cost a mirror its place");
    }
}

impl FedMirror {
    /// The statements are 9 to 0 s old, and the subscriber has read the oldest `read` of them.
    fn new(counted: fn(&Arc<FeedHandle>) -> CountedRing, read: u64) -> Arc<Self> {
        let feed =
            Arc::new(FeedHandle::new(probe_channel(None).0, FeedCounters::default(), RingBounds::default()));
        let pod = Pod { padding: EVENT_BYTES, ..Pod::new("ns", "pod", "uid") };
        for at in 2..=11 {
            feed.update_ring(|ring| {
                ring.pass_time(Duration::from_secs(at));
                ring.push(Statement::new(SourceId(1), rv(at - 1), rv(at), vec![pod.put(at)]).unwrap());
            });
        }
        feed.subscribe(SubscriberId(0), ResumePosition::at(History::FIRST, rv(1 + read)));
        Arc::new(Self { cell: cell(&[0]), ring: counted(&feed), feed })
    }

    /// Enforces a limit with room for the store and so many statements. Returns the statements left in the ring,
    /// and the changes left in the window.
    fn enforce(self: &Arc<Self>, statements: usize) -> (usize, usize) {
        let limit = statements * EVENT_BYTES + EVENT_BYTES / 2;
        let pressure = MemoryPressure::default();
        MemoryLimiter::new(
            without_ceiling(limit),
            self.clone(),
            Instant::now(),
            pressure.clone(),
            MemoryMetrics::default(),
        )
        .check();
        assert!(!pressure.refuses(RequestClass::Lists));
        (self.ring.bytes() / EVENT_BYTES, events(&self.cell))
    }
}

#[test]
fn read_statements_go_first_and_only_as_many_as_needed() {
    let mirror = FedMirror::new(CountedRing::private, 10);
    assert_eq!([10, 7, 0].map(|room| mirror.enforce(room)), [(10, 1), (7, 1), (0, 1)]);
}

#[test]
fn the_last_statements_stay_for_local_replicas_and_cost_no_window() {
    let mirror = FedMirror::new(CountedRing::shared, 10);
    assert_eq!([5, 4, 0].map(|room| mirror.enforce(room)), [(5, 1), (4, 1), (2, 1)]);
}

#[test]
fn a_stalled_subscriber_loses_its_statements_and_the_window_stays() {
    let mirror = FedMirror::new(CountedRing::shared, 2);
    assert_eq!([8, 7, 0].map(|room| mirror.enforce(room)), [(8, 1), (7, 1), (5, 1)]);
    mirror.feed.update_ring(|ring| ring.pass_time(Duration::from_secs(16)));
    assert_eq!(mirror.enforce(0), (0, 1));
}
