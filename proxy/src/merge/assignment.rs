//! Replica assignment: chooses the node that each range follows, and fails over when a node disconnects,
//! hangs, rejects the range or changes history, and when a preferred node can take over.
//!
//! A range keeps its position and buffer across failovers. Late messages from its old node are ignored.
//! The queries here report on the assignment: unavailable shards, lagging nodes and awaited revisions.
//!
//! A node rejects a range whose position its log does not reach, and clients get 410 only if all replicas
//! reject it. A local replica is preferred whenever it does not lag. Gaining or losing a local replica does
//! not count as a failover in the metrics.

use std::collections::BTreeMap;

use weir_core::message::{OpenId, ToNode};
use weir_core::{History, ResourceVersion, SlotSet};

use super::nodes::Nodes;
use super::range::Range;
use super::{End, InterestId, Merges, NodeIndex, Output, ShardIndex};
use crate::replica_rule::lag::Frontiers;

impl Merges {
    /// Adds a session with a node that holds `slots`. It replaces any previous session, whose messages must
    /// no longer be passed in. The node can serve once it has sent a statement.
    pub fn on_session(&mut self, node: NodeIndex, slots: SlotSet) -> Vec<Output> {
        let outputs = self.on_session_lost(node);
        self.nodes.insert(node, slots);
        outputs
    }

    /// Handles a lost session. Each range that followed the node keeps its position and buffer, and fails
    /// over to another replica or waits for one.
    pub fn on_session_lost(&mut self, node: NodeIndex) -> Vec<Output> {
        let Some(lost) = self.nodes.remove(node) else { return Vec::new() };
        for (id, merge) in &mut self.merges {
            for range in merge.ranges.values_mut() {
                // The node may reconnect with more log than it had before.
                range.clear_refusal(node);
                if range.node() == Some(node) {
                    range.on_lost(lost.frontier);
                    self.unassigned.insert(*id);
                }
            }
        }
        self.assign_all(Vec::new())
    }

    /// Marks a node as lagging, and moves its ranges to other replicas where possible.
    pub fn avoid(&mut self, node: NodeIndex) -> Vec<Output> {
        let Some(state) = self.nodes.get_mut(node) else { return Vec::new() };
        state.is_lagging = true;
        self.fail_over(node)
    }

    /// Prefers a node to the other replicas for the rest of its session, whenever it does not lag. Open
    /// interests move to it with [`Merges::move_to_preferred`].
    pub fn prefer(&mut self, node: NodeIndex) {
        if let Some(state) = self.nodes.get_mut(node) {
            state.is_preferred = true;
        }
    }

    /// Moves ranges to a preferred node. A range that is still reading a log stays, since the preferred
    /// node's log may be shorter. Call it periodically: it costs nothing once all ranges have moved.
    pub fn move_to_preferred(&mut self) -> Vec<Output> {
        let mut outputs = Vec::new();
        let preferred = self.nodes.iter().filter(|(_, state)| state.is_preferred && !state.is_lagging);
        let slots = preferred.fold(SlotSet::EMPTY, |slots, (_, state)| slots.union(&state.slots));
        let others = self.nodes.iter().filter(|(_, state)| {
            !state.is_preferred
                && !state.registrations.is_empty()
                && !state.slots.intersection(&slots).is_empty()
        });
        let others: Vec<NodeIndex> = others.map(|(node, _)| node).collect();
        for node in others {
            outputs.extend(
                self.move_ranges(node, |nodes, range, best| range.is_live() && nodes.is_preferred(best)),
            );
        }
        outputs
    }

    /// The number of times that a shard failed over to another node.
    pub fn failovers(&self) -> u64 {
        self.nodes.failovers
    }

    /// The shards that are currently unavailable.
    pub fn unavailable_shards(&self) -> Vec<ShardIndex> {
        let shards = self.nodes.shards().map(|(shard, _)| shard);
        shards.filter(|shard| self.nodes.serving(*shard).next().is_none()).collect()
    }

    /// The frontiers of the chosen nodes, and of any other that a range follows, by their indexes.
    pub(crate) fn followed_frontiers(&mut self) -> BTreeMap<usize, Frontiers> {
        let shards: Vec<_> = self.nodes.shards().map(|(shard, _)| shard).collect();
        let mut followed = BTreeMap::new();
        for shard in shards {
            let chosen = self.nodes.choose(shard);
            let furthest =
                self.nodes.serving(shard).map(|(_, state)| state.frontier).max().unwrap_or_default();
            for (node, state) in self.nodes.serving(shard) {
                if chosen == Some(node) || !state.registrations.is_empty() {
                    followed.insert(node.0, Frontiers { own: state.frontier, furthest });
                }
            }
        }
        followed
    }

    /// Like [`Merges::awaited`], without visiting the interests. It may count events of one that has closed.
    pub(crate) fn wanted_revisions(&self) -> impl Iterator<Item = (NodeIndex, ResourceVersion)> {
        let behind = self.nodes.iter().filter(|(_, state)| state.frontier < state.awaited);
        behind.map(|(node, state)| (node, state.awaited))
    }

    /// The nodes that hold back buffered events, each with the revision that it must reach. Visits every interest.
    pub(crate) fn awaited(&self) -> BTreeMap<NodeIndex, ResourceVersion> {
        let mut awaited = BTreeMap::new();
        for merge in self.merges.values() {
            let Some(last) = merge.buffer.last_revision() else { continue };
            for node in merge.ranges.values().filter_map(Range::node) {
                if self.nodes.frontier_of(Some(node)) < last {
                    let at = awaited.entry(node).or_insert(last);
                    *at = last.max(*at);
                }
            }
        }
        awaited
    }

    /// Handles a node that has dropped its content and is now in `history`, after reaching `highest` in the
    /// previous one.
    pub(super) fn on_reset(
        &mut self,
        node: NodeIndex,
        history: History,
        highest: ResourceVersion,
    ) -> Vec<Output> {
        let mut outputs = self.reset_node(node, history);
        outputs.extend(self.on_history(history, highest));
        self.assign_all(outputs)
    }

    fn reset_node(&mut self, node: NodeIndex, history: History) -> Vec<Output> {
        let Some(state) = self.nodes.get_mut(node) else { return Vec::new() };
        state.history = history;
        state.awaited = ResourceVersion::ZERO;
        let frontier = std::mem::take(&mut state.frontier);
        // Close registrations that were in flight at the reset, since the node has accepted them by now.
        let registrations = std::mem::take(&mut state.registrations).into_keys();
        let closed = registrations.map(|open| Output::Send(node, ToNode::Close(open))).collect();
        for (id, merge) in &mut self.merges {
            for range in merge.ranges.values_mut().filter(|range| range.node() == Some(node)) {
                range.on_lost(frontier);
                self.unassigned.insert(*id);
            }
        }
        closed
    }

    /// A newer history ends all interests. The current one may raise the revision up to which watches cannot
    /// resume.
    fn on_history(&mut self, history: History, highest: ResourceVersion) -> Vec<Output> {
        if history < self.nodes.history {
            return Vec::new();
        }
        if history == self.nodes.history {
            let is_higher = highest > self.resume_floor;
            self.resume_floor = self.resume_floor.max(highest);
            return if is_higher { vec![Output::Refused(highest)] } else { Vec::new() };
        }
        self.nodes.history = history;
        let is_first = self.frontier.is_zero() && self.merges.is_empty();
        self.frontier = ResourceVersion::ZERO;
        let highest = std::mem::take(&mut self.highest).max(highest);
        let ids: Vec<InterestId> = self.merges.keys().copied().collect();
        let mut outputs: Vec<Output> = ids.into_iter().flat_map(|id| self.end(id, End::Restored)).collect();
        self.resume_floor = highest;
        if !is_first {
            outputs.push(Output::Restored(highest));
        }
        outputs
    }

    /// Handles a node that does not hold the slots that it announced.
    pub(super) fn on_not_mine(&mut self, node: NodeIndex, open: OpenId) -> Vec<Output> {
        if self.unregister(node, open).is_none() {
            return Vec::new();
        }
        if let Some(state) = self.nodes.get_mut(node) {
            // It serves nothing until its next session.
            state.slots = SlotSet::EMPTY;
        }
        self.fail_over(node)
    }

    /// Handles a node that relisted and so ended a registration. A range that another replica had advanced
    /// beyond this node may still be servable, so it registers again to find out.
    pub(super) fn on_too_old(&mut self, node: NodeIndex, open: OpenId) -> Vec<Output> {
        let frontier = self.nodes.frontier_of(Some(node));
        let Some((id, shard)) = self.unregister(node, open) else { return Vec::new() };
        let range = self.merges.get_mut(&id).and_then(|merge| merge.ranges.get_mut(&shard));
        if range.is_some_and(|range| range.on_ended(frontier)) {
            return self.release_ready(id, Vec::new());
        }
        self.on_refused(node, id, shard)
    }

    /// Handles a node whose log does not reach back to a range's position. Tries another replica, and ends
    /// the interest if all have refused.
    pub(super) fn on_refused(&mut self, node: NodeIndex, id: InterestId, shard: ShardIndex) -> Vec<Output> {
        let Some(merge) = self.merges.get_mut(&id) else { return Vec::new() };
        let Some(range) = merge.ranges.get_mut(&shard) else { return Vec::new() };
        let registration = range.registration();
        range.on_lost(self.nodes.frontier_of(Some(node)));
        range.refuse(node);
        self.unassigned.insert(id);
        let mut outputs = Vec::new();
        if let Some(open) = registration
            && self.unregister(node, open).is_some()
        {
            outputs.push(Output::Send(node, ToNode::Close(open)));
        }
        self.assign(id, outputs)
    }

    /// Moves the ranges that follow `node` to other replicas, unless it is still their best one.
    fn fail_over(&mut self, node: NodeIndex) -> Vec<Output> {
        self.move_ranges(node, |_, _, best| best != Some(node))
    }

    /// Reassigns the ranges that follow `node` if `should_move` accepts them with their best replica.
    fn move_ranges(
        &mut self,
        node: NodeIndex,
        should_move: impl Fn(&Nodes, &Range, Option<NodeIndex>) -> bool,
    ) -> Vec<Output> {
        let frontier = self.nodes.frontier_of(Some(node));
        let mut closed = Vec::new();
        for (id, merge) in &mut self.merges {
            for (shard, range) in merge.ranges.iter_mut().filter(|(_, range)| range.node() == Some(node)) {
                let best = self.nodes.best(*shard, |other| range.is_eligible(other));
                if should_move(&self.nodes, range, best) {
                    closed.extend(range.registration());
                    range.on_lost(frontier);
                    self.unassigned.insert(*id);
                }
            }
        }
        let mut outputs = Vec::new();
        for open in closed {
            self.unregister(node, open);
            outputs.push(Output::Send(node, ToNode::Close(open)));
        }
        self.assign_all(outputs)
    }

    /// Assigns nodes to all unassigned ranges.
    pub(super) fn assign_all(&mut self, outputs: Vec<Output>) -> Vec<Output> {
        let unassigned: Vec<InterestId> = self.unassigned.iter().copied().collect();
        unassigned.into_iter().fold(outputs, |outputs, id| self.assign(id, outputs))
    }

    /// Assigns nodes to an interest's ranges. Ends the interest if every replica has refused a range. A range
    /// whose shard has no node stays unassigned.
    pub(super) fn assign(&mut self, id: InterestId, mut outputs: Vec<Output>) -> Vec<Output> {
        let Some(merge) = self.merges.get_mut(&id) else { return outputs };
        let mut is_assigned = true;
        for (shard, range) in merge.ranges.iter_mut().filter(|(_, range)| range.node().is_none()) {
            let chosen = self.nodes.choose(*shard);
            let eligible = chosen.filter(|node| range.is_eligible(*node));
            match eligible.or_else(|| self.nodes.best(*shard, |node| range.is_eligible(node))) {
                Some(node) => range.follow(node),
                None if chosen.is_some() => {
                    outputs.extend(self.end(id, End::TooOld));
                    return outputs;
                }
                None => is_assigned = false,
            }
        }
        if is_assigned {
            self.unassigned.remove(&id);
        }
        self.release_ready(id, outputs)
    }
}
