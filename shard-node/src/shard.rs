//! One mirror's shard: a store and the interests registered on it. Each operation that must be atomic, such
//! as registering and reporting the position, or installing a list and expiring registrations, is one method.
//!
//! The caller must send a session's messages in the order returned. Reordering them would break the join of a
//! replayed log with live events.

pub(crate) mod cell;
mod registry;
mod sessions;
#[cfg(test)]
mod tests;

use std::time::Duration;

use weir_core::interest::Interest;
use weir_core::message::{
    Change, EventKind, FeedMessage, FromNode, ListChunk, NamesEdit, Open, OpenId, ToNode,
};
use weir_core::release::ContentRelease;
use weir_core::statement::{Gap, SourceId, Statement};
use weir_core::window::Window;
use weir_core::{History, ObjectKey, ResourceVersion, SlotSet, WindowBounds};

use crate::store::{AppliedChange, EvictedEvents, ListOutcome, Store, StoreTime, deleted_object};
use registry::InterestRegistry;
use sessions::{DeliveryBatch, Sessions};

/// Identifies a session: one proxy's stream to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SessionId(pub u64);

/// A summary of one session's registrations, for validating a request about one id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RegistrationSummary {
    /// The number of registrations plus the number of names in them.
    pub(crate) count: usize,
    /// Whether the id is registered.
    pub(crate) has_id: bool,
    /// The next expected edit number, if the id is that of a name set.
    pub(crate) next_edit: Option<NamesEdit>,
}

/// A message and the session to send it to.
pub type Outgoing = (SessionId, FromNode);

/// One mirror's shard: store, registered interests, sessions.
#[derive(Debug)]
pub struct MirrorShard {
    store: Store,
    registry: InterestRegistry,
    sessions: Sessions,
}

impl MirrorShard {
    /// Creates an empty shard.
    pub fn new(slots: SlotSet, bounds: WindowBounds) -> Self {
        Self {
            store: Store::new(slots, bounds),
            registry: InterestRegistry::default(),
            sessions: Sessions::default(),
        }
    }

    /// The store, for snapshot and log reads.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Builds the next part of an index that the interest needs; see [`Store::extend_index`].
    pub(crate) fn extend_index(&mut self, interest: &Interest) {
        self.store.extend_index(interest);
    }

    /// The number of registered interests.
    pub fn interests(&self) -> usize {
        self.registry.len()
    }

    /// Summarizes a session's registrations and looks up `id` among them.
    pub(crate) fn registered(&self, session: SessionId, id: OpenId) -> RegistrationSummary {
        let next_edit = self.registry.next_edit(session, id);
        RegistrationSummary { next_edit, ..self.sessions.registered(session, id) }
    }

    /// Opens a session, and returns its first messages: the current history and frontier.
    pub fn attach(&mut self, session: SessionId) -> Vec<Outgoing> {
        let at = self.frontier();
        self.sessions.attach(session, at);
        let history = FromNode::History(self.store.history());
        vec![(session, history), (session, FromNode::Statement(Statement::nothing(self.source(), at, at)))]
    }

    /// Closes a session and removes its registrations.
    pub fn detach(&mut self, session: SessionId) {
        self.sessions.detach(session);
        self.registry.remove_session(session);
    }

    /// Applies a message from the feed. On a gap nothing changes, and the caller resubscribes from the gap's
    /// position.
    pub fn on_feed(&mut self, message: FeedMessage, now: StoreTime) -> Result<Vec<Outgoing>, Gap> {
        match message {
            FeedMessage::Statement(statement) => self.on_statement(statement, now),
            FeedMessage::List(chunk) => Ok(self.on_list(chunk)),
            FeedMessage::Restored(history) => Ok(self.on_restored(history)),
            // Comparing digests is slow, so `ShardCell::on_written` does it in chunks.
            FeedMessage::Written(_) => Ok(Vec::new()),
        }
    }

    /// Records which apiserver release serialized the stored objects.
    pub(crate) fn set_writer(&mut self, writer: ContentRelease) {
        self.store.set_writer(writer);
    }

    /// Handles a message from a session.
    pub fn on_session(&mut self, session: SessionId, message: ToNode) -> Vec<Outgoing> {
        match message {
            ToNode::Open(open) => self.open(session, open, None),
            ToNode::OpenNames(open, names) => self.open(session, open, Some(names)),
            ToNode::Names(change) => {
                let id = change.id;
                let edit = change.edit;
                let at = self.frontier();
                let Some(names) = self.registry.edit(session, change) else { return Vec::new() };
                self.sessions.set_name_count(session, id, names);
                vec![(session, FromNode::Named { id, edit, at })]
            }
            ToNode::Close(id) => {
                if self.sessions.close(session, id) {
                    self.registry.remove(session, id);
                }
                Vec::new()
            }
            ToNode::Credit(id, credit) => {
                self.sessions.grant(session, id, credit);
                Vec::new()
            }
        }
    }

    /// Removes and returns all content without telling the sessions.
    pub(crate) fn take_store(&mut self) -> Store {
        self.registry.clear();
        self.store.take()
    }

    /// Drops the events that have aged out of the window.
    pub fn trim(&mut self, now: StoreTime) {
        self.store.trim(now);
    }

    /// Drops the oldest events that are at least `min_age` old; see [`Store::cut`].
    pub(crate) fn evict_events(
        &mut self,
        min_age: Duration,
        now: StoreTime,
        max_events: usize,
    ) -> EvictedEvents {
        self.store.evict_events(min_age, now, max_events)
    }

    fn open(&mut self, session: SessionId, open: Open, names: Option<Vec<ObjectKey>>) -> Vec<Outgoing> {
        if !self.store.slots().covers(&open.slots) {
            return vec![(session, FromNode::NotMine(open.id))];
        }
        let id = open.id;
        let at = self.frontier();
        if !self.sessions.open(session, &open) {
            return Vec::new();
        }
        match names {
            None => self.registry.insert(session, open),
            Some(names) => {
                let names = self.registry.insert_names(session, open, names);
                self.sessions.set_name_count(session, id, names);
            }
        }
        vec![(session, FromNode::Live { id, at })]
    }

    fn on_statement(&mut self, statement: Statement<Change>, now: StoreTime) -> Result<Vec<Outgoing>, Gap> {
        let before = self.frontier();
        let applied = self.store.apply(statement, now)?;
        let after = self.frontier();
        if after == before {
            return Ok(Vec::new());
        }
        let mut batch = DeliveryBatch::new(self.source(), after);
        for change in &applied {
            self.dispatch(change, &mut batch);
        }
        Ok(self.sessions.finish(batch))
    }

    /// Adds a change to the batch for every registration that it matches.
    fn dispatch(&mut self, applied: &AppliedChange, batch: &mut DeliveryBatch) {
        let AppliedChange { previous, change } = applied;
        let mut deleted = None;
        for matched in self.registry.matches(previous.as_ref(), change) {
            let object = match matched.kind {
                EventKind::Deleted => {
                    let Some(previous) = previous else { continue };
                    Some(deleted.get_or_insert_with(|| deleted_object(previous, change)).clone())
                }
                EventKind::Added | EventKind::Modified => None,
            };
            if self.sessions.deliver(&matched, change, object, batch) {
                self.registry.remove(matched.session, matched.id);
            }
        }
    }

    fn on_list(&mut self, chunk: ListChunk) -> Vec<Outgoing> {
        match self.store.list(chunk) {
            ListOutcome::Staged | ListOutcome::Ignored => Vec::new(),
            ListOutcome::Installed(at) => {
                self.registry.clear();
                self.sessions.end_all(self.source(), at)
            }
        }
    }

    /// Drops the content of the previous history. Ignores a restore that is already known.
    fn on_restored(&mut self, history: History) -> Vec<Outgoing> {
        if history <= self.store.history() {
            return Vec::new();
        }
        if self.store.window().is_none() {
            self.store.clear(history);
            return self.sessions.broadcast(|| FromNode::History(history));
        }
        let highest = self.store.highest();
        self.store.clear(history);
        self.registry.clear();
        self.sessions.restored(highest, history)
    }

    fn frontier(&self) -> ResourceVersion {
        self.window().map_or(ResourceVersion::ZERO, |window| window.frontier)
    }

    fn source(&self) -> SourceId {
        self.store.source().unwrap_or(SourceId(0))
    }

    /// Floor and frontier of the store.
    pub fn window(&self) -> Option<Window> {
        self.store.window()
    }
}

/// A registration that matches a change.
#[derive(Clone, Copy, Debug)]
struct InterestMatch {
    session: SessionId,
    id: OpenId,
    kind: EventKind,
}
