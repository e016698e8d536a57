//! A feed's buffer of recent events and lists, bounded in bytes, with each subscriber's position in it.
//!
//! Delivery goes by position, not by arrival order: a subscriber's next message is whichever continues from
//! its position, whether from the main watch, a backfill or a list. So data fetched for a late subscriber
//! reaches only those that need it, and the main watch never waits: a subscriber that falls behind
//! resubscribes from its own position.
//!
//! Demand is derived from the subscribers' positions ([`Ring::demand`]) and never stored, so a failed
//! backfill or a departed subscriber needs no bookkeeping.

mod delivery;
mod demand;
mod lists;
mod log;
mod release;
mod retention;
mod subscriber;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use weir_core::message::{Change, FeedMessage, ListChunk, ListId};
use weir_core::statement::{Event, Statement};
use weir_core::{History, ResourceVersion};

pub(crate) use demand::SubscriberDemand;
use lists::ListBuffer;
use log::Log;
pub(crate) use release::ReleasePrerequisite;
use release::ReleaseState;
pub(crate) use retention::Retention;
pub use subscriber::{ResumePosition, SubscriberId};
use subscriber::{Stage, Subscriber};

/// How long a subscriber may leave a list chunk or backfill statement unread before it is dropped. Other
/// subscribers may be waiting for it to make room.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The capacity of a ring, in object bytes.
#[derive(Clone, Copy, Debug)]
pub struct RingBounds {
    /// The capacity for the main watch's log, and separately for a backfill.
    pub log_bytes: usize,
    /// The capacity for lists.
    pub list_bytes: usize,
}

impl Default for RingBounds {
    /// The capacity of a feed's ring.
    fn default() -> Self {
        Self {
            // At 1,000 changes a second of 4 KiB each, a subscriber may lag by 16 s.
            log_bytes: 64 << 20,
            // A list of up to 70,000 pods of 7 KiB is kept whole for subscribers that arrive shortly after. For a
            // larger list, this bounds the read-ahead of its slowest reader.
            list_bytes: 512 << 20,
        }
    }
}

/// The recent output of a feed, and its subscribers.
#[derive(Debug)]
pub struct Ring {
    log: Log,
    backfill: Log,
    /// The position of the backfill in progress.
    backfill_position: Option<ResourceVersion>,
    lists: ListBuffer,
    subscribers: BTreeMap<SubscriberId, Subscriber>,
    history: History,
    /// The newest history that has been invalidated.
    invalidated: Option<History>,
    serializer: ReleaseState,
    position: Option<ResourceVersion>,
    /// No instance can serve a watch from this revision or an earlier one.
    expired_at: Option<ResourceVersion>,
    /// The highest revision that upstream is known to have reached.
    confirmed_revision: ResourceVersion,
    now: Duration,
    /// Whether subscribers have new demand.
    has_new_demand: bool,
}

/// The result of polling the ring for a subscriber.
#[derive(Clone, Debug)]
pub enum RingPoll {
    /// The next message, shared by all subscribers that receive it.
    Message(Arc<FeedMessage>),
    /// Nothing yet.
    Nothing,
    /// The subscriber fell behind the ring, and has to resubscribe from its own position.
    Behind,
}

impl Ring {
    /// An empty ring.
    pub fn new(bounds: RingBounds) -> Self {
        Self {
            log: Log::new(bounds.log_bytes),
            backfill: Log::new(bounds.log_bytes),
            backfill_position: None,
            lists: ListBuffer::new(bounds.list_bytes),
            subscribers: BTreeMap::new(),
            history: History::FIRST,
            invalidated: None,
            serializer: ReleaseState::default(),
            position: None,
            expired_at: None,
            confirmed_revision: ResourceVersion::ZERO,
            now: Duration::ZERO,
            has_new_demand: false,
        }
    }

    /// The position of the main watch; `None` before it has started.
    pub fn position(&self) -> Option<ResourceVersion> {
        self.position
    }

    /// The current history.
    pub fn history(&self) -> History {
        self.history
    }

    /// The number of subscribers.
    pub(crate) fn subscribers(&self) -> usize {
        self.subscribers.len()
    }

    /// The highest position of any subscriber in the current history.
    pub(crate) fn highest_subscriber_position(&self) -> Option<ResourceVersion> {
        self.current_subscribers().filter_map(|subscriber| subscriber.reached).max()
    }

    // --- input from upstream

    /// Records that the main watch starts at `at`: after a list, or at the first subscribers' position.
    pub fn begin(&mut self, at: ResourceVersion) {
        self.position = self.position.max(Some(at));
        if self.expired_at == Some(at) {
            // The list is at the lost revision, so nothing was written: subscribers there can resume without
            // the list.
            self.expired_at = Some(ResourceVersion::new(at.get().saturating_sub(1)));
            self.reassign_where(|_, subscriber| subscriber.reached == Some(at), Self::assign_stage);
        }
    }

    /// Appends a statement of the main watch. A full ring evicts its oldest statements, even unread ones.
    pub fn push(&mut self, statement: Statement<Change>) {
        self.begin(statement.to());
        self.log.push(statement, self.now);
    }

    /// Switches to a new history and discards all content, after a rollback that the feed or a subscriber
    /// detected.
    pub fn start_history(&mut self, history: History) {
        self.log.clear();
        self.backfill.clear();
        self.backfill_position = None;
        self.lists.clear();
        self.serializer = ReleaseState::default();
        self.history = history;
        self.position = None;
        self.expired_at = None;
        self.confirmed_revision = ResourceVersion::ZERO;
        let mut subscribers = std::mem::take(&mut self.subscribers);
        subscribers.values_mut().for_each(|subscriber| self.assign_initial_stage(subscriber));
        self.subscribers = subscribers;
        self.has_new_demand = true;
    }

    /// Invalidates a history, which requests the next one from the reflector. Has no effect for a past
    /// history.
    pub(crate) fn invalidate(&mut self, history: History) {
        self.invalidated = self.invalidated.max(Some(history));
        self.has_new_demand = true;
    }

    /// Records that no instance can serve a watch from `after`. Subscribers at or before it need a list,
    /// unless the ring still covers their position.
    pub fn mark_expired(&mut self, after: ResourceVersion) {
        self.expired_at = self.expired_at.max(Some(after));
        self.reassign_where(|_, subscriber| subscriber.needs_backfill(), Self::assign_stage);
    }

    /// Records that upstream has reached `revision`.
    pub fn confirm_revision(&mut self, revision: ResourceVersion) {
        self.confirmed_revision = self.confirmed_revision.max(revision);
    }

    /// Records that a backfill starts at `after`.
    pub fn begin_backfill(&mut self, after: ResourceVersion) {
        if self.backfill.end().is_some_and(|end| after < end) {
            // Readers of the old backfill continue when the new one reaches their position.
            self.backfill.clear();
        }
        self.backfill_position = Some(after);
    }

    /// Appends a backfill statement. Returns true if the backfill has reached the main watch or has no
    /// readers.
    pub fn push_backfill(&mut self, statement: Statement<Change>) -> bool {
        self.backfill_position = self.backfill_position.max(Some(statement.to()));
        self.backfill.push(statement, self.now);
        let is_done = self.backfill_position >= self.position || self.backfill_readers().next().is_none();
        self.backfill_position.take_if(|_| is_done);
        is_done
    }

    /// Records that the backfill ended or failed. Any remaining gap appears as demand again.
    pub fn end_backfill(&mut self) {
        self.backfill_position = None;
    }

    /// Records a 410 for the backfill: subscribers at or before its position need a list.
    pub fn expire_backfill(&mut self) {
        let Some(expired) = self.backfill_position.take() else { return };
        let is_expired = |ring: &Self, subscriber: &Subscriber| {
            let is_expired = |at| at <= expired && !ring.continues_from(at) && !ring.is_caught_up(at);
            subscriber.needs_backfill() && subscriber.reached.is_some_and(is_expired)
        };
        self.reassign_where(is_expired, Self::assign_list);
    }

    /// Whether `bytes` of a backfill may be added: they fit, or the fastest reader has read everything.
    /// Whatever slower readers then miss is fetched again. One of them is the fastest next time, so every
    /// backfill completes for at least one reader.
    pub fn has_backfill_room(&self, bytes: usize) -> bool {
        let fastest = self.backfill_readers().max();
        self.backfill.has_room(bytes) || fastest.is_none_or(|reached| Some(reached) >= self.backfill.end())
    }

    /// Starts a list for the subscribers that need one now, or that arrive before its first chunk is evicted.
    pub fn begin_list(&mut self, list: ListId) {
        self.give_up_list();
        self.lists.begin(list);
        let needs_list = |ring: &Self, subscriber: &Subscriber| match subscriber.stage {
            Stage::NextList => true,
            // Any log that remains for them ends at the lost revision.
            Stage::Log | Stage::Backfill => subscriber.reached <= ring.expired_at,
            Stage::List(_) | Stage::Lagged => false,
        };
        self.reassign_where(needs_list, Self::assign_list);
    }

    /// Whether `bytes` of a list may be added. If not, its readers have to make room first.
    pub fn has_list_room(&mut self, bytes: usize) -> bool {
        let readers = self.list_readers();
        self.lists.make_room(bytes, &readers)
    }

    /// The bytes of the list chunks in the ring.
    pub(super) fn list_bytes(&self) -> usize {
        self.lists.bytes()
    }

    /// Appends a chunk of the current list.
    pub fn push_list(&mut self, chunk: ListChunk) {
        self.confirm_revision(chunk.at);
        self.lists.push(chunk);
    }

    /// Abandons the list in progress.
    pub(crate) fn give_up_list(&mut self) {
        let Some(list) = self.lists.abandon() else { return };
        let is_reader = |_: &Self, subscriber: &Subscriber| subscriber.reads(list);
        self.reassign_where(is_reader, Self::assign_stage);
    }

    /// Abandons the backfill and the list in progress, after the connection was lost.
    pub fn disconnect(&mut self) {
        self.end_backfill();
        self.give_up_list();
    }

    /// Advances the clock: drops stalled subscribers, expired lists, and old statements that all have read.
    pub fn pass_time(&mut self, now: Duration) {
        self.now = now;
        self.drop_stalled();
        let readers = self.list_readers();
        self.lists.pass_time(now, &readers);
        let mut read = ResourceVersion::MAX;
        let mut backfilled = ResourceVersion::MAX;
        for subscriber in self.current_subscribers() {
            let reached = subscriber.reached.unwrap_or(ResourceVersion::MAX);
            read = read.min(reached);
            if subscriber.needs_backfill() {
                backfilled = backfilled.min(reached);
            }
        }
        self.log.shrink(read);
        self.shed(Retention::USUAL, usize::MAX);
        self.backfill.drop_up_to(backfilled);
    }
}

impl Subscriber {
    /// Whether it is waiting for or reading a backfill.
    fn needs_backfill(&self) -> bool {
        self.stage == Stage::Backfill
    }

    fn reads(&self, list: ListId) -> bool {
        matches!(self.stage, Stage::List(cursor) if cursor.list == list)
    }
}

/// Combines a batch of events into one statement, which ends at the last event or at a later bookmark.
pub fn statement_of(
    source: weir_core::SourceId,
    after: ResourceVersion,
    changes: Vec<Change>,
    bookmark: Option<ResourceVersion>,
) -> Result<Statement<Change>, weir_core::statement::MalformedStatement> {
    let last = changes.last().map_or(after, Event::rv);
    Statement::new(source, after, last.max(bookmark.unwrap_or(after)), changes)
}

/// The bytes that a message counts against the ring's bounds.
pub fn bytes_of(message: &FeedMessage) -> usize {
    let overhead = size_of::<FeedMessage>();
    match message {
        FeedMessage::Statement(statement) => bytes_of_statement(statement),
        FeedMessage::List(chunk) => {
            overhead + chunk.objects.iter().map(|object| object.bytes().len()).sum::<usize>()
        }
        // A digest is small, and is never kept in the log.
        FeedMessage::Restored(_) | FeedMessage::Written(_) => overhead,
    }
}

/// The bytes that a statement counts against the ring's bounds.
pub fn bytes_of_statement(statement: &Statement<Change>) -> usize {
    let objects = statement.events().iter().map(|change| change.object.bytes().len());
    size_of::<FeedMessage>() + objects.sum::<usize>()
}

#[cfg(test)]
mod tests;
