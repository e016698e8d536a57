//! A mirror's replica on one remote node. Buffers the session's messages for the mirror's fan-out.

mod rpc;

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use weir_core::message::{self, FromNode, ToNode};
use weir_core::mirror::{MirrorFacts, MirrorSpec};
use weir_core::window::Window;
use weir_core::{History, MirrorId, ResourceVersion, SlotSet};
use weir_proto::session::{self, Attached, MirrorNumber, Names, Open, Registration, Unmirrored};

use super::Peer;
use crate::peers::names::{NameSets, Translated};

/// A node's message or a change of its session, delivered in order.
#[derive(Clone, Debug)]
pub enum SessionEvent {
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
    pub slots: SlotSet,
    /// The node's history.
    pub history: History,
    /// The last reported floor and frontier.
    pub window: Window,
}

/// A mirror's replica on one remote node.
#[derive(Debug)]
pub struct RemoteMirror {
    id: MirrorId,
    peer: Weak<Peer>,
    wake: Arc<Notify>,
    state: Mutex<State>,
    spec: watch::Sender<Option<Arc<MirrorSpec>>>,
    facts: watch::Sender<Option<Arc<MirrorFacts>>>,
    refused: watch::Sender<Option<Unmirrored>>,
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
    awaited: Awaited,
    /// The single-object registrations.
    names: NameSets,
}

/// The revisions that callers are waiting for the node to reach.
#[derive(Clone, Copy, Debug, Default)]
struct Awaited {
    /// The revision last sent to the node. The next is sent once it is reached.
    told: ResourceVersion,
    /// The highest awaited revision.
    upmost: ResourceVersion,
}

// === impl RemoteMirror ===

impl RemoteMirror {
    pub(crate) fn new(id: MirrorId, peer: Weak<Peer>, wake: Arc<Notify>) -> Self {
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
                awaited: Awaited::default(),
                names: NameSets::default(),
            }),
            spec: watch::Sender::new(None),
            facts: watch::Sender::new(None),
            refused: watch::Sender::new(None),
        }
    }

    /// The mirror's ID.
    pub fn id(&self) -> &MirrorId {
        &self.id
    }

    /// Subscribes to the spec that the node reports.
    pub fn spec(&self) -> watch::Receiver<Option<Arc<MirrorSpec>>> {
        self.spec.subscribe()
    }

    /// Subscribes to the details that responses copy from upstream.
    pub fn facts(&self) -> watch::Receiver<Option<Arc<MirrorFacts>>> {
        self.facts.subscribe()
    }

    /// Subscribes to the node's reason for rejecting the mirror, if any.
    pub fn refused(&self) -> watch::Receiver<Option<Unmirrored>> {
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

    pub(crate) fn take(&self) -> Vec<SessionEvent> {
        std::mem::take(&mut self.state.lock().inbox).into()
    }

    pub(crate) fn send(&self, message: ToNode) {
        let Some(peer) = self.peer.upgrade() else { return };
        peer.say(|| {
            let mut state = self.state.lock();
            if state.number.is_none() {
                return Vec::new();
            }
            let translated = state.names.say(message);
            let is_told = !translated.said.is_empty();
            let to_node = self.carry(&mut state, translated);
            drop(state);
            if is_told {
                self.wake();
            }
            to_node
        });
    }

    /// Queues the messages for the fan-out, and returns those for the node as session messages.
    fn carry(&self, state: &mut State, translated: Translated) -> Vec<session::ToNode> {
        let Translated { to_node, said } = translated;
        state.inbox.extend(said.into_iter().map(SessionEvent::Node));
        let Some(number) = state.number else { return Vec::new() };
        to_node.into_iter().filter_map(|message| self.worded(number, message)).collect()
    }

    fn worded(&self, number: MirrorNumber, message: ToNode) -> Option<session::ToNode> {
        let registration = |id| Registration { mirror: number, id };
        Some(match message {
            ToNode::Open(open) => session::ToNode::Open(self.worded_open(number, &open)?),
            ToNode::OpenNames(open, names) => {
                session::ToNode::Open(Open { names: Some(names), ..self.worded_open(number, &open)? })
            }
            ToNode::Names(change) => session::ToNode::Names(Names::of(number, change)),
            ToNode::Close(id) => session::ToNode::Close(registration(id)),
            ToNode::Credit(id, credit) => session::ToNode::Credit(registration(id), credit),
        })
    }

    fn worded_open(&self, number: MirrorNumber, open: &message::Open) -> Option<Open> {
        let spec = self.spec.borrow().clone()?;
        match Open::of(number, open, spec.schema.table()) {
            Ok(open) => Some(open),
            Err(error) => {
                // Should not happen: the interest was built with this field table.
                tracing::error!(%error, resource = %self.id, "an interest cannot be put into words");
                None
            }
        }
    }

    /// Handles the node attaching the mirror.
    pub(crate) fn up(&self, slots: SlotSet, attached: Attached) {
        let Attached { mirror, spec, facts, history } = attached;
        let is_namespaced = spec.is_namespaced;
        self.spec.send_replace(Some(Arc::new(spec)));
        if let Some(facts) = facts {
            self.learned(facts);
        }
        self.refused.send_replace(None);
        let mut state = self.state.lock();
        state.number = Some(mirror);
        state.names.begin(is_namespaced);
        (state.slots, state.history) = (slots, history);
        state.begin_anew();
        state.inbox.push_back(SessionEvent::Up(slots));
        state.inbox.push_back(SessionEvent::Node(FromNode::History(history)));
        drop(state);
        self.wake.notify_one();
    }

    /// Handles the loss of the session.
    pub(crate) fn down(&self) {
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
    pub(crate) fn unmirrored(&self, reason: Unmirrored) {
        self.refused.send_replace(Some(reason));
        self.down();
    }

    pub(crate) fn was_refused(&self) -> bool {
        self.refused.borrow().is_some()
    }

    pub(crate) fn learned(&self, facts: MirrorFacts) {
        self.facts.send_replace(Some(Arc::new(facts)));
    }

    /// Handles one part of a flush and returns the replies for the node. The caller wakes the fan-out after
    /// the last part.
    pub(crate) fn hear(&self, said: session::Said) -> Vec<session::ToNode> {
        let mut state = self.state.lock();
        let message = match said {
            session::Said::Floor(floor) => {
                state.floor = state.floor.max(floor);
                return Vec::new();
            }
            session::Said::Node(message) => message,
        };
        match &message {
            FromNode::Said(statement) => state.frontier = state.frontier.max(statement.to()),
            FromNode::Restored { history, .. } | FromNode::History(history) => {
                state.history = *history;
                state.begin_anew();
            }
            FromNode::Live { .. } | FromNode::Named { .. } => {}
            FromNode::NotMine(_) | FromNode::Left { .. } | FromNode::TooOld(_) => {}
        }
        let translated = state.names.hear(message);
        let mut to_node = self.carry(&mut state, translated);
        to_node.extend(state.tell_awaited());
        to_node
    }

    /// Tells the node that a caller is waiting for it to reach `at`.
    pub(crate) fn reach(&self, at: ResourceVersion) {
        let is_news = |state: &State| at > state.frontier.max(state.awaited.upmost);
        if !is_news(&self.state.lock()) {
            return;
        }
        let Some(peer) = self.peer.upgrade() else { return };
        peer.say(|| {
            let mut state = self.state.lock();
            state.awaited.upmost = state.awaited.upmost.max(at);
            state.tell_awaited().into_iter().collect()
        });
    }

    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }
}

// === impl State ===

impl State {
    /// Resets the window and the awaited revisions.
    fn begin_anew(&mut self) {
        (self.floor, self.frontier) = (ResourceVersion::ZERO, ResourceVersion::ZERO);
        self.awaited = Awaited::default();
    }

    /// The next `Reach` message, if any. Only one is outstanding at a time, however many callers wait.
    fn tell_awaited(&mut self) -> Option<session::ToNode> {
        let Awaited { told, upmost } = self.awaited;
        let number = self.number?;
        if told > self.frontier || upmost <= self.frontier {
            return None;
        }
        self.awaited.told = upmost;
        Some(session::ToNode::Reach(number, upmost))
    }
}

#[doc(hidden)]
pub use self::{ReplicaStatus as Standing, SessionEvent as Said};
