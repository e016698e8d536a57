//! The merges' view of the nodes: their shards and frontiers, and the chosen replica of each shard.
//!
//! Only live sessions count, not the membership view of other processes. Any replica is valid for revisions
//! that it has reached; the furthest is chosen because it delivers new events soonest, unless another is
//! preferred.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use weir_core::message::OpenId;
use weir_core::{History, ResourceVersion, SlotSet};

use super::{InterestId, NodeIndex, ShardIndex};

/// The state of a node with a live session.
#[derive(Debug)]
pub(super) struct NodeState {
    pub(super) slots: SlotSet,
    /// The history that the node reported.
    pub(super) history: History,
    /// The node's frontier: the end of its last statement in this session.
    pub(super) frontier: ResourceVersion,
    /// The highest revision for which a buffered event has waited.
    pub(super) awaited: ResourceVersion,
    /// Which range each live registration belongs to.
    pub(super) registrations: HashMap<OpenId, (InterestId, ShardIndex)>,
    /// Ranges whose log request failed. They are retried on the node's next statement.
    pub(super) failed_logs: BTreeSet<(InterestId, ShardIndex)>,
    /// Whether the node lags. Until it catches up, it is chosen only as a last resort.
    pub(super) is_lagging: bool,
    /// Whether the node is chosen before all others while it does not lag.
    pub(super) is_preferred: bool,
}

/// The shards and the nodes that serve them.
#[derive(Debug)]
pub(super) struct Nodes {
    shards: Vec<SlotSet>,
    chosen: Vec<Option<NodeIndex>>,
    connected: BTreeMap<NodeIndex, NodeState>,
    /// The current history: the highest that any node reported.
    pub(super) history: History,
    /// The number of shard failovers, without the moves caused by gaining or losing a preferred node.
    pub(super) failovers: u64,
}

impl Nodes {
    pub(super) fn new(shards: Vec<SlotSet>) -> Self {
        let chosen = vec![None; shards.len()];
        Self { shards, chosen, connected: BTreeMap::new(), history: History::FIRST, failovers: 0 }
    }

    /// The shards with their slots.
    pub(super) fn shards(&self) -> impl Iterator<Item = (ShardIndex, SlotSet)> {
        self.shards.iter().enumerate().map(|(index, slots)| (ShardIndex(index), *slots))
    }

    pub(super) fn get(&self, node: NodeIndex) -> Option<&NodeState> {
        self.connected.get(&node)
    }

    pub(super) fn get_mut(&mut self, node: NodeIndex) -> Option<&mut NodeState> {
        self.connected.get_mut(&node)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeIndex, &NodeState)> {
        self.connected.iter().map(|(index, node)| (*index, node))
    }

    /// Adds a node with a new session.
    pub(super) fn insert(&mut self, node: NodeIndex, slots: SlotSet) {
        self.connected.insert(node, NodeState::new(slots));
    }

    /// Removes a node whose session was lost, and returns its state.
    pub(super) fn remove(&mut self, node: NodeIndex) -> Option<NodeState> {
        if self.is_preferred(Some(node)) {
            self.chosen.iter_mut().filter(|chosen| **chosen == Some(node)).for_each(|chosen| *chosen = None);
        }
        self.connected.remove(&node)
    }

    /// A node's frontier. Zero if it has no session.
    pub(super) fn frontier_of(&self, node: Option<NodeIndex>) -> ResourceVersion {
        node.and_then(|node| self.connected.get(&node)).map_or(ResourceVersion::ZERO, |node| node.frontier)
    }

    /// Records that a buffered event needs a node to reach `revision`.
    pub(super) fn wait_for(&mut self, node: NodeIndex, revision: ResourceVersion) {
        if let Some(state) = self.connected.get_mut(&node) {
            state.awaited = state.awaited.max(revision);
        }
    }

    /// Whether a node has a session and is preferred.
    pub(super) fn is_preferred(&self, node: Option<NodeIndex>) -> bool {
        node.and_then(|node| self.connected.get(&node)).is_some_and(|node| node.is_preferred)
    }

    /// The minimum over all shards of their furthest replica's frontier. `None` if a shard has no replica.
    pub(super) fn frontier(&self) -> Option<ResourceVersion> {
        let furthest = |(shard, _)| self.serving(shard).map(|(_, node)| node.frontier).max();
        self.shards().map(furthest).min().flatten()
    }

    /// The nodes that can serve a shard now.
    pub(super) fn serving(&self, shard: ShardIndex) -> impl Iterator<Item = (NodeIndex, &NodeState)> {
        let slots = self.shards[shard.0];
        self.iter().filter(move |(_, node)| {
            node.history == self.history && !node.frontier.is_zero() && node.slots.covers(&slots)
        })
    }

    /// Chooses a shard's node. Keeps the current choice while it serves and does not lag, unless a preferred
    /// node can replace it.
    pub(super) fn choose(&mut self, shard: ShardIndex) -> Option<NodeIndex> {
        let current = self.chosen[shard.0];
        let best = self.best(shard, |_| true);
        let kept = current.filter(|node| {
            let mut serving = self.serving(shard);
            !self.is_preferred(best) && serving.any(|(index, state)| index == *node && !state.is_lagging)
        });
        let best = kept.or(best);
        if best.is_some() && best != current {
            self.failovers += u64::from(current.is_some() && !self.is_preferred(best));
            self.chosen[shard.0] = best;
        }
        best
    }

    /// The best replica of a shard among those for which `is_eligible` is true.
    pub(super) fn best(
        &self,
        shard: ShardIndex,
        is_eligible: impl Fn(NodeIndex) -> bool,
    ) -> Option<NodeIndex> {
        let serving = self.serving(shard).filter(|(index, _)| is_eligible(*index));
        serving
            .max_by_key(|(index, node)| (!node.is_lagging, node.is_preferred, node.frontier, *index))
            .map(|(index, _)| index)
    }
}

impl NodeState {
    fn new(slots: SlotSet) -> Self {
        Self {
            slots,
            history: History::FIRST,
            frontier: ResourceVersion::ZERO,
            awaited: ResourceVersion::ZERO,
            registrations: HashMap::new(),
            failed_logs: BTreeSet::new(),
            is_lagging: false,
            is_preferred: false,
        }
    }
}
