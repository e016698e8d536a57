//! Merges the shards of a mirror into one revision-ordered event stream per interest.
//!
//! An interest has one range per shard that it covers. An event is released once every range has reached its
//! revision, so watches see revisions in order and can resume after any of them. A range follows one
//! replica of its shard, and fails over from its own position if that node is lost, lacks the log or hangs. A shard
//! without events holds nothing back: every statement of the feed advances the frontier of all shards.
//!
//! [`Merges`] is synchronous: it takes node messages and returns messages, log requests and released events.
//! A node's frontier is stored once for all its registrations, so advancing it costs nothing for interests
//! without events. An interest with events is filed under the node and revision that hold back its first one, and
//! is not visited until that node gets there.

mod assignment;
pub(crate) mod buffer;
mod interest;
mod invariants;
mod nodes;
mod range;
#[cfg(test)]
mod tests;
mod types;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_core::interest::Interest;
use weir_core::message::{
    Credit, Delivery, FromNode, InterestEvent, LogRequest, Open, OpenId, ShardReadError, ToNode,
};
use weir_core::statement::Statement;
use weir_core::{History, ResourceVersion, SlotSet};

use buffer::EventBuffer;
use interest::{Blocker, Merge, Origin};
use nodes::Nodes;
use range::Range;

pub(crate) use types::{CREDIT, End};
pub use types::{InterestId, LogRequestId, NodeIndex, Output, ShardIndex};

/// All open interests of one mirror.
#[derive(Debug)]
pub struct Merges {
    nodes: Nodes,
    merges: BTreeMap<InterestId, Merge>,
    /// Interests whose first buffered event waits for a node's frontier.
    blocked: BTreeSet<(Blocker, InterestId)>,
    /// Interests with a range that has no node assigned.
    unassigned: BTreeSet<InterestId>,
    frontier: ResourceVersion,
    /// The highest revision that any node has reported in the current history. A single-shard interest can
    /// reach it.
    highest: ResourceVersion,
    /// The highest reported revision of the previous history, up to which watches may not resume.
    resume_floor: ResourceVersion,
    credit: Credit,
    next_open: u64,
    next_interest: u64,
    /// How often an interest was examined for events to release.
    #[cfg(test)]
    visits: u64,
}

impl Merges {
    /// Creates the merges for `shards`, which must partition the slot space. Nodes are added with their
    /// sessions. `credit` is the flow-control window per registration; see [`CREDIT`].
    pub fn new(shards: Vec<SlotSet>, credit: Credit) -> Self {
        Self {
            nodes: Nodes::new(shards),
            merges: BTreeMap::new(),
            blocked: BTreeSet::new(),
            unassigned: BTreeSet::new(),
            frontier: ResourceVersion::ZERO,
            highest: ResourceVersion::ZERO,
            resume_floor: ResourceVersion::ZERO,
            credit,
            next_open: 0,
            next_interest: 0,
            #[cfg(test)]
            visits: 0,
        }
    }

    /// Whether no interest is open.
    pub fn is_empty(&self) -> bool {
        self.merges.is_empty()
    }

    /// The revision that all shards have reached, at which a new interest starts. It is zero until every
    /// shard has a loaded node, and decreases only on a restore.
    pub fn frontier(&self) -> ResourceVersion {
        self.frontier
    }

    /// The current history.
    pub fn history(&self) -> History {
        self.nodes.history
    }

    /// Opens an interest for the events after `after`.
    pub fn open(&mut self, interest: Arc<Interest>, after: ResourceVersion) -> (InterestId, Vec<Output>) {
        let id = InterestId(self.next_interest);
        self.next_interest += 1;
        let wanted = interest.slots();
        let ranges = self.nodes.shards().map(|(shard, slots)| (shard, slots.intersection(&wanted)));
        let ranges = ranges.filter(|(_, slots)| !slots.is_empty());
        let ranges = ranges.map(|(shard, slots)| (shard, Range::new(slots, after))).collect();
        self.merges.insert(
            id,
            Merge { interest, ranges, buffer: EventBuffer::default(), released: after, blocker: None },
        );
        self.unassigned.insert(id);
        (id, self.assign(id, Vec::new()))
    }

    /// Closes an interest.
    pub fn close(&mut self, id: InterestId) -> Vec<Output> {
        self.unassigned.remove(&id);
        let Some(merge) = self.merges.remove(&id) else { return Vec::new() };
        if let Some(blocker) = merge.blocker {
            self.blocked.remove(&(blocker, id));
        }
        let mut outputs = Vec::new();
        for (shard, range) in merge.ranges {
            let Some((node, state)) = range.node().and_then(|node| Some((node, self.nodes.get_mut(node)?)))
            else {
                continue;
            };
            state.failed_logs.remove(&(id, shard));
            if let Some(open) = range.registration() {
                state.registrations.remove(&open);
                outputs.push(Output::Send(node, ToNode::Close(open)));
            }
        }
        outputs
    }

    /// The revision up to which all of the interest's events have been released. It is a valid bookmark for a
    /// watch that afterwards reads the hub to its end.
    pub fn frontier_of(&self, id: InterestId) -> Option<ResourceVersion> {
        let merge = self.merges.get(&id)?;
        Some(merge.frontier(&self.nodes))
    }

    /// Handles a message from a node.
    pub fn on_node(&mut self, node: NodeIndex, message: FromNode) -> Vec<Output> {
        match message {
            FromNode::Statement(statement) => self.on_statement(node, &statement),
            FromNode::Live { id, at } => {
                let Some((interest, range)) = self.registered(node, id) else { return Vec::new() };
                range.on_live(at);
                self.release_ready(interest, Vec::new())
            }
            FromNode::Left { id, at } => {
                let Some((interest, range)) = self.registered(node, id) else { return Vec::new() };
                range.on_left(at);
                self.unregister(node, id);
                self.release_ready(interest, Vec::new())
            }
            // Merges register no name sets.
            FromNode::Named { .. } => Vec::new(),
            FromNode::NotMine(open) => self.on_not_mine(node, open),
            FromNode::TooOld(open) => self.on_too_old(node, open),
            FromNode::Restored { highest, history } => self.on_reset(node, history, highest),
            FromNode::History(history) => self.on_reset(node, history, ResourceVersion::ZERO),
        }
    }

    /// Handles the response to [`Output::AskLog`].
    pub fn on_log(
        &mut self,
        request_id: LogRequestId,
        response: Result<Statement<InterestEvent>, ShardReadError>,
    ) -> Vec<Output> {
        let LogRequestId { node, interest: id, shard } = request_id;
        let Some(range) = self.merges.get_mut(&id).and_then(|merge| merge.ranges.get_mut(&shard)) else {
            return Vec::new();
        };
        let error = match response {
            Ok(statement) => {
                let logged = range.on_log(node, statement);
                let pending = range.finish_backfill();
                let open = range.registration();
                self.buffer(id, shard, None, logged);
                self.buffer(id, shard, open, pending);
                return self.release_ready(id, Vec::new());
            }
            Err(error) => error,
        };
        if !range.complete_log(node) {
            return Vec::new();
        }
        match error {
            ShardReadError::TooOld { floor } if !range.is_behind(floor) => self.release_ready(id, Vec::new()),
            ShardReadError::TooOld { .. } => self.on_refused(node, id, shard),
            // The node has lost its content since the registration started and is about to report that, or
            // the response predates its current session. An immediate retry would spin.
            ShardReadError::NotReached { .. } | ShardReadError::Empty | ShardReadError::NotMine => {
                if let Some(state) = self.nodes.get_mut(node) {
                    state.failed_logs.insert((id, shard));
                }
                Vec::new()
            }
        }
    }

    /// Retries the log requests that failed because a node was disconnected or had no content.
    pub fn retry_logs(&mut self) -> Vec<Output> {
        let nodes: Vec<NodeIndex> = self.nodes.iter().map(|(node, _)| node).collect();
        let mut outputs = Vec::new();
        for node in nodes {
            let state = self.nodes.get_mut(node);
            let failed_logs = state.map_or_default(|state| std::mem::take(&mut state.failed_logs));
            outputs =
                failed_logs.into_iter().fold(outputs, |outputs, (id, _)| self.send_requests(id, outputs));
        }
        outputs
    }

    fn on_statement(&mut self, node: NodeIndex, statement: &Statement<Delivery>) -> Vec<Output> {
        let Some(state) = self.nodes.get_mut(node) else { return Vec::new() };
        let failed_logs = std::mem::take(&mut state.failed_logs);
        let mut touched: BTreeSet<InterestId> = failed_logs.into_iter().map(|(id, _)| id).collect();
        for delivery in statement.events() {
            for (open, kind) in &delivery.tags {
                let Some(event) = delivery.for_tag(*kind) else { continue };
                let Some((_, shard)) = self.range_of(node, *open) else { continue };
                let Some((id, range)) = self.registered(node, *open) else { continue };
                let new = range.on_event(*open, event);
                self.buffer(id, shard, Some(*open), new);
                touched.insert(id);
            }
        }
        let mut outputs = Vec::new();
        if self.advance_node(node, statement.to()) {
            outputs = self.assign_all(outputs);
        }
        let first = (Blocker { node, revision: ResourceVersion::ZERO }, InterestId(0));
        let last = (Blocker { node, revision: statement.to() }, InterestId(u64::MAX));
        touched.extend(self.blocked.range(first..=last).map(|(_, id)| *id));
        touched.into_iter().fold(outputs, |outputs, id| self.release_ready(id, outputs))
    }

    /// Advances a node's frontier to `to`. Returns whether the node has just become able to serve.
    fn advance_node(&mut self, node: NodeIndex, to: ResourceVersion) -> bool {
        let merged_frontier = self.frontier;
        let history = self.nodes.history;
        let Some(state) = self.nodes.get_mut(node) else { return false };
        let is_new = state.frontier.is_zero() && !to.is_zero();
        state.frontier = state.frontier.max(to);
        let has_caught_up = state.is_lagging && state.frontier >= merged_frontier;
        state.is_lagging &= !has_caught_up;
        if state.history == history {
            self.highest = self.highest.max(to);
        }
        self.frontier = self.frontier.max(self.nodes.frontier().unwrap_or_default());
        is_new
    }

    /// The interest and shard of a current registration.
    fn range_of(&self, node: NodeIndex, open: OpenId) -> Option<(InterestId, ShardIndex)> {
        self.nodes.get(node)?.registrations.get(&open).copied()
    }

    /// The interest and range of a current registration. `None` for a superseded ID, whose messages are
    /// ignored.
    fn registered(&mut self, node: NodeIndex, open: OpenId) -> Option<(InterestId, &mut Range)> {
        let (id, shard) = self.range_of(node, open)?;
        let range = self.merges.get_mut(&id)?.ranges.get_mut(&shard)?;
        (range.registration() == Some(open)).then_some((id, range))
    }

    /// Removes a registration that has ended.
    fn unregister(&mut self, node: NodeIndex, open: OpenId) -> Option<(InterestId, ShardIndex)> {
        self.nodes.get_mut(node)?.registrations.remove(&open)
    }

    fn buffer(
        &mut self,
        id: InterestId,
        shard: ShardIndex,
        sent_by: Option<OpenId>,
        events: impl IntoIterator<Item = InterestEvent>,
    ) {
        let Some(merge) = self.merges.get_mut(&id) else { return };
        let before = merge.buffer.len();
        events.into_iter().for_each(|event| merge.buffer.insert(event, Origin { shard, sent_by }));
        if let Some(range) = merge.ranges.get_mut(&shard) {
            range.on_buffered(merge.buffer.len() - before);
        }
    }

    /// Releases the events that all ranges have passed, then sends any pending requests.
    fn release_ready(&mut self, id: InterestId, mut outputs: Vec<Output>) -> Vec<Output> {
        let Some(merge) = self.merges.get_mut(&id) else { return outputs };
        #[cfg(test)]
        {
            self.visits += 1;
        }
        let frontier = merge.frontier(&self.nodes);
        if merge.buffer.first_revision().is_some_and(|first| first <= frontier) {
            outputs.push(Output::Release(id, merge.release(frontier)));
        }
        if let Some(blocker) = merge.blocker {
            self.blocked.remove(&(blocker, id));
        }
        merge.blocker = merge.find_blocker(&self.nodes);
        self.blocked.extend(merge.blocker.map(|blocker| (blocker, id)));
        if let Some(last) = merge.buffer.last_revision() {
            merge.ranges.values().filter_map(Range::node).for_each(|node| self.nodes.wait_for(node, last));
        }
        self.send_requests(id, outputs)
    }

    /// Returns credit, requests missing logs and registers unregistered ranges.
    fn send_requests(&mut self, id: InterestId, mut outputs: Vec<Output>) -> Vec<Output> {
        let history = self.nodes.history;
        let Some(merge) = self.merges.get_mut(&id) else { return outputs };
        for (shard, range) in &mut merge.ranges {
            let Some(node) = range.node() else { continue };
            if let Some((open, credit)) = range.take_credit(self.credit) {
                outputs.push(Output::Send(node, ToNode::Credit(open, credit)));
            }
            if let Some((after, to)) = range.next_log(self.credit) {
                let interest = merge.interest.clone();
                let slots = range.slots();
                let request_id = LogRequestId { node, interest: id, shard: *shard };
                outputs.push(Output::AskLog(request_id, LogRequest { history, interest, slots, after, to }));
            }
            if range.wants_registration(self.credit) {
                // IDs are never reused, even for the same range.
                let open = OpenId(self.next_open);
                self.next_open += 1;
                range.on_registering(open);
                if let Some(state) = self.nodes.get_mut(node) {
                    state.registrations.insert(open, (id, *shard));
                }
                let interest = merge.interest.clone();
                let slots = range.slots();
                let open = Open { id: open, interest, slots, credit: self.credit };
                outputs.push(Output::Send(node, ToNode::Open(open)));
            }
        }
        outputs
    }

    fn end(&mut self, id: InterestId, end: End) -> Vec<Output> {
        let mut outputs = self.close(id);
        outputs.push(Output::Ended(id, end));
        outputs
    }
}
