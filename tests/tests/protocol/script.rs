//! A fixture of nodes and one proxy in which a test spells out every write, read and message delivery.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use weir_core::message::{
    Credit, FeedMessage, FromNode, InterestEvent, ListChunk, ListId, LogRequest, ShardReadError, ToNode,
};
use weir_core::statement::{Gap, Statement};
use weir_core::{ResourceVersion, Slot, SlotSet, SourceId, WindowBounds};
use weir_proxy::{InterestId, LogRequestId, Merges, NodeIndex, Output};
use weir_shard_node::{MirrorShard, SessionId};
use weir_tests::model::{ModelInterest, Pod, Upstream};

const SESSION: SessionId = SessionId(0);
const SOURCE: SourceId = SourceId(7);

/// A log request in flight.
pub(crate) struct PendingLogRequest {
    pub(crate) ticket: LogRequestId,
    pub(crate) request: LogRequest,
}

/// Nodes and a proxy.
pub(crate) struct Script {
    pub(crate) upstream: Upstream,
    pub(crate) nodes: Vec<MirrorShard>,
    pub(crate) merges: Merges,
    pub(crate) to_nodes: Vec<VecDeque<ToNode>>,
    pub(crate) from_nodes: Vec<VecDeque<FromNode>>,
    pub(crate) log_requests: VecDeque<PendingLogRequest>,
    /// Revisions of the released events.
    pub(crate) released: Vec<u64>,
    pub(crate) too_old: Vec<InterestId>,
    lists: u64,
}

pub(crate) fn rv(number: u64) -> ResourceVersion {
    ResourceVersion::new(number)
}

/// Bounds under which nothing is dropped.
pub(crate) fn unbounded_window() -> WindowBounds {
    WindowBounds {
        max_age: Duration::MAX,
        max_events: usize::MAX,
        max_percent_of_live: 100,
        free_bytes: usize::MAX,
        min_age: Duration::ZERO,
    }
}

/// A pod whose uid lies in the slots.
pub(crate) fn pod_in(slots: SlotSet, name: &str) -> Pod {
    let pods = (0..).map(|number| Pod::new("ns", name, &format!("uid-{name}-{number}")));
    pods.into_iter().find(|pod| slots.contains(Slot::of(pod.hash()))).expect("uids reach every slot")
}

impl Script {
    /// Creates one node per shard over an empty upstream. Each has listed and has a session with the proxy.
    pub(crate) fn new(nodes: usize, credit: u32) -> Self {
        Self::with_bounds(nodes, credit, unbounded_window())
    }

    pub(crate) fn with_bounds(nodes: usize, credit: u32, bounds: WindowBounds) -> Self {
        let slots: Vec<_> = (0..nodes).map(|index| SlotSet::of_shard(index, nodes)).collect();
        let mut script = Self::unconnected(slots.clone(), &slots, credit, bounds);
        (0..nodes).for_each(|node| script.start_node(node));
        script
    }

    /// Creates shards with two replicas each, and an interest at 1 that follows the first replicas. The
    /// second replica of shard `n` is node `shards + n`.
    pub(crate) fn replicated(shards: usize, credit: u32) -> (Self, InterestId) {
        let slots: Vec<_> = (0..shards).map(|index| SlotSet::of_shard(index, shards)).collect();
        let mut script = Self::unconnected(slots.clone(), &slots.repeat(2), credit, unbounded_window());
        (0..shards).for_each(|node| script.start_node(node));
        let id = script.open(1);
        (0..shards).for_each(|node| script.exchange(node));
        (shards..2 * shards).for_each(|node| script.start_node(node));
        (script, id)
    }

    /// Creates nodes with the given slots, without sessions.
    pub(crate) fn unconnected(
        shards: Vec<SlotSet>,
        node_slots: &[SlotSet],
        credit: u32,
        bounds: WindowBounds,
    ) -> Self {
        let nodes = node_slots.len();
        Self {
            upstream: Upstream::new(rv(1)),
            nodes: node_slots.iter().map(|slots| MirrorShard::new(*slots, bounds)).collect(),
            merges: Merges::new(shards, Credit(credit)),
            to_nodes: (0..nodes).map(|_| VecDeque::new()).collect(),
            from_nodes: (0..nodes).map(|_| VecDeque::new()).collect(),
            log_requests: VecDeque::new(),
            released: Vec::new(),
            too_old: Vec::new(),
            lists: 0,
        }
    }

    /// Gives a node a list and connects it.
    pub(crate) fn start_node(&mut self, node: usize) {
        self.list(node);
        self.attach(node);
        self.deliver_all_from(node);
    }

    /// Writes a pod in this node's slots, and returns its revision.
    pub(crate) fn write(&mut self, node: usize, name: &str) -> u64 {
        let pod = pod_in(self.nodes[node].store().slots(), name);
        self.upstream.put(pod).get()
    }

    /// Writes `pod0`, `pod1` and so on in this node's slots.
    pub(crate) fn write_pods(&mut self, node: usize, numbers: Range<usize>) {
        for number in numbers {
            self.write(node, &format!("pod{number}"));
        }
    }

    /// Delivers an event of node 0 at 2, which the merge buffers until the other shards have reached it.
    pub(crate) fn buffer_one_event(&mut self) {
        self.write(0, "a");
        self.feed(0, 2);
        self.deliver_all_from(0);
        assert!(self.released.is_empty());
    }

    /// Feeds the node one statement from its frontier up to `to`.
    pub(crate) fn feed(&mut self, node: usize, to: u64) {
        let after = self.frontier(node);
        self.feed_from(node, after, to).expect("the statement starts at the node's frontier");
    }

    /// Feeds the node the statement for `(after, to]`.
    pub(crate) fn feed_from(&mut self, node: usize, after: u64, to: u64) -> Result<(), Gap> {
        let changes = self.upstream.changes(rv(after), rv(to)).to_vec();
        let statement =
            Statement::new(SOURCE, rv(after), rv(to), changes).expect("upstream's revisions increase");
        self.apply(node, &FeedMessage::Statement(statement))
    }

    /// Feeds the node a list at upstream's newest revision.
    pub(crate) fn list(&mut self, node: usize) {
        self.list_at(node, self.upstream.revision());
    }

    /// Feeds the node a list at `at`.
    pub(crate) fn list_at(&mut self, node: usize, at: ResourceVersion) {
        self.lists += 1;
        let objects = self.upstream.objects(at);
        let chunk = ListChunk { list: ListId(self.lists), at, seq: 0, is_last: true, objects };
        self.apply(node, &FeedMessage::List(chunk)).expect("a list has no gap");
    }

    /// Applies a feed message to the node.
    pub(crate) fn apply(&mut self, node: usize, message: &FeedMessage) -> Result<(), Gap> {
        let narrowed = message.narrowed(&self.nodes[node].store().slots());
        let outgoing = self.nodes[node].on_feed(narrowed, Duration::ZERO)?;
        self.from_nodes[node].extend(outgoing.into_iter().map(|(_, message)| message));
        Ok(())
    }

    /// Opens a session with the node.
    pub(crate) fn attach(&mut self, node: usize) {
        let outgoing = self.nodes[node].attach(SESSION);
        self.from_nodes[node].extend(outgoing.into_iter().map(|(_, message)| message));
        let slots = self.nodes[node].store().slots();
        let outputs = self.merges.on_session(NodeIndex(node), slots);
        self.dispatch(outputs);
    }

    /// Drops the session's messages in flight, opens another, and delivers the node's position.
    pub(crate) fn reconnect(&mut self, node: usize) {
        self.cut(node);
        self.attach(node);
        self.deliver_all_from(node);
    }

    /// Drops the session and its messages in flight, and tells the merges.
    pub(crate) fn disconnect(&mut self, node: usize) {
        self.cut(node);
        let outputs = self.merges.on_session_lost(NodeIndex(node));
        self.dispatch(outputs);
        self.merges.check(usize::MAX / 4);
    }

    /// Restarts the node with an empty store, without telling the merges.
    pub(crate) fn crash(&mut self, node: usize) {
        self.cut(node);
        self.nodes[node] = MirrorShard::new(self.nodes[node].store().slots(), unbounded_window());
    }

    /// Makes the merges leave this node, while its session stays open.
    pub(crate) fn avoid(&mut self, node: usize) {
        let outputs = self.merges.avoid(NodeIndex(node));
        self.dispatch(outputs);
        self.merges.check(usize::MAX / 4);
    }

    /// Opens the unfiltered interest from `after`.
    pub(crate) fn open(&mut self, after: u64) -> InterestId {
        let (id, outputs) = self.merges.open(ModelInterest::everything().interest, rv(after));
        self.dispatch(outputs);
        id
    }

    /// Delivers the proxy's next message to the node.
    pub(crate) fn deliver_to(&mut self, node: usize) {
        let message = self.to_nodes[node].pop_front().expect("the proxy has sent a message");
        let outgoing = self.nodes[node].on_session(SESSION, message);
        self.from_nodes[node].extend(outgoing.into_iter().map(|(_, message)| message));
    }

    /// Delivers the node's next message to the proxy.
    pub(crate) fn deliver_from(&mut self, node: usize) {
        let message = self.from_nodes[node].pop_front().expect("the node has sent a message");
        let outputs = self.merges.on_node(NodeIndex(node), message);
        self.dispatch(outputs);
        self.merges.check(usize::MAX / 4);
    }

    /// Delivers all of the node's messages to the proxy.
    pub(crate) fn deliver_all_from(&mut self, node: usize) {
        while !self.from_nodes[node].is_empty() {
            self.deliver_from(node);
        }
    }

    /// Delivers messages in both directions until the session is idle.
    pub(crate) fn exchange(&mut self, node: usize) {
        while !(self.to_nodes[node].is_empty() && self.from_nodes[node].is_empty()) {
            while !self.to_nodes[node].is_empty() {
                self.deliver_to(node);
            }
            self.deliver_all_from(node);
        }
    }

    /// Serves the oldest log request from its node.
    pub(crate) fn serve_log_request(&mut self) {
        let pending = self.log_requests.pop_front().expect("the proxy has sent a log request");
        let response = self.nodes[pending.ticket.node.0].store().log(&pending.request);
        self.respond(&pending, response);
    }

    /// Delivers a given response to a log request.
    pub(crate) fn respond(
        &mut self,
        pending: &PendingLogRequest,
        response: Result<Statement<InterestEvent>, ShardReadError>,
    ) {
        let outputs = self.merges.on_log(pending.ticket, response);
        self.dispatch(outputs);
        self.merges.check(usize::MAX / 4);
    }

    /// The node's frontier.
    pub(crate) fn frontier(&self, node: usize) -> u64 {
        self.nodes[node].window().map_or(0, |window| window.frontier.get())
    }

    /// The interest's frontier, which a bookmark could report.
    pub(crate) fn interest_frontier(&self, id: InterestId) -> u64 {
        self.merges.frontier_of(id).map_or(0, ResourceVersion::get)
    }

    fn cut(&mut self, node: usize) {
        self.nodes[node].detach(SESSION);
        self.to_nodes[node].clear();
        self.from_nodes[node].clear();
    }

    fn dispatch(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Send(node, message) => self.to_nodes[node.0].push_back(message),
                Output::AskLog(ticket, request) => {
                    self.log_requests.push_back(PendingLogRequest { ticket, request });
                }
                Output::Release(_, events) => self.released.extend(events.iter().map(|event| event.rv.get())),
                Output::Ended(id, _) => self.too_old.push(id),
                Output::Restored(_) | Output::Refused(_) => {}
            }
        }
    }
}
