//! Sends a read to the replicas of a shard, in the order of the [rule](crate::replica_rule).

use std::cmp::Reverse;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::OptionFuture;
use futures_util::stream::FuturesUnordered;
use smallvec::SmallVec;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep};
use weir_core::message::ShardReadError;
use weir_core::{ResourceVersion, SlotSet};

use super::Shards;
use crate::link::Link;

/// A node reports its frontier late unless a watch waits for it, so it often has a revision that it has not reported.
/// It is asked first for a snapshot if a wasted call and this margin cost less than a call to its replica.
const UNREPORTED_MARGIN: Duration = Duration::from_millis(5);
/// How long a read keeps asking a replica that lacks a revision which another has reported. That covers a change of feed.
const REPEAT_TIMEOUT: Duration = Duration::from_secs(5);
const MIN_REPEAT_DELAY: Duration = Duration::from_millis(100);

impl Shards {
    /// Tries a shard's replicas until one succeeds. The next is asked when one fails, or beside one that is slow.
    pub(super) async fn read_any<T, F: Future<Output = Result<T, ShardReadError>>>(
        &self,
        slots: &SlotSet,
        revisions: RangeInclusive<ResourceVersion>,
        read: impl Fn(Link) -> F,
    ) -> Result<T, ShardReadError> {
        let mut error = ShardReadError::Empty;
        let mut replicas = self.replicas(slots, &revisions);
        // A read in this process needs no timer and no allocation.
        if replicas.first().is_some_and(Link::is_local) {
            match read(replicas.remove(0)).await {
                Ok(response) => return Ok(response),
                Err(latest) => error = latest,
            }
        }
        let is_reported = replicas.len() > 1
            && replicas.iter().any(|link| newest_held(link, &revisions) == Some(*revisions.end()));
        let started = Instant::now();
        let read = &read;
        let ask = |link: Link, delay: Option<Duration>| async move {
            // A repeat takes no permit, because its read may hold one already.
            OptionFuture::from(delay.map(sleep)).await;
            read(link.clone()).await.map_err(|error| (link, error))
        };
        let mut waiting = replicas.into_iter().peekable();
        let mut running = FuturesUnordered::new();
        let mut permits = Vec::new();
        loop {
            running.extend(waiting.next().map(|link| ask(link, None)));
            let hedge = waiting.peek().map(patience).map(|delay| self.until_hedge(delay));
            tokio::select! {
                biased;
                result = running.next() => match result {
                    None => return Err(error),
                    Some(Ok(response)) => return Ok(response),
                    // `TooOld` is more informative than a lost node, so it takes precedence.
                    Some(Err(_)) if matches!(error, ShardReadError::TooOld { .. }) => {}
                    // The only replica that has the revision may be the bad one, as the feed's node is on a slow link.
                    Some(Err((link, ShardReadError::NotReached { .. })))
                        if is_reported && started.elapsed() < REPEAT_TIMEOUT =>
                    {
                        let delay = patience(&link).max(MIN_REPEAT_DELAY);
                        running.push(ask(link, Some(delay)));
                    }
                    Some(Err((_, latest))) => error = latest,
                },
                Some(permit) = OptionFuture::from(hedge) => permits.push(permit),
            }
        }
    }

    /// How long a stream from `current` may stall before the rest is read elsewhere. `None` if no other node has `at`.
    pub(super) fn stream_patience(
        &self,
        slots: &SlotSet,
        at: ResourceVersion,
        current: &Link,
    ) -> Option<Duration> {
        let current = current.peer()?.index();
        let links = self.inner.links.load();
        let replicas =
            links.values().filter(|link| link.serves(slots) && newest_held(link, &(at..=at)) == Some(at));
        let others = replicas.filter_map(Link::peer).filter(|peer| peer.index() != current);
        others.map(|peer| peer.response_time.patience()).min()
    }

    async fn until_hedge(&self, delay: Duration) -> SemaphorePermit<'_> {
        sleep(delay).await;
        self.inner.hedges.acquire().await.expect("the semaphore is never closed")
    }

    /// A shard's replicas: first those that have most of `revisions`, and among them a local one, then the fastest.
    fn replicas(&self, slots: &SlotSet, revisions: &RangeInclusive<ResourceVersion>) -> SmallVec<Link, 2> {
        let links = self.inner.links.load();
        let mut replicas: SmallVec<Link, 2> =
            links.values().filter(|link| link.serves(slots)).cloned().collect();
        if replicas.len() > 1 {
            // A local replica's window is short, so its `TooOld` must not hide a node's passing failure.
            replicas.retain(|link| !link.is_local() || newest_held(link, revisions).is_some());
            let now = Instant::now();
            replicas.sort_by_cached_key(|link| {
                let cost = link.peer().map(|peer| peer.response_time.cost(now));
                let end = *revisions.end();
                match (newest_held(link, revisions), cost) {
                    (Some(reached), Some(cost)) if reached < end && *revisions.start() == end => {
                        (Reverse(Some(end)), Some(2 * cost + UNREPORTED_MARGIN))
                    }
                    (reached, cost) => (Reverse(reached), cost),
                }
            });
        }
        replicas
    }
}

/// How far a replica has come towards the end of `revisions`. `None` if it no longer has their start.
fn newest_held(link: &Link, revisions: &RangeInclusive<ResourceVersion>) -> Option<ResourceVersion> {
    let window = link.status()?.window;
    (window.floor <= *revisions.start()).then(|| window.frontier.min(*revisions.end()))
}

fn patience(next: &Link) -> Duration {
    next.peer().map_or(Duration::ZERO, |peer| peer.response_time.patience())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use futures_util::future::join_all;
    use weir_core::WindowBounds;
    use weir_core::message::{FeedMessage, ListChunk, ListId};
    use weir_shard_node::ShardCell;

    use super::*;
    use crate::merge::NodeIndex;
    use crate::shards::MAX_HEDGES;

    #[tokio::test(start_paused = true)]
    async fn a_herd_of_reads_asks_a_lagging_replica_again_beside_one_that_hangs() {
        let at = ResourceVersion::new(1);
        let shards = Shards::new(vec![SlotSet::ALL]);
        for index in 0..3 {
            let node = Arc::new(ShardCell::new(SlotSet::ALL, WindowBounds::default()));
            let list = ListChunk { list: ListId(1), at, seq: 0, is_last: true, objects: Vec::new() };
            node.on_feed(FeedMessage::List(list), Default::default()).unwrap();
            shards.add(NodeIndex(index), &Link::local(node));
        }
        let read = async |_| {
            let calls = Cell::new(0);
            let respond = |call| async move {
                sleep(Duration::from_millis(10)).await;
                match call {
                    0 => Err(ShardReadError::Empty),
                    1 => std::future::pending().await,
                    2 => Err(ShardReadError::NotReached { frontier: ResourceVersion::ZERO }),
                    _ => Ok(()),
                }
            };
            shards.read_any(&SlotSet::ALL, at..=at, |_| respond(calls.replace(calls.get() + 1))).await
        };
        let reads = tokio::time::timeout(REPEAT_TIMEOUT, join_all((0..2 * MAX_HEDGES).map(read))).await;
        assert!(reads.expect("no read waits for ever").iter().all(Result::is_ok));
    }
}
