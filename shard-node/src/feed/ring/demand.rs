//! Derives the feed's next upstream reads from the subscribers' positions and the reads already in flight.

use weir_core::{History, ResourceVersion};

use super::Ring;
use super::lists::ListCursor;
use super::subscriber::{Stage, Subscriber};

/// The combined demand of all subscribers, excluding what a read in flight will supply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SubscriberDemand {
    /// A history to switch to, because the feed missed a restore or its own history was invalidated.
    pub history: Option<History>,
    /// A backfill from this revision up to the main watch. If there is no main watch yet, it can start here.
    pub log: Option<ResourceVersion>,
    /// A list.
    pub list: bool,
    /// The position of a subscriber that is ahead of both the feed and upstream's last known revision.
    pub ahead: Option<ResourceVersion>,
    /// Whether a subscriber holds objects serialized by a release other than the current one.
    pub(crate) rewritten: bool,
}

impl Ring {
    /// The demand that no read in flight will satisfy.
    pub fn demand(&self) -> SubscriberDemand {
        let after_invalidation = self.invalidated.map(History::next).filter(|next| *next > self.history);
        let mut demand = SubscriberDemand {
            history: after_invalidation,
            rewritten: self.has_release_mismatch(),
            ..SubscriberDemand::default()
        };
        let known = self.confirmed_revision.max(self.position.unwrap_or(ResourceVersion::MAX));
        for subscriber in self.subscribers.values() {
            if subscriber.history != self.history {
                let newer = Some(subscriber.history).filter(|history| *history > self.history);
                demand.history = demand.history.max(newer);
                continue;
            }
            demand.list |= subscriber.stage == Stage::NextList && !self.lists.is_fetching();
            let Some(reached) = subscriber.reached else { continue };
            if subscriber.needs_backfill() && self.has_gap_after(reached) {
                demand.log = Some(demand.log.map_or(reached, |lowest| lowest.min(reached)));
            }
            if reached > known {
                demand.ahead = demand.ahead.max(Some(reached));
            }
        }
        demand
    }

    /// Whether there has been new demand since the last call.
    pub fn take_new_demand(&mut self) -> bool {
        std::mem::take(&mut self.has_new_demand)
    }

    /// The subscribers in the current history.
    pub(super) fn current_subscribers(&self) -> impl Iterator<Item = &Subscriber> {
        self.subscribers.values().filter(|subscriber| subscriber.history == self.history)
    }

    /// The positions of the subscribers that the current backfill serves. Others may need an earlier one.
    pub(super) fn backfill_readers(&self) -> impl Iterator<Item = ResourceVersion> {
        let backfilled = self.current_subscribers().filter(|subscriber| subscriber.needs_backfill());
        let is_read_by = |reached: &ResourceVersion| {
            self.backfill_position.is_some_and(|at| *reached >= at) || self.backfill.continues_from(*reached)
        };
        backfilled.filter_map(|subscriber| subscriber.reached).filter(is_read_by)
    }

    pub(super) fn list_readers(&self) -> Vec<ListCursor> {
        let cursor = |subscriber: &Subscriber| match subscriber.stage {
            Stage::List(cursor) => Some(cursor),
            Stage::Log | Stage::Backfill | Stage::NextList | Stage::Lagged => None,
        };
        self.current_subscribers().filter_map(cursor).collect()
    }

    /// Whether `position` is at or ahead of the main watch.
    pub(super) fn is_caught_up(&self, position: ResourceVersion) -> bool {
        self.position.is_some_and(|main| position >= main)
    }

    pub(super) fn continues_from(&self, position: ResourceVersion) -> bool {
        self.log.continues_from(position) || self.backfill.continues_from(position)
    }

    pub(super) fn has_gap_after(&self, position: ResourceVersion) -> bool {
        let is_in_flight = self.backfill_position.is_some_and(|at| at <= position);
        !is_in_flight && !self.is_caught_up(position) && !self.continues_from(position)
    }
}

impl SubscriberDemand {
    /// Whether there is no demand.
    pub(crate) fn is_nothing(&self) -> bool {
        *self == Self::default()
    }
}
