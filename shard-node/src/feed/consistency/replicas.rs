//! The shards' side of a comparison: collects a checksum from the replicas of every shard.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};
use weir_core::{Checksum, History, MirrorId, ResourceVersion, SlotSet};
use weir_proto::FollowedReports;

/// How often a replica that has not reached the revision yet is polled.
pub(crate) const REPLICA_POLL_INTERVAL: Duration = Duration::from_millis(25);

/// How long the shards may take to reach the revision and to scan their objects.
const CHECKSUM_TIMEOUT: Duration = Duration::from_secs(10);
/// Once every shard has responded, slower replicas get as long again, and at least this long.
const MIN_GRACE_PERIOD: Duration = Duration::from_millis(100);

/// The state of a mirror that is compared.
#[derive(Clone, Debug)]
pub(crate) struct ChecksumQuery {
    pub(crate) mirror: MirrorId,
    pub(crate) history: History,
    pub(crate) revision: ResourceVersion,
}

/// The checksum of one replica at one revision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaChecksum {
    pub(crate) slots: SlotSet,
    pub(crate) checksum: Checksum,
}

/// Replicas of a mirror's shards, in this process or on other nodes.
pub(crate) trait Replicas: Debug + Send + Sync {
    /// One future per replica. It waits for a replica that lags, and yields `None` if the replica is
    /// unreachable or cannot serve the revision.
    fn checksums(&self, query: &ChecksumQuery) -> Vec<BoxFuture<'static, Option<ReplicaChecksum>>>;

    /// The reports on the feeds that this node's replicas follow.
    fn followed_reports(&self) -> FollowedReports {
        FollowedReports::default()
    }

    /// Whether this node refuses its replica of a mirror for lack of memory.
    fn lacks_memory(&self, _: &MirrorId) -> bool {
        false
    }
}

/// The checksums of the replicas that respond in time. `None` unless they cover every slot.
pub(super) async fn checksums(
    replicas: &[Arc<dyn Replicas>],
    query: &ChecksumQuery,
) -> Option<Vec<ReplicaChecksum>> {
    let mut requests = FuturesUnordered::new();
    for replicas in replicas {
        requests.extend(replicas.checksums(query));
    }
    let started = Instant::now();
    let mut deadline = started + CHECKSUM_TIMEOUT;
    let mut covered = SlotSet::EMPTY;
    let mut checksums = Vec::new();
    while let Ok(Some(response)) = timeout_at(deadline, requests.next()).await {
        let Some(checksum) = response else { continue };
        covered = covered.union(&checksum.slots);
        checksums.push(checksum);
        if covered == SlotSet::ALL {
            deadline = deadline.min(Instant::now() + started.elapsed().max(MIN_GRACE_PERIOD));
        }
    }
    (covered == SlotSet::ALL).then_some(checksums)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replicas of two shards: the index of each one's shard, and the milliseconds that it takes.
    #[derive(Debug)]
    struct SlowReplicas(&'static [(usize, u64)]);

    impl Replicas for SlowReplicas {
        fn checksums(&self, _: &ChecksumQuery) -> Vec<BoxFuture<'static, Option<ReplicaChecksum>>> {
            let mut requests: Vec<BoxFuture<'static, _>> = Vec::new();
            for &(shard, millis) in self.0 {
                requests.push(Box::pin(async move {
                    tokio::time::sleep(Duration::from_millis(millis)).await;
                    Some(ReplicaChecksum {
                        slots: SlotSet::of_shard(shard, 2),
                        checksum: Checksum::default(),
                    })
                }));
            }
            requests
        }
    }

    async fn responses(replicas: SlowReplicas) -> Option<usize> {
        let replicas: [Arc<dyn Replicas>; 1] = [Arc::new(replicas)];
        let mirror = MirrorId::json("", "v1", "pods");
        let query = ChecksumQuery { mirror, history: History::FIRST, revision: ResourceVersion::new(7) };
        Some(checksums(&replicas, &query).await?.len())
    }

    #[tokio::test(start_paused = true)]
    async fn every_shard_must_respond_but_not_every_replica() {
        assert_eq!(responses(SlowReplicas(&[(0, 1), (0, 2)])).await, None, "a shard has no replica");
        assert_eq!(responses(SlowReplicas(&[(0, 1), (1, 60_000)])).await, None, "its only replica hangs");
        assert_eq!(responses(SlowReplicas(&[(0, 1), (1, 2), (1, 50)])).await, Some(3));
        assert_eq!(
            responses(SlowReplicas(&[(0, 1), (1, 2), (1, 5_000)])).await,
            Some(2),
            "one replica hangs"
        );
    }
}
