//! The task that delivers a feed's messages to the shards in the same process. Dropping it unsubscribes.
//!
//! The subscription's position comes only from the store's content, because another feed or a copy of a
//! replica may have advanced it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::time::Instant;
use tracing::warn;
use weir_core::message::{FeedMessage, ShardReadError};
use weir_core::statement::Gap;

use crate::feed::consistency::{ChecksumQuery, REPLICA_POLL_INTERVAL, ReplicaChecksum, Replicas};
use crate::feed::handle::FeedHandle;
use crate::feed::ring::{ResumePosition, RingPoll, SubscriberId};
use crate::feed::subscription::Subscription;
use crate::interval::delayed_interval;
use crate::shard::cell::{ShardCell, StoreStatus};

/// The interval at which a quiet window is trimmed; its shortest age bound is 75 s.
pub(super) const TRIM_INTERVAL: Duration = Duration::from_secs(5);
/// The messages after which a shard yields, so that a backlog does not hold up the other shards of its task.
const MESSAGES_PER_TURN: u64 = 64;

/// A shard in this process, as a feed compares it with upstream.
#[derive(Debug)]
pub(crate) struct LocalReplica(pub(crate) Arc<ShardCell>);

/// Runs [`run`] for each of `cells`, in one task. Every statement advances every shard. With a task for each,
/// a write would wake other threads for a few microseconds of work, and wake the merge several times. In
/// exchange, the shards of a mirror apply and match changes on one core.
pub(crate) async fn run_all(feed: Arc<FeedHandle>, cells: Vec<Arc<ShardCell>>, started: Instant) {
    let shards = (0..).zip(cells).map(|(index, cell)| run(feed.clone(), cell, SubscriberId(index), started));
    join_all(shards).await;
}

/// Delivers messages until dropped. `started` is the epoch of the store's clock.
pub async fn run(feed: Arc<FeedHandle>, cell: Arc<ShardCell>, id: SubscriberId, started: Instant) {
    feed.consistency().add_replicas(Arc::new(LocalReplica(cell.clone())));
    let subscription = Subscription::new(feed, id, resume_position(&cell));
    let mut trim = delayed_interval(TRIM_INTERVAL);
    for step in 1_u64.. {
        if step.is_multiple_of(MESSAGES_PER_TURN) {
            tokio::task::yield_now().await;
        }
        tokio::select! {
            biased;
            _ = trim.tick() => cell.trim(started.elapsed()),
            next = subscription.next() => match next {
                RingPoll::Message(message) => {
                    if !apply(&cell, &message, started).await {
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
pub fn resume_position(cell: &ShardCell) -> ResumePosition {
    let StoreStatus { history, window, writer, source: _ } = cell.status();
    ResumePosition { history, after: window.map(|window| window.frontier), writer }
}

/// Applies a message. Returns false if the shard has to resubscribe.
async fn apply(cell: &ShardCell, message: &FeedMessage, started: Instant) -> bool {
    if let FeedMessage::Written(written) = message {
        return cell.on_written(written).await;
    }
    let applied = cell.on_feed(message.narrowed(&cell.slots()), started.elapsed());
    if let Err(Gap { position, after }) = applied {
        warn!(%position, %after, "feed has a gap, resubscribing");
        return false;
    }
    match message {
        FeedMessage::List(chunk) if chunk.is_last => {
            cell.window().is_some_and(|window| window.frontier >= chunk.at)
        }
        FeedMessage::List(_)
        | FeedMessage::Statement(_)
        | FeedMessage::Restored(_)
        | FeedMessage::Written(_) => true,
    }
}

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

#[doc(hidden)]
pub use self::resume_position as standing;

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use weir_core::message::{ListChunk, ListId};
    use weir_core::{SlotSet, SourceId, Statement, WindowBounds};

    use super::*;
    use crate::feed::freshness::probe_channel;
    use crate::testing::rv;

    #[tokio::test(start_paused = true)]
    async fn shards_work_through_a_backlog_in_turns() {
        const LAST: u64 = 10 * MESSAGES_PER_TURN;
        let feed = Arc::new(FeedHandle::new(probe_channel(None).0));
        for at in 2..=LAST {
            feed.update_ring(|ring| ring.push(Statement::nothing(SourceId(1), rv(at - 1), rv(at))));
        }
        let cells = [0, 1, 2].map(|shard| {
            let cell = ShardCell::new(SlotSet::of_shard(shard, 3), WindowBounds::default());
            let list = ListChunk { list: ListId(1), at: rv(1), seq: 0, is_last: true, objects: Vec::new() };
            cell.on_feed(FeedMessage::List(list), Duration::ZERO).unwrap();
            Arc::new(cell)
        });
        let frontiers = || cells.each_ref().map(|cell| cell.window().unwrap().frontier);
        let mut task = pin!(run_all(feed, cells.to_vec(), Instant::now()));
        assert_eq!(task.as_mut().now_or_never(), None);
        assert!(frontiers().iter().all(|at| rv(1) < *at && *at < rv(LAST)), "{:?}", frontiers());
        for _ in 0..20 {
            assert_eq!(task.as_mut().now_or_never(), None);
        }
        assert_eq!(frontiers(), [rv(LAST); 3]);
    }
}
