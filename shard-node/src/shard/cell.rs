//! A [`MirrorShard`] shared between tasks: its lock and its sessions' queues. Messages are queued before the lock is
//! released, so each session receives them in the order in which they were produced.
//!
//! A queue holds at most the events that credit allows, `Live` and one final message per registration, one
//! acknowledgement per name edit, and one frontier after each of those, because consecutive frontiers are
//! coalesced. So the queue of a session that stops reading stays bounded by its credit, as long as the
//! session does not register or edit anything.

mod digest;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use weir_core::interest::Interest;
use weir_core::message::{
    CountRequest, Counted, FeedMessage, FromNode, InterestEvent, LogRequest, OpenId, SnapshotChunk,
    SnapshotRequest, SnapshotStart, ToNode, Unanswered,
};
use weir_core::release::Writer;
use weir_core::statement::{Gap, SourceId, Statement};
use weir_core::window::Window;
use weir_core::{History, Object, ObjectKey, ResourceVersion, SlotSet, WindowBounds};

use super::{MirrorShard, Outgoing, RegistrationSummary, SessionId};
use crate::store::{EvictedEvents, StoreStats, StoreTime};

/// One mirror's shard behind a lock.
#[derive(Debug)]
pub struct ShardCell {
    slots: SlotSet,
    node: RwLock<MirrorShard>,
    outboxes: Mutex<HashMap<SessionId, Arc<Outbox>>>,
}

/// The queue of messages for one session.
#[derive(Debug)]
pub struct Outbox {
    waiting: Mutex<Waiting>,
    wake: OutboxNotify,
}

/// The notifiers that wake a session's task when a message is queued.
#[derive(Clone, Debug)]
pub struct OutboxNotify {
    /// Notified for a message that a client may be waiting for.
    pub now: Arc<Notify>,
    /// Notified for a frontier that no client is waiting for.
    pub later: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Waiting {
    messages: VecDeque<FromNode>,
    /// The revision that a client is waiting for the frontier to reach.
    reach: Option<ResourceVersion>,
}

/// A summary of a store's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreStatus {
    /// The history of the content.
    pub history: History,
    /// The source of the newest statement.
    pub source: Option<SourceId>,
    /// Floor and frontier; `None` while the store is empty.
    pub window: Option<Window>,
    /// The apiserver release that serialized the stored objects.
    pub writer: Writer,
}

// === impl ShardCell ===

impl ShardCell {
    /// Creates an empty shard.
    pub fn new(slots: SlotSet, bounds: WindowBounds) -> Self {
        Self { slots, node: RwLock::new(MirrorShard::new(slots, bounds)), outboxes: Mutex::default() }
    }

    /// The slots it holds.
    pub fn slots(&self) -> SlotSet {
        self.slots
    }

    /// Opens a session and returns its queue. `wake` is notified when a message is queued.
    pub fn attach(&self, session: SessionId, wake: OutboxNotify) -> Arc<Outbox> {
        let outbox = Arc::new(Outbox { waiting: Mutex::default(), wake });
        let mut node = self.node.write();
        self.outboxes.lock().insert(session, outbox.clone());
        let outgoing = node.attach(session);
        self.queue(outgoing);
        outbox
    }

    /// Closes a session.
    pub fn detach(&self, session: SessionId) {
        let mut node = self.node.write();
        node.detach(session);
        self.outboxes.lock().remove(&session);
    }

    /// The number of attached sessions.
    pub fn sessions(&self) -> usize {
        self.outboxes.lock().len()
    }

    /// Handles a message from a session and queues the responses.
    pub fn on_session(&self, session: SessionId, message: ToNode) {
        let mut node = self.node.write();
        let outgoing = node.on_session(session, message);
        self.queue(outgoing);
    }

    /// Applies a message from the feed and queues the resulting events.
    pub fn on_feed(&self, message: FeedMessage, now: StoreTime) -> Result<(), Gap> {
        let mut node = self.node.write();
        let outgoing = node.on_feed(message, now)?;
        self.queue(outgoing);
        Ok(())
    }

    /// Drops the events that have aged out of the window.
    pub fn trim(&self, now: StoreTime) {
        self.node.write().trim(now);
    }

    /// Drops up to `max_events` events that are at least `min_age` old.
    pub fn evict_events(&self, min_age: Duration, now: StoreTime, max_events: usize) -> EvictedEvents {
        self.node.write().evict_events(min_age, now, max_events)
    }

    /// Floor and frontier; `None` while the store is empty.
    pub fn window(&self) -> Option<Window> {
        self.node.read().window()
    }

    /// The history and window; `None` while the store is empty.
    pub fn history_and_window(&self) -> Option<(History, Window)> {
        let node = self.node.read();
        Some((node.store().history(), node.window()?))
    }

    /// Reads history, source, window and writer atomically.
    pub fn status(&self) -> StoreStatus {
        let node = self.node.read();
        let store = node.store();
        StoreStatus {
            history: store.history(),
            source: store.source(),
            window: store.window(),
            writer: store.writer(),
        }
    }

    /// Summarizes a session's registrations and looks up `id` among them.
    pub fn registered(&self, session: SessionId, id: OpenId) -> RegistrationSummary {
        self.node.read().registered(session, id)
    }

    /// Which of upstream's histories the node holds.
    pub fn history(&self) -> History {
        self.node.read().store().history()
    }

    /// Reads one chunk of a snapshot, holding the lock only for that chunk.
    pub fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotChunk, Unanswered> {
        self.extend_index(&request.interest);
        self.node.read().store().snapshot(request)
    }

    /// Reads one chunk of an interest's log.
    pub fn log(&self, request: &LogRequest) -> Result<Statement<InterestEvent>, Unanswered> {
        self.node.read().store().log(request)
    }

    /// One object at one revision.
    pub fn get(
        &self,
        history: History,
        key: &ObjectKey,
        at: ResourceVersion,
    ) -> Result<Option<Arc<Object>>, Unanswered> {
        self.node.read().store().get(history, key, at)
    }

    /// Counts the objects of an interest at a revision, for one lock acquisition. Also returns the key to
    /// continue after, or `None` at the end.
    pub fn count_chunk(&self, request: &CountRequest) -> Result<(Counted, Option<ObjectKey>), Unanswered> {
        self.extend_index(&request.interest);
        self.node.read().store().count(request)
    }

    /// Counts the objects of an interest at a revision, releasing the lock between chunks.
    pub fn count(&self, mut request: CountRequest) -> Result<Counted, Unanswered> {
        let mut total = Counted::default();
        loop {
            let (counted, next) = self.count_chunk(&request)?;
            total = [total, counted].into_iter().sum();
            match next {
                Some(key) if total.objects < request.at_most => {
                    request.from = Some(SnapshotStart::Behind(key));
                }
                Some(_) | None => return Ok(total),
            }
        }
    }

    /// The store's object, event and byte counts.
    pub fn stats(&self) -> StoreStats {
        self.node.read().store().stats()
    }

    /// The accounted bytes of the lists that are staged but not yet installed.
    pub(crate) fn staged_bytes(&self) -> usize {
        self.node.read().store().staged_bytes()
    }

    /// Builds the next part of a field or label index that the interest needs, if that index is incomplete.
    fn extend_index(&self, interest: &Interest) {
        if self.node.read().store().lacks_index(interest) {
            self.node.write().extend_index(interest);
        }
    }

    fn queue(&self, outgoing: Vec<Outgoing>) {
        if outgoing.is_empty() {
            return;
        }
        let outboxes = self.outboxes.lock();
        for (session, message) in outgoing {
            if let Some(outbox) = outboxes.get(&session) {
                outbox.push(message);
            }
        }
    }
}

// === impl Outbox ===

impl Outbox {
    /// Takes all queued messages.
    pub fn take(&self) -> VecDeque<FromNode> {
        std::mem::take(&mut self.waiting.lock().messages)
    }

    /// Requests an immediate wakeup once the frontier reaches `at`.
    pub fn reach(&self, at: ResourceVersion) {
        let mut waiting = self.waiting.lock();
        if let Some(FromNode::Said(said)) = waiting.messages.back()
            && said.to() >= at
        {
            drop(waiting);
            self.wake.now.notify_one();
            return;
        }
        waiting.reach = waiting.reach.max(Some(at));
    }

    fn push(&self, message: FromNode) {
        let mut waiting = self.waiting.lock();
        let is_frontier = matches!(&message, FromNode::Said(said) if said.events().is_empty());
        let is_urgent = waiting.reaches(&message) || !is_frontier;
        let is_joined = is_frontier && waiting.join(&message);
        if !is_joined {
            waiting.messages.push_back(message);
        }
        drop(waiting);
        match (is_urgent, is_joined) {
            (true, _) => self.wake.now.notify_one(),
            (false, false) => self.wake.later.notify_one(),
            // The session was already notified of the frontier that this one was coalesced with.
            (false, true) => {}
        }
    }
}

// === impl Waiting ===

impl Waiting {
    /// Whether this message reaches the awaited revision.
    fn reaches(&mut self, message: &FromNode) -> bool {
        match message {
            FromNode::Said(said) => self.reach.take_if(|at| *at <= said.to()).is_some(),
            FromNode::Restored { .. } | FromNode::History(_) => {
                self.reach = None;
                false
            }
            _ => false,
        }
    }

    /// Coalesces a frontier with one at the end of the queue. Returns whether it did.
    fn join(&mut self, message: &FromNode) -> bool {
        let (Some(FromNode::Said(last)), FromNode::Said(said)) = (self.messages.back_mut(), message) else {
            return false;
        };
        if !last.events().is_empty() {
            return false;
        }
        *last = Statement::nothing(said.source(), last.after(), said.to());
        true
    }
}

// === impl OutboxNotify ===

impl From<Arc<Notify>> for OutboxNotify {
    /// Uses one notifier for all messages.
    fn from(wake: Arc<Notify>) -> Self {
        Self { now: wake.clone(), later: wake }
    }
}

#[doc(hidden)]
pub use self::{OutboxNotify as Wake, ShardCell as NodeCell, StoreStatus as Outline};

#[cfg(test)]
mod tests;
