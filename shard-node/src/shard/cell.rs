//! A [`MirrorShard`] shared between tasks: its lock and its sessions' queues. Messages are queued before the lock is
//! released, so each session receives them in the order in which they were produced.
//!
//! A queue holds at most the events that credit allows, `Live` and one final message per registration, one
//! acknowledgement per name edit, and one frontier after each of those, because consecutive frontiers are
//! coalesced. So the queue of a session that stops reading stays bounded by its credit, as long as the
//! session does not register or edit anything.

mod digest;
mod log;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, Semaphore};
use weir_core::interest::Interest;
use weir_core::message::{
    CountRequest, FeedMessage, FromNode, InterestEvent, LogRequest, ObjectCount, OpenId, ShardReadError,
    SnapshotChunk, SnapshotRequest, SnapshotStart, ToNode,
};
use weir_core::release::ContentRelease;
use weir_core::statement::{Gap, SourceId, Statement};
use weir_core::window::Window;
use weir_core::{History, Object, ObjectKey, ResourceVersion, SlotSet, WindowBounds};

use super::{MirrorShard, Outgoing, RegistrationSummary, SessionId};
use crate::store::{EvictedEvents, StoreStats, StoreTime};

/// One mirror's shard behind a lock.
#[derive(Debug)]
pub struct ShardCell {
    slots: SlotSet,
    shard: RwLock<MirrorShard>,
    outboxes: Mutex<HashMap<SessionId, Arc<Outbox>>>,
    /// Admits one long scan of the log at a time.
    long_scans: Semaphore,
}

/// The queue of messages for one session.
#[derive(Debug)]
pub struct Outbox {
    queue: Mutex<OutboxQueue>,
    notify: OutboxNotify,
}

/// The notifiers that wake a session's task when a message is queued.
#[derive(Clone, Debug)]
pub struct OutboxNotify {
    /// Notified for a message that a client may be waiting for.
    pub(crate) now: Arc<Notify>,
    /// Notified for a frontier that no client is waiting for.
    pub(crate) later: Arc<Notify>,
}

#[derive(Debug, Default)]
struct OutboxQueue {
    messages: VecDeque<FromNode>,
    /// The revision that a client is waiting for the frontier to reach.
    awaited: Option<ResourceVersion>,
}

/// A summary of a store's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreStatus {
    /// The history of the content.
    pub(crate) history: History,
    /// The source of the newest statement.
    pub source: Option<SourceId>,
    /// Floor and frontier; `None` while the store is empty.
    pub(crate) window: Option<Window>,
    /// The apiserver release that serialized the stored objects.
    pub writer: ContentRelease,
}

impl ShardCell {
    /// Creates an empty shard.
    pub fn new(slots: SlotSet, bounds: WindowBounds) -> Self {
        Self {
            slots,
            shard: RwLock::new(MirrorShard::new(slots, bounds)),
            outboxes: Mutex::default(),
            long_scans: Semaphore::new(1),
        }
    }

    /// The slots it holds.
    pub fn slots(&self) -> SlotSet {
        self.slots
    }

    /// Opens a session and returns its queue. `notify` is notified when a message is queued.
    pub fn attach(&self, session: SessionId, notify: OutboxNotify) -> Arc<Outbox> {
        let outbox = Arc::new(Outbox { queue: Mutex::default(), notify });
        let mut shard = self.shard.write();
        self.outboxes.lock().insert(session, outbox.clone());
        let outgoing = shard.attach(session);
        self.enqueue(outgoing);
        outbox
    }

    /// Closes a session.
    pub fn detach(&self, session: SessionId) {
        let mut shard = self.shard.write();
        shard.detach(session);
        self.outboxes.lock().remove(&session);
    }

    /// The number of attached sessions.
    pub fn sessions(&self) -> usize {
        self.outboxes.lock().len()
    }

    /// Handles a message from a session and queues the responses.
    pub fn on_session(&self, session: SessionId, message: ToNode) {
        let mut shard = self.shard.write();
        let outgoing = shard.on_session(session, message);
        self.enqueue(outgoing);
    }

    /// Applies a message from the feed and queues the resulting events.
    pub fn on_feed(&self, message: FeedMessage, now: StoreTime) -> Result<(), Gap> {
        if matches!(message, FeedMessage::List(_)) {
            crate::list_growth::LIST_GROWTH.notify_waiters();
        }
        let mut shard = self.shard.write();
        let outgoing = shard.on_feed(message, now)?;
        self.enqueue(outgoing);
        Ok(())
    }

    /// Frees the content of a shard that no session reads any more. A list that still refers to it then fails
    /// over.
    pub fn discard(&self) {
        let store = self.shard.write().take_store();
        // Freeing takes long, so it happens after the lock is released.
        drop(store);
    }

    /// Drops the events that have aged out of the window.
    pub(crate) fn trim(&self, now: StoreTime) {
        self.shard.write().trim(now);
    }

    /// Drops up to `max_events` events that are at least `min_age` old.
    pub(crate) fn evict_events(&self, min_age: Duration, now: StoreTime, max_events: usize) -> EvictedEvents {
        self.shard.write().evict_events(min_age, now, max_events)
    }

    /// Floor and frontier; `None` while the store is empty.
    pub fn window(&self) -> Option<Window> {
        self.shard.read().window()
    }

    /// The history and window; `None` while the store is empty.
    pub fn history_and_window(&self) -> Option<(History, Window)> {
        let shard = self.shard.read();
        Some((shard.store().history(), shard.window()?))
    }

    /// Reads history, source, window and writer atomically.
    pub fn status(&self) -> StoreStatus {
        let shard = self.shard.read();
        let store = shard.store();
        StoreStatus {
            history: store.history(),
            source: store.source(),
            window: store.window(),
            writer: store.writer(),
        }
    }

    /// Summarizes a session's registrations and looks up `id` among them.
    pub(crate) fn registered(&self, session: SessionId, id: OpenId) -> RegistrationSummary {
        self.shard.read().registered(session, id)
    }

    /// The upstream history that the content belongs to.
    pub(crate) fn history(&self) -> History {
        self.shard.read().store().history()
    }

    /// Reads one chunk of a snapshot, holding the lock only for that chunk.
    pub fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotChunk, ShardReadError> {
        self.extend_index(&request.interest);
        self.shard.read().store().snapshot(request)
    }

    /// Reads one chunk of an interest's log.
    pub fn log(&self, request: &LogRequest) -> Result<Statement<InterestEvent>, ShardReadError> {
        self.shard.read().store().log(request)
    }

    /// One object at one revision.
    pub fn get(
        &self,
        history: History,
        key: &ObjectKey,
        at: ResourceVersion,
    ) -> Result<Option<Arc<Object>>, ShardReadError> {
        self.shard.read().store().get(history, key, at)
    }

    /// Counts the objects of an interest at a revision, for one lock acquisition. Also returns the key to
    /// continue after, or `None` at the end.
    pub(crate) fn count_chunk(
        &self,
        request: &CountRequest,
    ) -> Result<(ObjectCount, Option<ObjectKey>), ShardReadError> {
        self.extend_index(&request.interest);
        self.shard.read().store().count(request)
    }

    /// Counts the objects of an interest at a revision, releasing the lock between chunks.
    pub fn count(&self, mut request: CountRequest) -> Result<ObjectCount, ShardReadError> {
        let mut total = ObjectCount::default();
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
        self.shard.read().store().stats()
    }

    /// The accounted bytes of the lists that are staged but not yet installed.
    pub(crate) fn staged_bytes(&self) -> usize {
        self.shard.read().store().staged_bytes()
    }

    /// Builds the next part of a field or label index that the interest needs, if that index is incomplete.
    fn extend_index(&self, interest: &Interest) {
        if self.shard.read().store().lacks_index(interest) {
            self.shard.write().extend_index(interest);
        }
    }

    fn enqueue(&self, outgoing: Vec<Outgoing>) {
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

impl Outbox {
    /// Takes all queued messages.
    pub fn take(&self) -> VecDeque<FromNode> {
        std::mem::take(&mut self.queue.lock().messages)
    }

    /// Requests an immediate wakeup once the frontier reaches `at`.
    pub(crate) fn flush_at(&self, at: ResourceVersion) {
        let mut queue = self.queue.lock();
        if let Some(FromNode::Statement(statement)) = queue.messages.back()
            && statement.to() >= at
        {
            drop(queue);
            self.notify.now.notify_one();
            return;
        }
        queue.awaited = queue.awaited.max(Some(at));
    }

    fn push(&self, message: FromNode) {
        let mut queue = self.queue.lock();
        let is_frontier = matches!(&message, FromNode::Statement(statement) if statement.events().is_empty());
        let is_urgent = queue.reaches(&message) || !is_frontier;
        let is_coalesced = is_frontier && queue.coalesce(&message);
        if !is_coalesced {
            queue.messages.push_back(message);
        }
        drop(queue);
        match (is_urgent, is_coalesced) {
            (true, _) => self.notify.now.notify_one(),
            (false, false) => self.notify.later.notify_one(),
            // The session was already notified of the frontier that this one was coalesced with.
            (false, true) => {}
        }
    }
}

impl OutboxQueue {
    /// Whether this message reaches the awaited revision.
    fn reaches(&mut self, message: &FromNode) -> bool {
        match message {
            FromNode::Statement(statement) => self.awaited.take_if(|at| *at <= statement.to()).is_some(),
            FromNode::Restored { .. } | FromNode::History(_) => {
                self.awaited = None;
                false
            }
            _ => false,
        }
    }

    /// Coalesces a frontier with one at the end of the queue. Returns whether it did.
    fn coalesce(&mut self, message: &FromNode) -> bool {
        let (Some(FromNode::Statement(last)), FromNode::Statement(statement)) =
            (self.messages.back_mut(), message)
        else {
            return false;
        };
        if !last.events().is_empty() {
            return false;
        }
        *last = Statement::nothing(statement.source(), last.after(), statement.to());
        true
    }
}

impl From<Arc<Notify>> for OutboxNotify {
    /// Uses one notifier for all messages.
    fn from(notify: Arc<Notify>) -> Self {
        Self { now: notify.clone(), later: notify }
    }
}

#[cfg(test)]
mod tests;
