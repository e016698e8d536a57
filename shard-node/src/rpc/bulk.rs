//! Concurrency limits for snapshot, log and count calls. They bound memory, and each read yields between chunks.
//! A proxy's `Snapshots` streams are limited by their number instead.

use tokio::sync::{Semaphore, SemaphorePermit};
use weir_core::message::{CountRequest, ObjectCount, ShardReadError, SnapshotStart};
use weir_peer::Caller;

use crate::shard::cell::ShardCell;

/// The most reads in flight for proxies; further ones wait. Each references a chunk of up to 2,000 objects
/// and holds one or two messages of `BATCH_BYTES`: 64 × 2 × 256 KiB = 32 MiB.
const MAX_PROXY_READS: usize = 64;

/// The most reads in flight for starting nodes. They copy everything, which delays the lists of proxies'
/// clients.
const MAX_NODE_READS: usize = 8;

/// The concurrency limiter for bulk reads.
#[derive(Debug)]
pub(super) struct BulkReadLimiter {
    proxies: Semaphore,
    nodes: Semaphore,
}

impl Default for BulkReadLimiter {
    fn default() -> Self {
        Self { proxies: Semaphore::new(MAX_PROXY_READS), nodes: Semaphore::new(MAX_NODE_READS) }
    }
}

impl BulkReadLimiter {
    /// Waits for a permit from the caller's pool.
    pub(super) async fn acquire(&self, caller: Caller) -> SemaphorePermit<'_> {
        let pool = match caller {
            Caller::Proxy | Caller::Trusted => &self.proxies,
            Caller::Shard { .. } => &self.nodes,
        };
        pool.acquire().await.expect("the semaphore is never closed")
    }

    /// Counts the matching objects under a permit, yielding between chunks.
    pub(super) async fn count(
        &self,
        caller: Caller,
        cell: &ShardCell,
        mut request: CountRequest,
    ) -> Result<ObjectCount, ShardReadError> {
        let _permit = self.acquire(caller).await;
        let mut total = ObjectCount::default();
        loop {
            let (counted, next) = cell.count_chunk(&request)?;
            total = [total, counted].into_iter().sum();
            match next {
                Some(key) if total.objects < request.at_most => {
                    request.from = Some(SnapshotStart::Behind(key));
                }
                Some(_) | None => return Ok(total),
            }
            tokio::task::yield_now().await;
        }
    }
}
