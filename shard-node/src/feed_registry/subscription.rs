//! A subscription to a feed of this process.

use std::sync::Arc;

use tokio::sync::watch;
use weir_core::message::FeedMessage;
use weir_core::mirror::MirrorFacts;

use super::RunningFeed;
use crate::feed::ring::{ResumePosition, RingPoll};
use crate::feed::subscription::Subscription;

/// A message from a feed to a subscriber.
#[derive(Clone, Debug)]
pub enum FeedUpdate {
    /// A log statement, list chunk or control message, for all slots.
    Message(Arc<FeedMessage>),
    /// Updated facts about the mirror.
    Facts(Arc<MirrorFacts>),
}

/// The subscriber fell behind the feed's ring, and has to resubscribe from its own position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the subscriber fell behind the feed's buffer")]
pub struct SubscriberLagged;

/// A subscription held by a local subscriber or by the stream to a remote one. Unsubscribes on drop.
#[derive(Debug)]
pub struct LocalSubscription {
    feed: Arc<RunningFeed>,
    subscription: Subscription,
    facts: watch::Receiver<Option<Arc<MirrorFacts>>>,
}

impl LocalSubscription {
    pub(super) fn new(feed: Arc<RunningFeed>, position: ResumePosition) -> Self {
        let mut facts = feed.handle.facts();
        // Deliver the current facts as the first update.
        facts.mark_changed();
        Self { subscription: feed.handle.open(position), facts, feed }
    }

    /// The feed.
    pub fn feed(&self) -> &Arc<RunningFeed> {
        &self.feed
    }

    /// Waits for the next message. Cancel safe.
    pub async fn next(&mut self) -> Result<FeedUpdate, SubscriberLagged> {
        loop {
            tokio::select! {
                biased;
                Ok(()) = self.facts.changed() => {
                    if let Some(facts) = self.facts.borrow_and_update().clone() {
                        return Ok(FeedUpdate::Facts(facts));
                    }
                }
                next = self.subscription.next() => match next {
                    RingPoll::Message(message) => return Ok(FeedUpdate::Message(message)),
                    RingPoll::Nothing => {}
                    RingPoll::Behind => return Err(SubscriberLagged),
                }
            }
        }
    }
}
