//! Counts the objects of mirrors, for a proxy's status report and for the metric of the cluster's nodes.
//!
//! A node keeps the total of a store up to date, so a `Count` of a whole shard scans nothing. For the report, the nodes are
//! asked only while somebody reads it. A local replica is not asked then, since it would scan for one shard's part.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};
use weir_core::interest::Interest;
use weir_core::message::{CountRequest, ObjectCount, ShardReadError};
use weir_core::{GroupResource, MirrorId, SlotSet};

use super::registry::Mirrors;
use crate::shards::Shards;

/// However often the report is read, 300 mirrors in 4 shards cost at most 240 calls a second.
const MAX_AGE: Duration = Duration::from_secs(5);
/// The longest that a report waits for the nodes.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The mirrors that are counted at one time. A node serves 64 bulk reads at once, and clients need the others.
const MAX_CONCURRENT: usize = 16;

/// The last totals of one mirror's shards.
#[derive(Debug, Default)]
pub(super) struct Totals(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    asked_at: Option<Instant>,
    shards: Option<Vec<ObjectCount>>,
}

impl Mirrors {
    /// For each mirror that has loaded, the objects in each shard, or `None` if a shard's node has not responded.
    pub async fn totals_on_nodes(&self) -> BTreeMap<MirrorId, Option<Vec<ObjectCount>>> {
        let deadline = Instant::now() + TIMEOUT;
        let entries = self.running.all();
        let totals = entries.iter().filter_map(|entry| {
            let mirror = entry.ready()?;
            Some(async move { (entry.id.clone(), mirror.totals.get(count(mirror.shards()), deadline).await) })
        });
        stream::iter(totals).buffer_unordered(MAX_CONCURRENT).collect().await
    }

    /// The number of a resource's objects, if it has a mirror that can tell in time. That is no use of the mirror.
    pub async fn object_count(&self, resource: &GroupResource) -> Option<usize> {
        let entries = self.running.all();
        let mut own = entries.iter().filter(|entry| entry.id.group_resource() == *resource);
        let mirror = own.find_map(|entry| entry.ready())?;
        let everything = Arc::new(Interest::everything());
        let counted = mirror.shards().count_from(&everything, mirror.newest()?, None, usize::MAX);
        Some(timeout(TIMEOUT, counted).await.ok()?.ok()?.objects)
    }
}

impl Totals {
    /// Awaits `count` unless the nodes were asked recently. Concurrent callers get the previous totals.
    async fn get(
        &self,
        count: impl Future<Output = Result<Vec<ObjectCount>, ShardReadError>>,
        deadline: Instant,
    ) -> Option<Vec<ObjectCount>> {
        let now = Instant::now();
        {
            let mut state = self.0.lock();
            if state.asked_at.is_some_and(|asked_at| now < asked_at + MAX_AGE) {
                return state.shards.clone();
            }
            if now >= deadline {
                return None;
            }
            state.asked_at = Some(now);
        }
        let shards = timeout_at(deadline, count).await.ok().and_then(Result::ok);
        self.0.lock().shards.clone_from(&shards);
        shards
    }
}

async fn count(shards: &Shards) -> Result<Vec<ObjectCount>, ShardReadError> {
    try_join_all(shards.slots().iter().map(|slots| count_shard(shards, *slots))).await
}

/// Asks the node that is furthest ahead.
async fn count_shard(shards: &Shards, slots: SlotSet) -> Result<ObjectCount, ShardReadError> {
    let links = shards.links();
    let nodes =
        links.values().filter(|link| !link.is_local()).filter_map(|link| Some((link, link.status()?)));
    let (link, status) = nodes
        .filter(|(_, status)| status.slots.covers(&slots))
        .max_by_key(|(_, status)| (status.history, status.window.frontier))
        .ok_or(ShardReadError::Empty)?;
    let request = CountRequest {
        history: status.history,
        interest: Arc::new(Interest::everything()),
        slots,
        at: status.window.frontier,
        from: None,
        at_most: usize::MAX,
    };
    link.count(request).await
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::advance;

    use super::*;

    fn shards(objects: usize) -> Vec<ObjectCount> {
        vec![ObjectCount { objects, list_bytes: 0 }]
    }

    #[tokio::test(start_paused = true)]
    async fn totals_are_reused_for_a_while_and_unknown_if_a_node_hangs() {
        let totals = Totals::default();
        let get = |objects| totals.get(ready(Ok(shards(objects))), Instant::now() + TIMEOUT);
        assert_eq!(get(1).await, Some(shards(1)));
        assert_eq!(get(2).await, Some(shards(1)));
        advance(MAX_AGE).await;
        assert_eq!(get(3).await, Some(shards(3)));
        advance(MAX_AGE).await;
        assert_eq!(totals.get(pending(), Instant::now() + TIMEOUT).await, None);
        assert_eq!(get(4).await, None, "a node that hangs is not asked more often");
    }
}
