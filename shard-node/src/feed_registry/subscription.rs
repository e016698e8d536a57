//! A subscription to a feed of this process.

use std::sync::Arc;

use tokio::sync::watch;
use weir_core::message::FeedMessage;
use weir_core::mirror::MirrorFacts;

use super::RunningFeed;
use crate::feed::handle::FeedHandle;
use crate::feed::ring::{ResumePosition, RingPoll};
use crate::feed::subscription::Subscription;
use crate::supervised::usage::UsageGuard;

/// A message from a feed to a subscriber.
#[derive(Clone, Debug)]
pub(crate) enum FeedUpdate {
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
    reader: Reader,
    facts: watch::Receiver<Option<Arc<MirrorFacts>>>,
}

/// The way in which a subscription reads the ring.
#[derive(Debug)]
enum Reader {
    /// The feed fetches whatever this subscriber lacks, and keeps running for it.
    Subscriber { subscription: Subscription, _in_use: UsageGuard },
    /// The feed does not know of this reader.
    Passive(ResumePosition),
}

impl Reader {
    async fn next(&mut self, feed: &FeedHandle) -> RingPoll {
        match self {
            Self::Subscriber { subscription, .. } => subscription.next().await,
            Self::Passive(position) => feed.next_passive(position).await,
        }
    }
}

impl LocalSubscription {
    pub(super) fn new(feed: Arc<RunningFeed>, position: ResumePosition, in_use: UsageGuard) -> Self {
        let reader = Reader::Subscriber { subscription: feed.handle.open(position), _in_use: in_use };
        Self::with_reader(feed, reader)
    }

    /// A subscription that causes no request to upstream and does not keep the feed running. `None` unless
    /// the feed's ring continues from `position`.
    pub(crate) fn passive(feed: Arc<RunningFeed>, position: ResumePosition) -> Option<Self> {
        feed.handle.accepts_passive(position).then(|| Self::with_reader(feed, Reader::Passive(position)))
    }

    fn with_reader(feed: Arc<RunningFeed>, reader: Reader) -> Self {
        let mut facts = feed.handle.facts();
        // Deliver the current facts as the first update.
        facts.mark_changed();
        Self { feed, reader, facts }
    }

    /// The feed.
    pub fn feed(&self) -> &Arc<RunningFeed> {
        &self.feed
    }

    /// Waits for the next message. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<FeedUpdate, SubscriberLagged> {
        loop {
            tokio::select! {
                biased;
                Ok(()) = self.facts.changed() => {
                    if let Some(facts) = self.facts.borrow_and_update().clone() {
                        return Ok(FeedUpdate::Facts(facts));
                    }
                }
                next = self.reader.next(&self.feed.handle) => match next {
                    RingPoll::Message(message) => return Ok(FeedUpdate::Message(message)),
                    RingPoll::Nothing => {}
                    RingPoll::Behind => return Err(SubscriberLagged),
                }
            }
        }
    }
}
