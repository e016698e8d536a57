//! Counts and sheds the events in a feed's ring.
//!
//! An object that a store holds too counts twice. That costs little, because rings are shed first. Below the
//! limit, a ring keeps statements that all have read, for nodes that reconnect and local replicas that start.

use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::feed::handle::FeedHandle;
use crate::feed::ring::{Retention, Ring};

/// The time within which a healthy reader takes a statement.
const DELIVERY_TIME: Duration = Duration::from_secs(5);

/// Two steps of the ring's clock, so that a passive reader that keeps up never loses a statement.
const MIN_PASSIVE_DELAY: Duration = Duration::from_secs(2);

/// The ring of a feed that runs in this process.
#[derive(Clone, Debug)]
pub(crate) struct CountedRing {
    feed: Weak<FeedHandle>,
    /// How long statements stay for the readers whose positions the ring does not know.
    passive_delay: Duration,
}

impl CountedRing {
    /// The ring of a feed that only the stores of this process read.
    pub(crate) fn private(feed: &Arc<FeedHandle>) -> Self {
        Self { feed: Arc::downgrade(feed), passive_delay: Duration::ZERO }
    }

    /// The ring of a shard node's feed, which the local replicas of proxies read passively.
    pub(crate) fn shared(feed: &Arc<FeedHandle>) -> Self {
        Self { passive_delay: DELIVERY_TIME, ..Self::private(feed) }
    }

    pub(super) fn bytes(&self) -> usize {
        self.feed.upgrade().map_or(0, |feed| feed.with_ring(Ring::event_bytes))
    }

    /// Drops statements that all have read until `wanted` bytes are freed. Returns the bytes freed.
    pub(super) fn drop_read(&self, wanted: usize) -> usize {
        self.shed(Retention { read: self.passive_delay, unread: Duration::MAX }, wanted)
    }

    /// Like [`Self::drop_read`], but also drops the statements that slow readers still need.
    pub(super) fn drop_overdue(&self, wanted: usize) -> usize {
        self.shed(
            Retention { read: self.passive_delay.min(MIN_PASSIVE_DELAY), unread: DELIVERY_TIME },
            wanted,
        )
    }

    fn shed(&self, retention: Retention, wanted: usize) -> usize {
        self.feed.upgrade().map_or(0, |feed| feed.update_ring(|ring| ring.shed(retention, wanted)))
    }
}
