//! Name sets: combines a session's single-object registrations into one registration per slot set, whose
//! names are added and removed.
//!
//! This is transparent to the merges: each registration receives the messages that it would receive alone.
//! Its credit is enforced here, and it ends alone when that runs out, as it would at the node. The set's own
//! credit only bounds events in flight from the node, and is returned as they arrive.

mod set;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};

use weir_core::interest::Interest;
use weir_core::message::{Credit, Delivery, EventKind, FromNode, NamesEdit, Open, OpenId, ToNode};
use weir_core::selector::FieldTarget;
use weir_core::statement::{SourceId, Statement};
use weir_core::{ObjectKey, ResourceVersion, SlotSet};

use set::NameSet;

/// The bit that marks name set IDs. The merges' IDs count up from 0.
const SET_ID_BIT: u64 = 1 << 63;

/// The events in flight per set: 16,384 × about 4 KiB = 64 MiB on a node whose session stalls, until it is
/// closed.
const SET_CREDIT: Credit = Credit(16_384);

/// Longer keys are registered individually, to keep a names message within the node's size limit. Real object
/// keys have at most 317 bytes.
const MAX_KEY_BYTES: usize = 512;

/// The name sets of one mirror on one session.
#[derive(Debug)]
pub(super) struct NameSets {
    /// The initial credit of each set.
    credit: Credit,
    is_namespaced: bool,
    /// The number of sets opened. Never reset, so that IDs are not reused.
    opened: u64,
    sets: BTreeMap<OpenId, NameSet>,
    registrations: HashMap<OpenId, Registration>,
    /// The end of the node's last statement.
    frontier: ResourceVersion,
}

/// The messages that result from translating one message.
#[derive(Debug, Default)]
pub(super) struct Translated {
    /// For the node, in order.
    pub(super) to_node: Vec<ToNode>,
    /// For the merges, in order.
    pub(super) to_merges: Vec<FromNode>,
}

/// A merge registration that belongs to a set.
#[derive(Debug)]
struct Registration {
    set: OpenId,
    key: ObjectKey,
    credit: Credit,
}

/// Splits a statement at the points where registrations end.
struct Splitter {
    source: SourceId,
    after: ResourceVersion,
    events: Vec<Delivery>,
    to_merges: Vec<FromNode>,
}

impl NameSets {
    /// Resets the state for a new session.
    pub(super) fn reset(&mut self, is_namespaced: bool) {
        self.is_namespaced = is_namespaced;
        self.sets.clear();
        self.registrations.clear();
        self.frontier = ResourceVersion::ZERO;
    }

    /// Translates a message from the merges.
    pub(super) fn on_merge_message(&mut self, message: ToNode) -> Translated {
        let mut translated = Translated::default();
        match message {
            ToNode::Open(open) => match key_of(&open.interest, self.is_namespaced) {
                Some(key) => self.open(&open, key, &mut translated),
                None => translated.to_node.push(ToNode::Open(open)),
            },
            ToNode::Close(id) => match self.registrations.remove(&id) {
                Some(registration) => self.close(id, &registration, &mut translated),
                None => translated.to_node.push(ToNode::Close(id)),
            },
            ToNode::Credit(id, more) => match self.registrations.get_mut(&id) {
                Some(Registration { credit, .. }) => credit.0 = credit.0.saturating_add(more.0),
                None => translated.to_node.push(ToNode::Credit(id, more)),
            },
            ToNode::OpenNames(..) | ToNode::Names(_) => translated.to_node.push(message),
        }
        translated
    }

    /// Translates a message from the node.
    pub(super) fn on_node_message(&mut self, message: FromNode) -> Translated {
        let mut translated = Translated::default();
        match message {
            FromNode::Statement(statement) => self.on_statement(statement, &mut translated),
            FromNode::Live { id, at } if is_set(id) => self.on_ack(id, None, at, &mut translated),
            FromNode::Named { id, edit, at } => self.on_ack(id, Some(edit), at, &mut translated),
            FromNode::NotMine(id) if is_set(id) => self.on_not_mine(id, &mut translated),
            FromNode::Left { id, at } if is_set(id) => {
                let ended = self.end(id, &mut translated);
                translated.to_merges.extend(ended.into_iter().map(|id| FromNode::Left { id, at }));
            }
            FromNode::TooOld(id) if is_set(id) => {
                let ended = self.end(id, &mut translated);
                translated.to_merges.extend(ended.into_iter().map(FromNode::TooOld));
            }
            FromNode::Restored { .. } => {
                translated.to_merges.push(message);
                self.frontier = ResourceVersion::ZERO;
                // Keep sets whose open was in flight at the restore: the node has accepted them since.
                let ended: Vec<OpenId> =
                    self.sets.iter().filter(|(_, set)| set.is_registered()).map(|(id, _)| *id).collect();
                ended.into_iter().for_each(|set| drop(self.end(set, &mut translated)));
            }
            FromNode::History(_) => {
                translated.to_merges.push(message);
                self.frontier = ResourceVersion::ZERO;
            }
            FromNode::Live { .. } | FromNode::NotMine(_) | FromNode::Left { .. } | FromNode::TooOld(_) => {
                translated.to_merges.push(message);
            }
        }
        translated
    }

    /// Adds a registration to its set. If the name is already there, it is live immediately and receives all
    /// later events.
    fn open(&mut self, open: &Open, key: ObjectKey, translated: &mut Translated) {
        let set = self.set_of(open.slots);
        let registration = Registration { set, key: key.clone(), credit: open.credit };
        self.registrations.insert(open.id, registration);
        if self.sets.get_mut(&set).is_some_and(|set| set.add(key, open.id)) {
            translated.to_merges.push(FromNode::Live { id: open.id, at: self.frontier });
        }
        self.sync(set, translated);
    }

    fn close(&mut self, id: OpenId, registration: &Registration, translated: &mut Translated) {
        if let Some(set) = self.sets.get_mut(&registration.set) {
            set.remove(&registration.key, id);
        }
        self.sync(registration.set, translated);
    }

    /// Returns the set for `slots`, creating it if necessary.
    fn set_of(&mut self, slots: SlotSet) -> OpenId {
        if let Some((id, _)) = self.sets.iter().find(|(_, set)| set.slots() == slots) {
            return *id;
        }
        let id = OpenId(SET_ID_BIT | self.opened);
        self.opened += 1;
        self.sets.insert(id, NameSet::new(slots));
        id
    }

    /// Sends a set's pending changes once the previous ones are acknowledged. Closes a set without
    /// registrations.
    fn sync(&mut self, id: OpenId, translated: &mut Translated) {
        let Some(set) = self.sets.get_mut(&id) else { return };
        let message = set.next_message(id, self.credit);
        if let Some(ToNode::Close(_)) = message {
            self.sets.remove(&id);
        }
        translated.to_node.extend(message);
    }

    fn on_ack(
        &mut self,
        id: OpenId,
        edit: Option<NamesEdit>,
        at: ResourceVersion,
        translated: &mut Translated,
    ) {
        let Some(set) = self.sets.get_mut(&id) else { return };
        let live = set.on_ack(edit);
        translated.to_merges.extend(live.into_iter().map(|id| FromNode::Live { id, at }));
        self.sync(id, translated);
    }

    fn on_not_mine(&mut self, id: OpenId, translated: &mut Translated) {
        self.sets.remove(&id);
        let mut refused: Vec<OpenId> =
            self.registrations.iter().filter(|(_, other)| other.set == id).map(|(id, _)| *id).collect();
        refused.sort_unstable();
        for id in refused {
            self.registrations.remove(&id);
            translated.to_merges.push(FromNode::NotMine(id));
        }
    }

    /// Handles a set ended by the node, and returns its live registrations, which end too. Registrations
    /// whose names were not yet acknowledged move to a new set.
    fn end(&mut self, id: OpenId, translated: &mut Translated) -> Vec<OpenId> {
        let Some(set) = self.sets.remove(&id) else { return Vec::new() };
        let slots = set.slots();
        let (ended, waiting) = set.into_ended();
        ended.iter().for_each(|id| drop(self.registrations.remove(id)));
        if !waiting.is_empty() {
            let next = self.set_of(slots);
            for (id, key) in waiting {
                if let Some(registration) = self.registrations.get_mut(&id) {
                    registration.set = next;
                }
                if let Some(set) = self.sets.get_mut(&next) {
                    set.add(key, id);
                }
            }
            self.sync(next, translated);
        }
        ended
    }

    fn on_statement(&mut self, statement: Statement<Delivery>, translated: &mut Translated) {
        self.frontier = statement.to();
        let mut tags = statement.events().iter().flat_map(|delivery| &delivery.tags);
        if !tags.any(|(id, _)| is_set(*id)) {
            translated.to_merges.push(FromNode::Statement(statement));
            return;
        }
        let mut splitter = Splitter {
            source: statement.source(),
            after: statement.after(),
            events: Vec::new(),
            to_merges: Vec::new(),
        };
        for delivery in statement.events() {
            let (tags, exhausted) = self.tags(delivery);
            exhausted.into_iter().for_each(|id| splitter.leave(id, delivery.rv));
            if !tags.is_empty() {
                splitter.events.push(Delivery { tags, ..delivery.clone() });
            }
        }
        splitter.flush(statement.to());
        translated.to_merges.append(&mut splitter.to_merges);
        let sets: Vec<OpenId> = self.sets.keys().copied().collect();
        for id in sets {
            let credit = self.sets.get_mut(&id).and_then(|set| set.take_used(self.credit));
            translated.to_node.extend(credit.map(|credit| ToNode::Credit(id, credit)));
            self.sync(id, translated);
        }
    }

    /// The registrations that receive an event, and those that end because they have no credit for it.
    fn tags(&mut self, delivery: &Delivery) -> (Vec<(OpenId, EventKind)>, Vec<OpenId>) {
        let mut tags = Vec::with_capacity(delivery.tags.len());
        let mut exhausted = Vec::new();
        for (tagged, kind) in &delivery.tags {
            if !is_set(*tagged) {
                tags.push((*tagged, *kind));
                continue;
            }
            let object = delivery.present.as_ref().or(delivery.gone.as_ref());
            let (Some(object), Some(set)) = (object, self.sets.get_mut(tagged)) else { continue };
            for id in set.on_event(object.key()) {
                match self.registrations.get_mut(&id) {
                    Some(Registration { credit: Credit(credit), .. }) if *credit > 0 => {
                        *credit -= 1;
                        tags.push((id, *kind));
                    }
                    Some(_) | None => {
                        self.registrations.remove(&id);
                        set.remove(object.key(), id);
                        exhausted.push(id);
                    }
                }
            }
        }
        (tags, exhausted)
    }
}

impl Default for NameSets {
    fn default() -> Self {
        Self {
            credit: SET_CREDIT,
            is_namespaced: true,
            opened: 0,
            sets: BTreeMap::new(),
            registrations: HashMap::new(),
            frontier: ResourceVersion::ZERO,
        }
    }
}

impl Splitter {
    /// Flushes the events before `revision`, then ends registration `id`.
    fn leave(&mut self, id: OpenId, revision: ResourceVersion) {
        let of_revision =
            self.events.split_off(self.events.partition_point(|delivery| delivery.rv < revision));
        let at = self.events.last().map_or(self.after, |delivery| delivery.rv);
        if at > self.after {
            self.flush(at);
        }
        self.events = of_revision;
        self.to_merges.push(FromNode::Left { id, at });
    }

    fn flush(&mut self, to: ResourceVersion) {
        let events = std::mem::take(&mut self.events);
        let statement = Statement::new(self.source, self.after, to, events);
        self.to_merges
            .push(FromNode::Statement(statement.expect("a subsequence of ordered events is ordered")));
        self.after = to;
    }
}

fn is_set(OpenId(id): OpenId) -> bool {
    id & SET_ID_BIT != 0
}

/// The key of an interest that selects exactly one object by name and has no other filter.
fn key_of(interest: &Interest, is_namespaced: bool) -> Option<ObjectKey> {
    let Interest { scope, labels, fields, shard, .. } = interest;
    let name = scope.name.as_deref()?;
    let namespace = match (scope.namespace.as_deref(), is_namespaced) {
        (Some(namespace), true) if !namespace.is_empty() => namespace,
        (None, false) => "",
        (Some(_) | None, _) => return None,
    };
    let is_scope = fields.iter().all(|term| {
        let scope = match term.target {
            FieldTarget::Name => name,
            FieldTarget::Namespace => namespace,
            FieldTarget::Field(_) | FieldTarget::NeverSet => return false,
        };
        !term.is_negated && *term.value == *scope
    });
    let is_path = |part: &str| !part.contains('/');
    let is_key = !name.is_empty() && is_path(name) && is_path(namespace);
    let is_short = namespace.len() + name.len() < MAX_KEY_BYTES;
    let is_by_name = is_scope && is_key && is_short && labels.is_everything() && shard.is_none();
    is_by_name.then(|| ObjectKey::new(namespace, name))
}
