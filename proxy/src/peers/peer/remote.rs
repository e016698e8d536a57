//! A mirror's replica on one remote node. Buffers the session's messages for the mirror's fan-out.

pub(crate) mod rpc;

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use weir_core::message::{self, FromNode, ToNode};
use weir_core::mirror::{MirrorFacts, MirrorSpec};
use weir_core::window::Window;
use weir_core::{History, MirrorId, ResourceVersion, SlotSet, SourceId};
use weir_proto::session::{self, Attached, MirrorNumber, Names, Open, Registration, UnmirroredReason};

use super::Peer;
use crate::peers::names::{NameSets, Translated};

/// A node's message or a change of its session, delivered in order.
#[derive(Clone, Debug)]
pub(crate) enum SessionEvent {
    /// A session started with a node that holds these slots.
    Up(SlotSet),
    /// A message from the node.
    Node(FromNode),
    /// The session was lost.
    Down,
}

/// The slots and revisions that a node can serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// The node's slots.
    pub(crate) slots: SlotSet,
    /// The node's history.
    pub history: History,
    /// The last reported floor and frontier.
    pub window: Window,
}

/// A mirror's replica on one remote node.
#[derive(Debug)]
pub struct RemoteMirror {
    id: MirrorId,
    pub(crate) peer: Weak<Peer>,
    wake: Arc<Notify>,
    state: Mutex<State>,
    spec: watch::Sender<Option<Arc<MirrorSpec>>>,
    facts: watch::Sender<Option<Arc<MirrorFacts>>>,
    refused: watch::Sender<Option<UnmirroredReason>>,
}

#[derive(Debug)]
struct State {
    inbox: VecDeque<SessionEvent>,
    /// The node's number for the mirror in this session, once attached.
    number: Option<MirrorNumber>,
    slots: SlotSet,
    history: History,
    floor: ResourceVersion,
    frontier: ResourceVersion,
    source: SourceId,
    awaited: Awaited,
    /// The single-object registrations.
    names: NameSets,
}

/// The revisions that callers are waiting for the node to reach.
#[derive(Clone, Copy, Debug, Default)]
struct Awaited {
    /// The revision last sent to the node. The next is sent once it is reached.
    sent: ResourceVersion,
    /// The highest awaited revision.
    highest: ResourceVersion,
}

impl RemoteMirror {
    pub(super) fn new(id: MirrorId, peer: Weak<Peer>, wake: Arc<Notify>) -> Self {
        Self {
            id,
            peer,
            wake,
            state: Mutex::new(State {
                inbox: VecDeque::new(),
                number: None,
                slots: SlotSet::EMPTY,
                history: History::FIRST,
                floor: ResourceVersion::ZERO,
                frontier: ResourceVersion::ZERO,
                source: SourceId(0),
                awaited: Awaited::default(),
                names: NameSets::default(),
            }),
            spec: watch::Sender::new(None),
            facts: watch::Sender::new(None),
            refused: watch::Sender::new(None),
        }
    }

    /// The mirror's ID.
    pub(crate) fn id(&self) -> &MirrorId {
        &self.id
    }

    /// Subscribes to the spec that the node reports.
    pub(crate) fn spec(&self) -> watch::Receiver<Option<Arc<MirrorSpec>>> {
        self.spec.subscribe()
    }

    /// Subscribes to the details that responses copy from upstream.
    pub(crate) fn facts(&self) -> watch::Receiver<Option<Arc<MirrorFacts>>> {
        self.facts.subscribe()
    }

    /// Subscribes to the node's reason for rejecting the mirror, if any.
    pub(crate) fn refused(&self) -> watch::Receiver<Option<UnmirroredReason>> {
        self.refused.subscribe()
    }

    pub(crate) fn status(&self) -> Option<ReplicaStatus> {
        let state = self.state.lock();
        let State { number, slots, history, floor, frontier, .. } = &*state;
        let window = Window { floor: *floor, frontier: *frontier };
        (number.is_some() && !frontier.is_zero()).then_some(ReplicaStatus {
            slots: *slots,
            history: *history,
            window,
        })
    }

    pub(crate) fn source(&self) -> SourceId {
        self.state.lock().source
    }

    pub(crate) fn take(&self) -> Vec<SessionEvent> {
        std::mem::take(&mut self.state.lock().inbox).into()
    }

    pub(crate) fn send(&self, message: ToNode) {
        let Some(peer) = self.peer.upgrade() else { return };
        peer.send_with(|| {
            let mut state = self.state.lock();
            if state.number.is_none() {
                return Vec::new();
            }
            let translated = state.names.on_merge_message(message);
            let has_events = !translated.to_merges.is_empty();
            let to_node = self.dispatch(&mut state, translated);
            drop(state);
            if has_events {
                self.wake();
            }
            to_node
        });
    }

    /// Queues the messages for the fan-out, and returns those for the node as session messages.
    fn dispatch(&self, state: &mut State, translated: Translated) -> Vec<session::ToNode> {
        let Translated { to_node, to_merges } = translated;
        state.inbox.extend(to_merges.into_iter().map(SessionEvent::Node));
        let Some(number) = state.number else { return Vec::new() };
        to_node.into_iter().filter_map(|message| self.encode(number, message)).collect()
    }

    fn encode(&self, number: MirrorNumber, message: ToNode) -> Option<session::ToNode> {
        let registration = |id| Registration { mirror: number, id };
        Some(match message {
            ToNode::Open(open) => session::ToNode::Open(self.encode_open(number, &open)?),
            ToNode::OpenNames(open, names) => {
                session::ToNode::Open(Open { names: Some(names), ..self.encode_open(number, &open)? })
            }
            ToNode::Names(change) => session::ToNode::Names(Names::of(number, change)),
            ToNode::Close(id) => session::ToNode::Close(registration(id)),
            ToNode::Credit(id, credit) => session::ToNode::Credit(registration(id), credit),
        })
    }

    fn encode_open(&self, number: MirrorNumber, open: &message::Open) -> Option<Open> {
        let spec = self.spec.borrow().clone()?;
        match Open::of(number, open, spec.schema.table()) {
            Ok(open) => Some(open),
            Err(error) => {
                // Should not happen: the interest was built with this field table.
                tracing::error!(%error, resource = %self.id, "cannot encode an interest for a shard node");
                None
            }
        }
    }

    /// Handles the node attaching the mirror.
    pub(super) fn on_attached(&self, slots: SlotSet, attached: Attached) {
        let Attached { mirror, spec, facts, history } = attached;
        let is_namespaced = spec.is_namespaced;
        self.spec.send_replace(Some(Arc::new(spec)));
        if let Some(facts) = facts {
            self.set_facts(facts);
        }
        self.refused.send_replace(None);
        let mut state = self.state.lock();
        state.number = Some(mirror);
        state.names.reset(is_namespaced);
        state.slots = slots;
        state.history = history;
        state.reset();
        state.inbox.push_back(SessionEvent::Up(slots));
        state.inbox.push_back(SessionEvent::Node(FromNode::History(history)));
        drop(state);
        self.wake.notify_one();
    }

    /// Handles the loss of the session.
    pub(super) fn on_session_lost(&self) {
        let mut state = self.state.lock();
        if state.number.take().is_none() {
            return;
        }
        // Keep queued messages: they are still valid, and the fan-out handles them first.
        state.inbox.push_back(SessionEvent::Down);
        drop(state);
        self.wake.notify_one();
    }

    /// Handles the node rejecting or dropping the mirror.
    pub(super) fn on_unmirrored(&self, reason: UnmirroredReason) {
        self.refused.send_replace(Some(reason));
        self.on_session_lost();
    }

    pub(crate) fn was_refused(&self) -> bool {
        self.refused.borrow().is_some()
    }

    pub(super) fn set_facts(&self, facts: MirrorFacts) {
        self.facts.send_replace(Some(Arc::new(facts)));
    }

    /// Handles one part of a flush and returns the replies for the node. The caller wakes the fan-out after
    /// the last part.
    pub(super) fn on_message(&self, part: session::FlushEntry) -> Vec<session::ToNode> {
        let mut state = self.state.lock();
        let message = match part {
            session::FlushEntry::Floor(floor) => {
                state.floor = state.floor.max(floor);
                return Vec::new();
            }
            session::FlushEntry::Node(message) => message,
        };
        match &message {
            FromNode::Statement(statement) => {
                state.frontier = state.frontier.max(statement.to());
                state.source = statement.source();
            }
            FromNode::Restored { history, .. } | FromNode::History(history) => {
                state.history = *history;
                state.reset();
            }
            FromNode::Live { .. } | FromNode::Named { .. } => {}
            FromNode::NotMine(_) | FromNode::Left { .. } | FromNode::TooOld(_) => {}
        }
        let translated = state.names.on_node_message(message);
        let mut to_node = self.dispatch(&mut state, translated);
        to_node.extend(state.next_reach());
        to_node
    }

    /// Tells the node that a caller is waiting for it to reach `at`.
    pub(crate) fn reach(&self, at: ResourceVersion) {
        let is_higher = |state: &State| at > state.frontier.max(state.awaited.highest);
        if !is_higher(&self.state.lock()) {
            return;
        }
        let Some(peer) = self.peer.upgrade() else { return };
        peer.send_with(|| {
            let mut state = self.state.lock();
            state.awaited.highest = state.awaited.highest.max(at);
            state.next_reach().into_iter().collect()
        });
    }

    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }
}

impl State {
    /// Resets the window and the awaited revisions.
    fn reset(&mut self) {
        self.floor = ResourceVersion::ZERO;
        self.frontier = ResourceVersion::ZERO;
        self.awaited = Awaited::default();
    }

    /// The next `Reach` message, if any. Only one is outstanding at a time, however many callers wait.
    fn next_reach(&mut self) -> Option<session::ToNode> {
        let Awaited { sent, highest } = self.awaited;
        let number = self.number?;
        if sent > self.frontier || highest <= self.frontier {
            return None;
        }
        self.awaited.sent = highest;
        Some(session::ToNode::Reach(number, highest))
    }
}
