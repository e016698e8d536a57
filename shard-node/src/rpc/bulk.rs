//! Concurrency limits for snapshot, log and count reads. Each read yields between chunks, so it delays live
//! events by one chunk at most.

use tokio::sync::{Semaphore, SemaphorePermit};
use weir_core::message::{CountRequest, Counted, SnapshotStart, Unanswered};
use weir_daemon::peer::Caller;

use crate::shard::cell::ShardCell;

/// The most reads in flight for proxies; further ones wait. Each references a chunk of up to 2,000 objects
/// and holds one or two messages of `BATCH_BYTES`: 64 × 2 × 256 KiB = 32 MiB.
const FOR_PROXIES: usize = 64;

/// The most reads in flight for starting nodes. They copy everything, which delays the lists of proxies'
/// clients.
const FOR_NODES: usize = 8;

/// The concurrency limiter for bulk reads.
#[derive(Debug)]
pub(super) struct Bulk {
    proxies: Semaphore,
    nodes: Semaphore,
}

// === impl Bulk ===

impl Default for Bulk {
    fn default() -> Self {
        Self { proxies: Semaphore::new(FOR_PROXIES), nodes: Semaphore::new(FOR_NODES) }
    }
}

impl Bulk {
    /// Waits for a permit from the caller's pool.
    pub(super) async fn enter(&self, caller: Caller) -> SemaphorePermit<'_> {
        let room = match caller {
            Caller::Proxy | Caller::Trusted => &self.proxies,
            Caller::Shard { .. } => &self.nodes,
        };
        room.acquire().await.expect("never closed")
    }

    /// Counts the matching objects under a permit, yielding between chunks.
    pub(super) async fn count(
        &self,
        caller: Caller,
        (cell, mut request): (&ShardCell, CountRequest),
    ) -> Result<Counted, Unanswered> {
        let _room = self.enter(caller).await;
        let mut total = Counted::default();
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
