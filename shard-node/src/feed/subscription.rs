//! A subscriber's handle to a feed in the same process. It unsubscribes on drop, so that the feed never waits
//! for a subscriber whose task or stream is gone.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::handle::FeedHandle;
use super::ring::{ResumePosition, RingPoll, SubscriberId};

/// One subscriber.
#[derive(Debug)]
pub(crate) struct Subscription {
    feed: Arc<FeedHandle>,
    id: SubscriberId,
}

impl FeedHandle {
    /// Opens a subscription, which unsubscribes on drop.
    pub(crate) fn open(self: &Arc<Self>, position: ResumePosition) -> Subscription {
        let id = SubscriberId(self.next_id.fetch_add(1, Ordering::Relaxed));
        Subscription::new(self.clone(), id, position)
    }
}

impl Subscription {
    /// Subscribes with an id that must be unique within the feed.
    pub(crate) fn new(feed: Arc<FeedHandle>, id: SubscriberId, position: ResumePosition) -> Self {
        feed.subscribe(id, position);
        Self { feed, id }
    }

    /// Waits for the next message. Cancel safe.
    pub(crate) async fn next(&self) -> RingPoll {
        self.feed.next(self.id).await
    }

    /// Resubscribes from the subscriber's current position, after [`RingPoll::Behind`] or a gap.
    pub(crate) fn resubscribe(&self, position: ResumePosition) {
        self.feed.subscribe(self.id, position);
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.feed.unsubscribe(self.id);
    }
}
