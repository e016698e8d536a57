//! The proxy's state of one name set: the names registered at the node and the registrations for each. One
//! change is in flight at a time, and requests made meanwhile are batched into the next.
//!
//! A name is in the set from the acknowledgement of its addition until its removal is sent. Only events
//! received in that interval are delivered.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use weir_core::interest::Interest;
use weir_core::message::{Credit, NamesChange, NamesEdit, Open, OpenId, ToNode};
use weir_core::{ObjectKey, SlotSet};

/// The maximum names per message: at 512 bytes each 2 MiB, a quarter of the message size limit.
const MAX_NAMES: usize = 4_096;

/// One name set.
#[derive(Debug)]
pub(super) struct NameSet {
    slots: SlotSet,
    names: HashMap<ObjectKey, Name>,
    /// Names that may need to be added or removed.
    dirty: BTreeSet<ObjectKey>,
    /// The names in the message in flight.
    in_flight: Vec<ObjectKey>,
    phase: Phase,
    /// The number of registrations for all names.
    registrations: usize,
    /// Events received since credit was last returned.
    used: u32,
}

#[derive(Debug)]
enum Phase {
    /// Not yet sent to the node.
    New,
    /// The open message is in flight.
    Opening,
    /// This change is in flight.
    Changing(NamesEdit),
    /// All changes are acknowledged. Holds the number of the next one.
    Settled(NamesEdit),
}

#[derive(Debug)]
struct Name {
    state: NameState,
    ids: Vec<OpenId>,
}

/// The state of a name at the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NameState {
    Absent,
    /// The message in flight adds it.
    Adding,
    Present,
    /// The message in flight removes it.
    Removing,
}

impl NameSet {
    pub(super) fn new(slots: SlotSet) -> Self {
        Self {
            slots,
            names: HashMap::new(),
            dirty: BTreeSet::new(),
            in_flight: Vec::new(),
            phase: Phase::New,
            registrations: 0,
            used: 0,
        }
    }

    pub(super) fn slots(&self) -> SlotSet {
        self.slots
    }

    /// Whether the node has acknowledged the set.
    pub(super) fn is_registered(&self) -> bool {
        match self.phase {
            Phase::New | Phase::Opening => false,
            Phase::Changing(_) | Phase::Settled(_) => true,
        }
    }

    /// Adds a registration. Returns whether it is live at once, because its name is already in the set.
    pub(super) fn add(&mut self, key: ObjectKey, id: OpenId) -> bool {
        self.registrations += 1;
        self.dirty.insert(key.clone());
        let name = self.names.entry(key).or_insert(Name { state: NameState::Absent, ids: Vec::new() });
        name.ids.push(id);
        name.state == NameState::Present
    }

    pub(super) fn remove(&mut self, key: &ObjectKey, id: OpenId) {
        let Some(name) = self.names.get_mut(key) else { return };
        let before = name.ids.len();
        name.ids.retain(|other| *other != id);
        self.registrations -= before - name.ids.len();
        self.dirty.insert(key.clone());
    }

    /// The next message for the node, if there are changes and none is in flight.
    pub(super) fn next_message(&mut self, id: OpenId, credit: Credit) -> Option<ToNode> {
        match self.phase {
            Phase::Opening | Phase::Changing(_) => None,
            Phase::New => {
                let (added, _) = self.take_changes();
                self.phase = Phase::Opening;
                let interest = Arc::new(Interest::everything());
                Some(ToNode::OpenNames(Open { id, interest, slots: self.slots, credit }, added))
            }
            Phase::Settled(_) if self.registrations == 0 => Some(ToNode::Close(id)),
            Phase::Settled(edit) => {
                let (added, removed) = self.take_changes();
                if added.is_empty() && removed.is_empty() {
                    return None;
                }
                self.phase = Phase::Changing(edit);
                Some(ToNode::Names(NamesChange { id, edit, added, removed }))
            }
        }
    }

    /// Handles the acknowledgement of the open (`None`) or of a change. Returns the registrations that became
    /// live.
    pub(super) fn on_ack(&mut self, acked: Option<NamesEdit>) -> Vec<OpenId> {
        let next = match (&self.phase, acked) {
            (Phase::Opening, None) => NamesEdit::FIRST,
            (Phase::Changing(sent), Some(edit)) if *sent == edit => edit.next(),
            (Phase::New | Phase::Opening | Phase::Changing(_) | Phase::Settled(_), _) => return Vec::new(),
        };
        self.phase = Phase::Settled(next);
        let mut live = Vec::new();
        for key in std::mem::take(&mut self.in_flight) {
            let Some(name) = self.names.get_mut(&key) else { continue };
            match name.state {
                NameState::Adding => {
                    name.state = NameState::Present;
                    live.extend(&name.ids);
                }
                NameState::Removing => name.state = NameState::Absent,
                NameState::Absent | NameState::Present => {}
            }
            self.dirty.insert(key);
        }
        live.sort_unstable();
        live
    }

    /// Counts an event against the set's credit and returns the registrations that receive it.
    pub(super) fn on_event(&mut self, key: &ObjectKey) -> Vec<OpenId> {
        self.used += 1;
        let name = self.names.get(key).filter(|name| name.state == NameState::Present);
        name.map_or_default(|name| name.ids.clone())
    }

    /// Takes the credit to return, once at least half is used.
    pub(super) fn take_used(&mut self, credit: Credit) -> Option<Credit> {
        (self.used > 0 && self.used * 2 >= credit.0).then(|| Credit(std::mem::take(&mut self.used)))
    }

    /// Splits an ended set into its live registrations and those still waiting for their name.
    pub(super) fn into_ended(self) -> (Vec<OpenId>, Vec<(OpenId, ObjectKey)>) {
        let mut live = Vec::new();
        let mut waiting = Vec::new();
        for (key, Name { state, ids }) in self.names {
            match state {
                NameState::Present => live.extend(ids),
                NameState::Absent | NameState::Adding | NameState::Removing => {
                    waiting.extend(ids.into_iter().map(|id| (id, key.clone())));
                }
            }
        }
        live.sort_unstable();
        waiting.sort_unstable();
        (live, waiting)
    }

    /// Takes as many names to add and remove as fit into one message.
    fn take_changes(&mut self) -> (Vec<ObjectKey>, Vec<ObjectKey>) {
        let mut added = Vec::new();
        let mut removed = Vec::new();
        while self.in_flight.len() < MAX_NAMES
            && let Some(key) = self.dirty.pop_first()
        {
            let Some(name) = self.names.get_mut(&key) else { continue };
            match (name.state, name.ids.is_empty()) {
                (NameState::Absent, false) => {
                    name.state = NameState::Adding;
                    added.push(key.clone());
                }
                (NameState::Present, true) => {
                    name.state = NameState::Removing;
                    removed.push(key.clone());
                }
                (NameState::Absent, true) => {
                    self.names.remove(&key);
                    continue;
                }
                // `Adding` and `Removing` cannot occur, because no message is in flight.
                (NameState::Present, false) | (NameState::Adding | NameState::Removing, _) => continue,
            }
            self.in_flight.push(key);
        }
        (added, removed)
    }
}
