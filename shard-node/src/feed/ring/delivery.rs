//! Delivery: chooses each subscriber's next message from its position.

use std::sync::Arc;

use weir_core::message::FeedMessage;
use weir_core::release::ContentRelease;

use super::lists::ListCursor;
use super::log::LogEntry;
use super::subscriber::{ResumePosition, Stage, Subscriber, SubscriberId};
use super::{Ring, RingPoll, STALL_TIMEOUT};

impl Ring {
    /// Adds a subscriber at its position. Whatever it needs that the ring lacks becomes demand for the
    /// reflector.
    ///
    /// Revisions of different histories are not comparable. A subscriber with an older history is sent
    /// `Restored` first, and then counts as empty.
    pub fn subscribe(&mut self, id: SubscriberId, position: ResumePosition) {
        let ResumePosition { history, after, writer } = position;
        let mut subscriber = Subscriber {
            history,
            reached: after,
            writer,
            needs_digest: false,
            stage: Stage::Log,
            knows_history: true,
            stalled_since: None,
        };
        self.assign_initial_stage(&mut subscriber);
        self.subscribers.insert(id, subscriber);
        self.has_new_demand = true;
    }

    /// Removes a subscriber.
    pub fn unsubscribe(&mut self, id: SubscriberId) {
        self.subscribers.remove(&id);
    }

    /// Removes all subscribers.
    pub(crate) fn end(&mut self) {
        self.subscribers.clear();
    }

    /// Returns a subscriber's next message and advances its position.
    pub fn next(&mut self, id: SubscriberId) -> RingPoll {
        let Some(mut subscriber) = self.subscribers.get(&id).copied() else { return RingPoll::Behind };
        let before = subscriber.stage;
        let next = self.advance(&mut subscriber);
        if let RingPoll::Message(_) = next {
            subscriber.stalled_since = None;
        }
        self.has_new_demand |= subscriber.stage != before;
        self.subscribers.insert(id, subscriber);
        next
    }

    /// The next statement for a passive reader at `position`, which is then advanced.
    ///
    /// The ring keeps no state for such a reader, so it creates no demand. It is `Behind` wherever a subscriber
    /// would be sent a backfill, a list, a new history or another release, and once no subscriber is left.
    pub fn next_passive(&self, position: &mut ResumePosition) -> RingPoll {
        let has_release = |release| position.writer == ContentRelease::Release(release);
        let is_same_content = position.history == self.history && self.release().is_none_or(has_release);
        let Some(after) = position.after.filter(|_| is_same_content) else { return RingPoll::Behind };
        match self.log.next_after(after) {
            Some(entry) => {
                position.after = Some(entry.to);
                RingPoll::Message(entry.message.clone())
            }
            None if self.is_caught_up(after) && !self.subscribers.is_empty() => RingPoll::Nothing,
            None => RingPoll::Behind,
        }
    }

    fn advance(&self, subscriber: &mut Subscriber) -> RingPoll {
        if subscriber.history > self.history {
            return RingPoll::Nothing;
        }
        if !std::mem::replace(&mut subscriber.knows_history, true) {
            return RingPoll::Message(Arc::new(FeedMessage::Restored(self.history)));
        }
        if let Some(message) = self.next_release_notice(subscriber) {
            return RingPoll::Message(message);
        }
        if let Some(message) = self.next_statement(subscriber) {
            return RingPoll::Message(message);
        }
        match subscriber.stage {
            Stage::Lagged => RingPoll::Behind,
            Stage::Backfill | Stage::NextList => RingPoll::Nothing,
            Stage::List(cursor) => self.next_chunk(subscriber, cursor),
            Stage::Log if subscriber.reached.is_some_and(|reached| self.is_caught_up(reached)) => {
                RingPoll::Nothing
            }
            Stage::Log if subscriber.reached <= self.expired_at => {
                self.assign_list(subscriber);
                match subscriber.stage {
                    Stage::List(cursor) => self.next_chunk(subscriber, cursor),
                    Stage::Log | Stage::Backfill | Stage::NextList | Stage::Lagged => RingPoll::Nothing,
                }
            }
            Stage::Log => RingPoll::Behind,
        }
    }

    /// The statement that continues from the subscriber's position. None in the middle of a list, after which
    /// the subscriber will be at the list's revision.
    fn next_statement(&self, subscriber: &mut Subscriber) -> Option<Arc<FeedMessage>> {
        if matches!(subscriber.stage, Stage::List(ListCursor { seq: 1.., .. }) | Stage::Lagged) {
            return None;
        }
        let reached = subscriber.reached?;
        let from_main = self.log.next_after(reached).map(|next| (next, Stage::Log));
        let next = from_main.or_else(|| Some((self.backfill.next_after(reached)?, Stage::Backfill)));
        let (&LogEntry { ref message, to, .. }, stage) = next?;
        subscriber.reached = Some(to);
        let needs_list = matches!(subscriber.stage, Stage::List(_)) && Some(to) <= self.expired_at;
        if !needs_list {
            subscriber.stage = stage;
        }
        Some(message.clone())
    }

    fn next_chunk(&self, subscriber: &mut Subscriber, cursor: ListCursor) -> RingPoll {
        let Some(message) = self.lists.chunk(cursor) else { return RingPoll::Nothing };
        if cursor.seq == 0 && !self.lists.is_newer_than(cursor.list, subscriber.reached) {
            self.assign_log(subscriber);
            return RingPoll::Nothing;
        }
        subscriber.stage = Stage::List(ListCursor { seq: cursor.seq + 1, ..cursor });
        if let FeedMessage::List(chunk) = &**message
            && chunk.is_last
        {
            // Continue with the log. The ring may already have evicted the statements that follow the list.
            subscriber.reached = subscriber.reached.max(Some(chunk.at));
            subscriber.writer = ContentRelease::Unknown;
            subscriber.needs_digest = false;
            self.assign_log(subscriber);
        }
        RingPoll::Message(message.clone())
    }

    /// Chooses the stage of a subscriber in the current history.
    pub(super) fn assign_stage(&self, subscriber: &mut Subscriber) {
        let is_covered = subscriber.reached.is_some_and(|reached| self.log.continues_from(reached));
        if !is_covered && subscriber.reached <= self.expired_at {
            self.assign_list(subscriber);
        } else {
            self.assign_log(subscriber);
        }
    }

    fn assign_log(&self, subscriber: &mut Subscriber) {
        let is_covered = |reached| self.is_caught_up(reached) || self.log.continues_from(reached);
        let is_covered = subscriber.reached.is_some_and(is_covered);
        subscriber.stage = if is_covered { Stage::Log } else { Stage::Backfill };
    }

    pub(super) fn assign_list(&self, subscriber: &mut Subscriber) {
        let start_cursor = self.lists.start_cursor(subscriber.reached);
        subscriber.stage = start_cursor.map_or(Stage::NextList, Stage::List);
        subscriber.stalled_since = None;
    }

    /// Applies `assign` to the subscribers in the current history that match `filter`.
    pub(super) fn reassign_where(
        &mut self,
        filter: impl Fn(&Self, &Subscriber) -> bool,
        assign: impl Fn(&Self, &mut Subscriber),
    ) {
        let mut subscribers = std::mem::take(&mut self.subscribers);
        for subscriber in subscribers.values_mut() {
            if subscriber.history == self.history && filter(self, subscriber) {
                assign(self, subscriber);
            }
        }
        self.subscribers = subscribers;
        self.has_new_demand = true;
    }

    /// Assigns a stage to a subscriber when it subscribes or the history changes. One with a newer history
    /// waits until the feed has switched to it.
    pub(super) fn assign_initial_stage(&self, subscriber: &mut Subscriber) {
        if subscriber.history < self.history {
            let history = self.history;
            *subscriber = Subscriber {
                history,
                reached: None,
                writer: ContentRelease::Unknown,
                needs_digest: false,
                stage: Stage::Log,
                knows_history: false,
                stalled_since: None,
            };
        }
        if subscriber.history == self.history {
            self.assign_stage(subscriber);
        }
    }

    /// Drops the subscribers that have left a list chunk or backfill statement unread for `STALL_TIMEOUT`.
    pub(super) fn drop_stalled(&mut self) {
        for subscriber in self.subscribers.values_mut() {
            let has_more = match subscriber.stage {
                Stage::List(cursor) => self.lists.chunk(cursor).is_some(),
                Stage::Backfill => {
                    subscriber.reached.is_some_and(|reached| self.backfill.continues_from(reached))
                }
                Stage::Log | Stage::NextList | Stage::Lagged => false,
            };
            subscriber.stalled_since = has_more.then(|| subscriber.stalled_since.unwrap_or(self.now));
            if subscriber.stalled_since.is_some_and(|since| self.now.saturating_sub(since) >= STALL_TIMEOUT) {
                subscriber.stage = Stage::Lagged;
                subscriber.stalled_since = None;
            }
        }
    }
}
