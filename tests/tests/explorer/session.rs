//! The session between one proxy and one node: an ordered queue in each direction. A broken session delivers
//! nothing, and the proxy may not notice for a while.

use std::collections::VecDeque;

use weir_core::message::{FromNode, ToNode};
use weir_core::{History, ResourceVersion};
use weir_proxy::NodeIndex;
use weir_shard_node::SessionId;

use crate::shard::Shard;

/// One session.
#[derive(Debug)]
pub(crate) struct Session {
    /// The proxy's index of the node.
    pub(crate) node: NodeIndex,
    /// The incarnation of the node that it connects to.
    incarnation: usize,
    pub(crate) state: SessionState,
    pub(crate) to_node: VecDeque<ToNode>,
    pub(crate) from_node: VecDeque<FromNode>,
    /// Whether the node refuses registrations and log requests with `NotMine`.
    pub(crate) refuses: bool,
    /// Whether the proxy has received such a refusal.
    pub(crate) is_refused: bool,
    history: History,
    frontier: ResourceVersion,
    /// The node's floor when the session was cut; the highest one if it has restarted since.
    last_floor: Option<ResourceVersion>,
}

/// The state of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionState {
    /// Connected.
    Up,
    /// Broken, but the proxy has not noticed.
    Broken,
    /// The proxy knows that it is disconnected.
    Down,
}

impl Session {
    /// A session that is not connected yet.
    pub(crate) fn down(shard: &Shard) -> Self {
        Self {
            node: shard.number,
            incarnation: shard.incarnation,
            state: SessionState::Down,
            to_node: VecDeque::new(),
            from_node: VecDeque::new(),
            refuses: false,
            is_refused: false,
            history: History::FIRST,
            frontier: ResourceVersion::ZERO,
            last_floor: None,
        }
    }

    /// Connects to the node's current incarnation.
    pub(crate) fn up(session_id: SessionId, shard: &mut Shard) -> Self {
        shard.node.detach(session_id);
        let mut session = Self { state: SessionState::Up, ..Self::down(shard) };
        session.from_node.extend(shard.node.attach(session_id).into_iter().map(|(_, message)| message));
        session
    }

    /// Breaks the session and drops all messages in flight.
    pub(crate) fn cut(&mut self, session_id: SessionId, shard: &mut Shard) {
        // Log requests use another connection, so they may have been served since the session broke, even by
        // a later incarnation.
        let floor = shard.node.window().map(|window| window.floor);
        if self.incarnation == shard.incarnation {
            self.last_floor = floor;
        } else if self.node == shard.number {
            self.last_floor = self.last_floor.max(floor);
        }
        if self.state == SessionState::Up {
            shard.node.detach(session_id);
            self.state = SessionState::Broken;
        }
        self.to_node.clear();
        self.from_node.clear();
    }

    /// Delivers the next message to the node. Returns false if there is none.
    pub(crate) fn deliver_to_node(&mut self, session_id: SessionId, shard: &mut Shard) -> bool {
        match self.to_node.pop_front() {
            None => return false,
            Some(ToNode::Open(open)) if self.refuses => self.from_node.push_back(FromNode::NotMine(open.id)),
            Some(message) => {
                let outgoing = shard.node.on_session(session_id, message);
                self.from_node.extend(outgoing.into_iter().map(|(_, message)| message));
            }
        }
        true
    }

    /// Records a message that the proxy has received.
    pub(crate) fn on_message(&mut self, message: &FromNode) {
        match message {
            FromNode::Statement(statement) => self.frontier = self.frontier.max(statement.to()),
            FromNode::Restored { history, .. } | FromNode::History(history) => {
                self.history = *history;
                self.frontier = ResourceVersion::ZERO;
            }
            FromNode::NotMine(_) => self.is_refused = true,
            FromNode::Live { .. } | FromNode::Named { .. } | FromNode::Left { .. } | FromNode::TooOld(_) => {}
        }
    }

    /// The node's frontier, as far as the proxy knows.
    pub(crate) fn frontier(&self) -> ResourceVersion {
        self.frontier
    }

    /// Whether the proxy can follow this node.
    pub(crate) fn serves(&self, history: History) -> bool {
        self.state != SessionState::Down && self.history == history && !self.frontier.is_zero()
    }

    /// Whether the node may have refused `position`: its floor is above it or its store is empty, now or in
    /// the session's incarnation.
    pub(crate) fn is_past(&self, position: ResourceVersion, shard: &Shard) -> bool {
        let is_past = |floor: Option<ResourceVersion>| floor.is_none_or(|floor| floor > position);
        let is_of_history = shard.node.store().history() == self.history;
        let floor = shard.node.window().filter(|_| is_of_history).map(|window| window.floor);
        shard.number == self.node && is_past(floor)
            || shard.incarnation != self.incarnation && is_past(self.last_floor)
    }

    /// A one-line summary for failure messages.
    pub(crate) fn describe(&self, shard: &Shard) -> String {
        let Self { node, incarnation, state, frontier, last_floor, is_refused, history, .. } = self;
        format!(
            "{node:?} incarnation {incarnation} {state:?} at {frontier} of {history}, denied {is_refused}, floor {last_floor:?} when cut; now incarnation {} of {} with {:?}",
            shard.incarnation,
            shard.node.store().history(),
            shard.node.window()
        )
    }
}
