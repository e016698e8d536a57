//! Derives the feed's next upstream reads from the subscribers' positions and the reads already in flight.

use weir_core::{History, ResourceVersion};

use super::Ring;
use super::lists::Place;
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
    pub rewritten: bool,
}

// === impl Ring ===

impl Ring {
    /// The demand that no read in flight will satisfy.
    pub fn demand(&self) -> SubscriberDemand {
        let after_doubts = self.doubted.map(History::next).filter(|next| *next > self.history);
        let mut wanted = SubscriberDemand {
            history: after_doubts,
            rewritten: self.is_rewritten(),
            ..SubscriberDemand::default()
        };
        let known = self.vouched.max(self.position.unwrap_or(ResourceVersion::MAX));
        for subscriber in self.subscribers.values() {
            if subscriber.history != self.history {
                let newer = Some(subscriber.history).filter(|history| *history > self.history);
                wanted.history = wanted.history.max(newer);
                continue;
            }
            wanted.list |= subscriber.stage == Stage::NextList && !self.lists.is_reading();
            let Some(reached) = subscriber.reached else { continue };
            if subscriber.is_backfilled() && self.lacks_log_from(reached) {
                wanted.log = Some(wanted.log.map_or(reached, |lowest| lowest.min(reached)));
            }
            if reached > known {
                wanted.ahead = wanted.ahead.max(Some(reached));
            }
        }
        wanted
    }

    /// Whether there has been new demand since the last call.
    pub fn take_new_demand(&mut self) -> bool {
        std::mem::take(&mut self.wants_more)
    }

    /// The subscribers in the current history.
    pub(super) fn present(&self) -> impl Iterator<Item = &Subscriber> {
        self.subscribers.values().filter(|subscriber| subscriber.history == self.history)
    }

    /// The positions of the subscribers that the current backfill serves. Others may need an earlier one.
    pub(super) fn backfill_readers(&self) -> impl Iterator<Item = ResourceVersion> {
        let backfilled = self.present().filter(|subscriber| subscriber.is_backfilled());
        let is_read_by = |reached: &ResourceVersion| {
            self.backfilled.is_some_and(|at| *reached >= at) || self.backfill.leads_from(*reached)
        };
        backfilled.filter_map(|subscriber| subscriber.reached).filter(is_read_by)
    }

    pub(super) fn list_readers(&self) -> Vec<Place> {
        let place = |subscriber: &Subscriber| match subscriber.stage {
            Stage::List(place) => Some(place),
            Stage::Log | Stage::Backfill | Stage::NextList | Stage::Passed => None,
        };
        self.present().filter_map(place).collect()
    }

    /// Whether `position` is at or ahead of the main watch.
    pub(super) fn is_level(&self, position: ResourceVersion) -> bool {
        self.position.is_some_and(|main| position >= main)
    }

    pub(super) fn leads_from(&self, position: ResourceVersion) -> bool {
        self.log.leads_from(position) || self.backfill.leads_from(position)
    }

    pub(super) fn lacks_log_from(&self, position: ResourceVersion) -> bool {
        let is_coming = self.backfilled.is_some_and(|at| at <= position);
        !is_coming && !self.is_level(position) && !self.leads_from(position)
    }
}

// === impl SubscriberDemand ===

impl SubscriberDemand {
    /// Whether there is no demand.
    pub fn is_nothing(&self) -> bool {
        *self == Self::default()
    }
}
