//! A simulated shard node: the real node, subscribed to one feed at a time or to all of them.

use weir_core::SlotSet;
use weir_core::message::FeedMessage;
use weir_core::release::ContentRelease;
use weir_proxy::NodeIndex;
use weir_shard_node::{MirrorShard, Outgoing, ResumePosition, RingPoll, StoreTime, SubscriberId};

use crate::coverage::Coverage;
use crate::feed::Feed;
use crate::settings::Settings;

/// A node and its subscriptions.
#[derive(Debug)]
pub(crate) struct Shard {
    pub(crate) node: MirrorShard,
    pub(crate) slots: SlotSet,
    /// Identifies this start among those of all nodes.
    pub(crate) incarnation: usize,
    /// The proxies' index for it.
    pub(crate) number: NodeIndex,
    /// Whether it is a store of the local replica, and so no subscriber.
    pub(crate) is_local: bool,
    id: SubscriberId,
    /// Which feed it subscribes to; `None` if to all.
    pub(crate) feed: Option<usize>,
    /// Whether it is subscribed, by feed.
    subscribed: Vec<bool>,
}

impl Shard {
    /// Creates an empty node.
    pub(crate) fn new(ordinal: usize, incarnation: usize, slots: SlotSet, settings: &Settings) -> Self {
        Self {
            node: MirrorShard::new(slots, settings.window),
            slots,
            incarnation,
            number: settings.number(ordinal, incarnation),
            is_local: settings.is_local(ordinal),
            id: SubscriberId(ordinal as u64),
            feed: (!settings.follows_all_feeds).then_some(0),
            subscribed: vec![false; settings.feeds],
        }
    }

    /// Applies a feed's next message. `None` if there is none, or if the node follows another feed.
    pub(crate) fn pull(
        &mut self,
        index: usize,
        feed: &mut Feed,
        now: StoreTime,
        coverage: &mut Coverage,
    ) -> Option<Vec<Outgoing>> {
        if self.feed.is_some_and(|own| own != index) {
            return None;
        }
        if !std::mem::replace(&mut self.subscribed[index], true) {
            let after = self.node.window().map(|window| window.frontier);
            feed.ring.subscribe(
                self.id,
                ResumePosition {
                    history: self.node.store().history(),
                    after,
                    writer: ContentRelease::Unknown,
                },
            );
            return Some(Vec::new());
        }
        match feed.ring.next(self.id) {
            RingPoll::Nothing => feed.ring.take_new_demand().then(Vec::new),
            RingPoll::Behind => {
                coverage.overruns += 1;
                self.subscribed[index] = false;
                Some(Vec::new())
            }
            RingPoll::Message(message) => Some(self.apply(&message, index, now, coverage)),
        }
    }

    fn apply(
        &mut self,
        message: &FeedMessage,
        index: usize,
        now: StoreTime,
        coverage: &mut Coverage,
    ) -> Vec<Outgoing> {
        coverage.relists += usize::from(matches!(message, FeedMessage::List(chunk) if chunk.is_last));
        let outgoing = self.node.on_feed(message.narrowed(&self.slots), now);
        let outgoing = outgoing.expect("a ring delivers no gaps");
        if let FeedMessage::List(chunk) = message
            && chunk.is_last
        {
            // The store may have ignored the list and dropped its staged chunks.
            let frontier = self.node.window().map(|window| window.frontier);
            self.subscribed[index] = frontier >= Some(chunk.at);
        }
        outgoing
    }

    /// Unsubscribes from all feeds.
    pub(crate) fn leave(&mut self, feeds: &mut [Feed]) {
        for (feed, is_subscribed) in feeds.iter_mut().zip(&mut self.subscribed) {
            feed.ring.unsubscribe(self.id);
            *is_subscribed = false;
        }
    }

    /// Switches to a feed, or resubscribes to it.
    pub(crate) fn switch_feed(&mut self, index: usize, feeds: &mut [Feed], coverage: &mut Coverage) {
        match &mut self.feed {
            // A local replica stays with one feed.
            _ if self.is_local => {}
            None => self.subscribed[index] = false,
            Some(own) => {
                coverage.changed_feed += usize::from(*own != index);
                *own = index;
                self.leave(feeds);
            }
        }
    }
}
