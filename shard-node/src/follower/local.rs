//! The task that delivers a feed's messages to one shard in the same process. Dropping it unsubscribes.
//!
//! The subscription's position comes only from the store's content, because another feed or a copy of a
//! replica may have advanced it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::warn;
use weir_core::message::{FeedMessage, ShardReadError};
use weir_core::statement::Gap;

use crate::feed::consistency::{ChecksumQuery, REPLICA_POLL_INTERVAL, ReplicaChecksum, Replicas};
use crate::feed::handle::FeedHandle;
use crate::feed::ring::{ResumePosition, RingPoll, SubscriberId};
use crate::feed::subscription::Subscription;
use crate::shard::cell::{ShardCell, StoreStatus};

/// The interval at which a quiet window is trimmed; its shortest age bound is 75 s.
const TRIM_EVERY: Duration = Duration::from_secs(5);

/// A shard in this process, as a feed compares it with upstream.
#[derive(Debug)]
pub(crate) struct LocalReplica(pub(crate) Arc<ShardCell>);

/// Delivers messages until dropped. `started` is the epoch of the store's clock.
pub async fn run(feed: Arc<FeedHandle>, node: Arc<ShardCell>, id: SubscriberId, started: Instant) {
    feed.consistency().add_replicas(Arc::new(LocalReplica(node.clone())));
    let subscription = Subscription::new(feed, id, standing(&node));
    let mut trim = tokio::time::interval(TRIM_EVERY);
    trim.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            _ = trim.tick() => node.trim(started.elapsed()),
            next = subscription.next() => match next {
                RingPoll::Message(message) => {
                    if !take(&node, &message, started).await {
                        subscription.resubscribe(standing(&node));
                    }
                }
                RingPoll::Nothing => {}
                RingPoll::Behind => {
                    warn!(subscriber = id.0, "feed went past a shard, subscribing again");
                    subscription.resubscribe(standing(&node));
                }
            }
        }
    }
}

/// The history, position and writer from which a shard subscribes.
pub fn standing(node: &ShardCell) -> ResumePosition {
    let StoreStatus { history, window, writer, source: _ } = node.status();
    ResumePosition { history, after: window.map(|window| window.frontier), writer }
}

/// Applies a message. Returns false if the shard has to resubscribe.
async fn take(node: &ShardCell, message: &FeedMessage, started: Instant) -> bool {
    if let FeedMessage::Written(written) = message {
        return node.on_written(written).await;
    }
    let taken = node.on_feed(message.narrowed(&node.slots()), started.elapsed());
    if let Err(Gap { position, after }) = taken {
        warn!(%position, %after, "feed has a gap, subscribing again");
        return false;
    }
    match message {
        FeedMessage::List(chunk) if chunk.is_last => {
            node.window().is_some_and(|window| window.frontier >= chunk.at)
        }
        FeedMessage::List(_)
        | FeedMessage::Statement(_)
        | FeedMessage::Restored(_)
        | FeedMessage::Written(_) => true,
    }
}

// === impl LocalReplica ===

impl Replicas for LocalReplica {
    fn checksums(&self, query: &ChecksumQuery) -> Vec<BoxFuture<'static, Option<ReplicaChecksum>>> {
        let cell = self.0.clone();
        let ChecksumQuery { history, revision, .. } = *query;
        vec![Box::pin(async move {
            loop {
                match cell.checksum(history, revision).await {
                    Ok(checksum) => {
                        return Some(ReplicaChecksum { slots: cell.slots(), checksum: Some(checksum) });
                    }
                    Err(ShardReadError::NotReached { .. }) => tokio::time::sleep(REPLICA_POLL_INTERVAL).await,
                    Err(_) => return None,
                }
            }
        })]
    }
}
