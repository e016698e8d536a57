//! The task that delivers a feed's messages to one shard in the same process. Dropping it unsubscribes.
//!
//! The subscription's position comes only from the store's content, because another feed or a copy of a
//! replica may have advanced it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;
use tracing::warn;
use weir_core::message::{FeedMessage, ShardReadError};
use weir_daemon::aligned_interval;

use crate::feed::consistency::{ChecksumQuery, REPLICA_POLL_INTERVAL, ReplicaChecksum, Replicas};
use crate::feed::handle::FeedHandle;
use crate::feed::ring::{ResumePosition, RingPoll, SubscriberId};
use crate::feed::subscription::Subscription;
use crate::shard::cell::{ShardCell, StoreStatus};

/// The interval at which a quiet window is trimmed; its shortest age bound is 75 s.
pub(super) const TRIM_INTERVAL: Duration = Duration::from_secs(5);

/// A shard in this process, as a feed compares it with upstream.
#[derive(Debug)]
pub(crate) struct LocalReplica(pub(crate) Arc<ShardCell>);

/// Delivers messages until dropped. `started` is the epoch of the store's clock.
pub(crate) async fn run(feed: Arc<FeedHandle>, cell: Arc<ShardCell>, id: SubscriberId, started: Instant) {
    feed.consistency().add_replicas(Arc::new(LocalReplica(cell.clone())));
    let subscription = Subscription::new(feed, id, resume_position(&cell));
    let mut trim = aligned_interval(TRIM_INTERVAL);
    loop {
        tokio::select! {
            biased;
            _ = trim.tick() => cell.trim(started.elapsed()),
            next = subscription.next() => match next {
                RingPoll::Message(message) => {
                    if !apply(&cell, message.narrowed(&cell.slots()), started).await {
                        subscription.resubscribe(resume_position(&cell));
                    }
                }
                RingPoll::Nothing => {}
                RingPoll::Behind => {
                    warn!(subscriber = id.0, "shard fell behind the feed's ring, resubscribing");
                    subscription.resubscribe(resume_position(&cell));
                }
            }
        }
    }
}

/// The history, position and writer from which a shard subscribes.
pub(crate) fn resume_position(cell: &ShardCell) -> ResumePosition {
    let StoreStatus { history, window, writer, source: _ } = cell.status();
    ResumePosition { history, after: window.map(|window| window.frontier), writer }
}

/// Applies a message for the shard's slots. Returns false if it has to resubscribe.
pub(super) async fn apply(cell: &ShardCell, message: FeedMessage, started: Instant) -> bool {
    let ends_list_at = match &message {
        FeedMessage::Written(written) => return cell.on_written(written).await,
        FeedMessage::List(chunk) => chunk.is_last.then_some(chunk.at),
        FeedMessage::Statement(_) | FeedMessage::Restored(_) => None,
    };
    if let Err(gap) = cell.on_feed(message, started.elapsed()) {
        warn!(%gap, "feed has a gap, resubscribing");
        return false;
    }
    ends_list_at.is_none_or(|at| cell.window().is_some_and(|window| window.frontier >= at))
}

impl Replicas for LocalReplica {
    fn checksums(&self, query: &ChecksumQuery) -> Vec<BoxFuture<'static, Option<ReplicaChecksum>>> {
        let cell = self.0.clone();
        let ChecksumQuery { history, revision, .. } = *query;
        vec![Box::pin(async move {
            loop {
                match cell.checksum(history, revision).await {
                    Ok(checksum) => {
                        return Some(ReplicaChecksum { slots: cell.slots(), checksum });
                    }
                    Err(ShardReadError::NotReached { .. }) => tokio::time::sleep(REPLICA_POLL_INTERVAL).await,
                    Err(_) => return None,
                }
            }
        })]
    }
}
