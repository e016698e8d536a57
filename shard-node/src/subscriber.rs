//! The task that carries a feed's messages to one node of the same process. It ends when it is dropped, and leaves the feed.
//!
//! What the node has, and nothing else, says where it subscribes: another feed, or a copy of a replica, may have moved it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::warn;
use weir_core::message::{FeedMessage, Unanswered};
use weir_core::statement::Gap;

use crate::feed::consistency::{ChecksumQuery, REPLICA_POLL_INTERVAL, ReplicaChecksum, Replicas};
use crate::feed::handle::FeedHandle;
use crate::feed::ring::{Next, Standing, SubscriberId};
use crate::feed::subscription::Subscription;
use crate::node::cell::{NodeCell, Outline};

/// How often a quiet window moves with time; its shortest bound is 75 s.
const TRIM_EVERY: Duration = Duration::from_secs(5);

/// A shard in this process, as a feed compares it with upstream.
#[derive(Debug)]
pub(crate) struct LocalReplica(pub(crate) Arc<NodeCell>);

/// Carries messages until the task is dropped. `started` is the zero of the node's clock.
pub async fn run(feed: Arc<FeedHandle>, node: Arc<NodeCell>, id: SubscriberId, started: Instant) {
    feed.consistency().add_replicas(Arc::new(LocalReplica(node.clone())));
    let subscription = Subscription::new(feed, id, standing(&node));
    let mut trim = tokio::time::interval(TRIM_EVERY);
    trim.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            _ = trim.tick() => node.trim(started.elapsed()),
            next = subscription.next() => match next {
                Next::Message(message) => {
                    if !take(&node, &message, started).await {
                        subscription.again(standing(&node));
                    }
                }
                Next::Nothing => {}
                Next::Behind => {
                    warn!(subscriber = id.0, "feed went past a shard, subscribing again");
                    subscription.again(standing(&node));
                }
            }
        }
    }
}

/// What a node has.
pub fn standing(node: &NodeCell) -> Standing {
    let Outline { history, window, writer, source: _ } = node.outline();
    Standing { history, after: window.map(|window| window.frontier), writer }
}

/// Hands a message to the node. False if it did not lead the node on, which then has to subscribe again.
async fn take(node: &NodeCell, message: &FeedMessage, started: Instant) -> bool {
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
                    Err(Unanswered::NotReached { .. }) => tokio::time::sleep(REPLICA_POLL_INTERVAL).await,
                    Err(_) => return None,
                }
            }
        })]
    }
}
