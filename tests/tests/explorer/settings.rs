//! The random settings of a run: the number of each component, and bounds small enough to be reached.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use weir_core::message::Credit;
use weir_core::{SlotSet, WindowBounds};
use weir_proxy::{HubBounds, NodeIndex};
use weir_shard_node::RingBounds;
use weir_tests::model::ModelInterest;

/// The maximum number of revisions in one log response.
pub(crate) const MAX_LOG: u64 = 4;
/// The number of keys that are written, and so the most events of one revision.
pub(crate) const KEYS: usize = 10;

/// The settings of one run.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) shards: usize,
    pub(crate) replicas: usize,
    /// Whether one node holds the last replica of every shard.
    has_full_node: bool,
    /// Whether the last node of each shard is a store of a local replica.
    has_local_replica: bool,
    /// Whether a restarted node gets a new index, as if it had a new address.
    is_renumbered: bool,
    pub(crate) feeds: usize,
    pub(crate) proxies: usize,
    pub(crate) credit: Credit,
    pub(crate) ring: RingBounds,
    /// Nodes subscribe to all feeds at once.
    pub(crate) follows_all_feeds: bool,
    pub(crate) window: WindowBounds,
    pub(crate) hub: HubBounds,
    pub(crate) steps: usize,
    /// The percentage of steps that inject a fault.
    pub(crate) fault_percent: usize,
    /// Whether upstream may be restored from a backup. A node then follows one feed at a time, because
    /// revisions of two histories are not comparable and feeds notice a restore at different times.
    pub(crate) is_restored: bool,
}

impl Settings {
    pub(crate) fn draw(rng: &mut StdRng, has_local_replica: bool) -> Self {
        let feeds = rng.random_range(1..=2);
        let is_restored = rng.random_bool(0.25);
        let shards = rng.random_range(1..=3);
        let replicas = rng.random_range(1..=3);
        Self {
            shards,
            replicas,
            has_full_node: replicas > 1 && rng.random_bool(0.2),
            has_local_replica,
            is_renumbered: rng.random_bool(0.5),
            feeds,
            proxies: rng.random_range(1..=2),
            credit: Credit(rng.random_range(1..=6)),
            ring: RingBounds {
                log_bytes: pick(rng, &[1, 4_000, 1 << 20, 1 << 20]),
                list_bytes: pick(rng, &[1, 1_000, 1 << 20]),
            },
            follows_all_feeds: !is_restored && rng.random_bool(0.4),
            window: window(rng),
            hub: HubBounds {
                max_events: rng.random_range(1..=6),
                max_bytes: pick(rng, &[200, 1_000, 1 << 20]),
            },
            steps: rng.random_range(100..300)
                * (1 + shards * (replicas + usize::from(has_local_replica)) / 2),
            fault_percent: pick(rng, &[1, 2, 5]),
            is_restored,
        }
    }

    /// The slots of each shard.
    pub(crate) fn slots(&self) -> Vec<SlotSet> {
        (0..self.shards).map(|shard| SlotSet::of_shard(shard, self.shards)).collect()
    }

    /// The slots of each node: the first replica of every shard, then the second, and so on. The stores of a
    /// local replica come last.
    pub(crate) fn node_slots(&self) -> Vec<SlotSet> {
        let alone = self.replicas - usize::from(self.has_full_node);
        let mut slots = self.slots().repeat(alone);
        slots.extend(self.has_full_node.then_some(SlotSet::ALL));
        if self.has_local_replica {
            slots.extend(self.slots());
        }
        slots
    }

    /// Whether a node is a store of the local replica.
    pub(crate) fn is_local(&self, ordinal: usize) -> bool {
        self.has_local_replica && ordinal + self.shards >= self.node_slots().len()
    }

    /// The proxies' index for one incarnation of a node.
    pub(crate) fn number(&self, ordinal: usize, incarnation: usize) -> NodeIndex {
        NodeIndex(if self.is_renumbered { incarnation } else { ordinal })
    }
}

pub(crate) fn pick<T: Copy>(rng: &mut StdRng, from: &[T]) -> T {
    from[rng.random_range(0..from.len())]
}

fn window(rng: &mut StdRng) -> WindowBounds {
    WindowBounds {
        max_age: Duration::from_secs(pick(rng, &[20, 100, 10_000, 10_000])),
        max_events: pick(rng, &[1, 4, 10, 1_000, 1_000, 1_000]),
        max_percent_of_live: pick(rng, &[10, 50, 100]),
        free_bytes: pick(rng, &[0, 2_000, 1 << 20, 1 << 20]),
        min_age: Duration::from_secs(pick(rng, &[0, 5])),
    }
}

/// The interests that clients choose from.
pub(crate) fn interests(rng: &mut StdRng) -> Vec<ModelInterest> {
    let half = 1_u128 << 63;
    let start = u128::from(rng.random::<u64>());
    let mut interests = vec![
        ModelInterest::everything(),
        ModelInterest::namespace("ns1"),
        ModelInterest::name("ns0", "pod1"),
        ModelInterest::app("red"),
        ModelInterest::namespace_without_app("ns0", "red"),
        ModelInterest::node("node1"),
        ModelInterest::node_and_app("node0", "blue"),
        ModelInterest::uids(0, half),
        ModelInterest::uids(half, half * 2),
        ModelInterest::uids(start / 2, start / 2 + half / 16),
        ModelInterest::namespaces(0, half),
    ];
    // A few at a time, so that clients share hubs.
    for _ in 0..interests.len() - 4 {
        let index = rng.random_range(0..interests.len());
        interests.swap_remove(index);
    }
    interests
}
