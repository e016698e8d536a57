//! Delivery: chooses each subscriber's next message from its position.

use std::sync::Arc;

use weir_core::message::FeedMessage;
use weir_core::release::Writer;

use super::lists::Place;
use super::log::Lead;
use super::subscriber::{ResumePosition, Stage, Subscriber, SubscriberId};
use super::{Ring, RingPoll, STALL_TIMEOUT};

// === impl Ring ===

impl Ring {
    /// Adds a subscriber at its position. Whatever it needs that the ring lacks becomes demand for the
    /// reader.
    ///
    /// Revisions of different histories are not comparable. A subscriber with an older history is sent
    /// `Restored` first, and then counts as empty.
    pub fn subscribe(&mut self, id: SubscriberId, standing: ResumePosition) {
        let ResumePosition { history, after, writer } = standing;
        let mut subscriber =
            Subscriber { history, reached: after, writer, stage: Stage::Log, is_told: true, idle: None };
        self.place_anew(&mut subscriber);
        self.subscribers.insert(id, subscriber);
        self.wants_more = true;
    }

    /// Removes a subscriber.
    pub fn unsubscribe(&mut self, id: SubscriberId) {
        self.subscribers.remove(&id);
    }

    /// Removes all subscribers.
    pub fn end(&mut self) {
        self.subscribers.clear();
    }

    /// Returns a subscriber's next message and advances its position.
    pub fn next(&mut self, id: SubscriberId) -> RingPoll {
        let Some(mut subscriber) = self.subscribers.get(&id).copied() else { return RingPoll::Behind };
        let before = subscriber.stage;
        let next = self.step(&mut subscriber);
        if let RingPoll::Message(_) = next {
            subscriber.idle = None;
        }
        self.wants_more |= subscriber.stage != before;
        self.subscribers.insert(id, subscriber);
        next
    }

    fn step(&self, subscriber: &mut Subscriber) -> RingPoll {
        if subscriber.history > self.history {
            return RingPoll::Nothing;
        }
        if !std::mem::replace(&mut subscriber.is_told, true) {
            return RingPoll::Message(Arc::new(FeedMessage::Restored(self.history)));
        }
        if let Some(message) = self.step_in_writing(subscriber) {
            return RingPoll::Message(message);
        }
        if let Some(message) = self.step_in_log(subscriber) {
            return RingPoll::Message(message);
        }
        match subscriber.stage {
            Stage::Passed => RingPoll::Behind,
            Stage::Backfill | Stage::NextList => RingPoll::Nothing,
            Stage::List(place) => self.step_in_list(subscriber, place),
            Stage::Log if subscriber.reached.is_some_and(|reached| self.is_level(reached)) => {
                RingPoll::Nothing
            }
            Stage::Log if subscriber.reached <= self.lost => {
                self.lead_to_list(subscriber);
                match subscriber.stage {
                    Stage::List(place) => self.step_in_list(subscriber, place),
                    Stage::Log | Stage::Backfill | Stage::NextList | Stage::Passed => RingPoll::Nothing,
                }
            }
            Stage::Log => RingPoll::Behind,
        }
    }

    /// The statement that continues from the subscriber's position. None in the middle of a list, after which
    /// the subscriber will be at the list's revision.
    fn step_in_log(&self, subscriber: &mut Subscriber) -> Option<Arc<FeedMessage>> {
        if matches!(subscriber.stage, Stage::List(Place { seq: 1.., .. }) | Stage::Passed) {
            return None;
        }
        let reached = subscriber.reached?;
        let from_main = self.log.lead_from(reached).map(|lead| (lead, Stage::Log));
        let lead = from_main.or_else(|| Some((self.backfill.lead_from(reached)?, Stage::Backfill)));
        let (Lead { message, to }, stage) = lead?;
        subscriber.reached = Some(to);
        let needs_list = matches!(subscriber.stage, Stage::List(_)) && Some(to) <= self.lost;
        if !needs_list {
            subscriber.stage = stage;
        }
        Some(message)
    }

    fn step_in_list(&self, subscriber: &mut Subscriber, place: Place) -> RingPoll {
        let Some(message) = self.lists.chunk(place) else { return RingPoll::Nothing };
        if place.seq == 0 && !self.lists.is_news(place.list, subscriber.reached) {
            self.place_in_log(subscriber);
            return RingPoll::Nothing;
        }
        subscriber.stage = Stage::List(Place { seq: place.seq + 1, ..place });
        if let FeedMessage::List(chunk) = &**message
            && chunk.is_last
        {
            // Continue with the log. The ring may already have evicted the statements that follow the list.
            subscriber.reached = subscriber.reached.max(Some(chunk.at));
            subscriber.writer = Writer::Unknown;
            self.place_in_log(subscriber);
        }
        RingPoll::Message(message.clone())
    }

    /// Chooses the stage of a subscriber in the current history.
    pub(super) fn place(&self, subscriber: &mut Subscriber) {
        let is_led = subscriber.reached.is_some_and(|reached| self.log.leads_from(reached));
        if !is_led && subscriber.reached <= self.lost {
            self.lead_to_list(subscriber);
        } else {
            self.place_in_log(subscriber);
        }
    }

    fn place_in_log(&self, subscriber: &mut Subscriber) {
        let is_led = |reached| self.is_level(reached) || self.log.leads_from(reached);
        let is_led = subscriber.reached.is_some_and(is_led);
        subscriber.stage = if is_led { Stage::Log } else { Stage::Backfill };
    }

    pub(super) fn lead_to_list(&self, subscriber: &mut Subscriber) {
        let beginning = self.lists.beginning(subscriber.reached);
        subscriber.stage = beginning.map_or(Stage::NextList, Stage::List);
        subscriber.idle = None;
    }

    /// Applies `place` to the subscribers in the current history that match `is_meant`.
    pub(super) fn place_where(
        &mut self,
        is_meant: impl Fn(&Self, &Subscriber) -> bool,
        place: impl Fn(&Self, &mut Subscriber),
    ) {
        let mut subscribers = std::mem::take(&mut self.subscribers);
        for subscriber in subscribers.values_mut() {
            if subscriber.history == self.history && is_meant(self, subscriber) {
                place(self, subscriber);
            }
        }
        self.subscribers = subscribers;
        self.wants_more = true;
    }

    /// Places a subscriber when it subscribes or the history changes. One with a newer history waits until
    /// the feed has switched to it.
    pub(super) fn place_anew(&self, subscriber: &mut Subscriber) {
        if subscriber.history < self.history {
            let history = self.history;
            *subscriber = Subscriber {
                history,
                reached: None,
                writer: Writer::Unknown,
                stage: Stage::Log,
                is_told: false,
                idle: None,
            };
        }
        if subscriber.history == self.history {
            self.place(subscriber);
        }
    }

    /// Drops the subscribers that have left a list chunk or backfill statement unread for `STALL_TIMEOUT`.
    pub(super) fn pass_idle(&mut self) {
        let (now, lists, backfill) = (self.now, &self.lists, &self.backfill);
        for subscriber in self.subscribers.values_mut() {
            let has_more = match subscriber.stage {
                Stage::List(place) => lists.chunk(place).is_some(),
                Stage::Backfill => subscriber.reached.is_some_and(|reached| backfill.leads_from(reached)),
                Stage::Log | Stage::NextList | Stage::Passed => false,
            };
            subscriber.idle = has_more.then(|| subscriber.idle.unwrap_or(now));
            if subscriber.idle.is_some_and(|since| now.saturating_sub(since) >= STALL_TIMEOUT) {
                subscriber.stage = Stage::Passed;
                subscriber.idle = None;
            }
        }
    }
}
