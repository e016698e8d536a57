//! Limits the watches that replay the shards' logs.
//!
//! A replay copies up to 256 KiB from each shard, and the copies stay until the client has taken them. So a watch takes a
//! permit before its first read, and keeps it while it sends. Otherwise the clients of a lost proxy, which all resume at
//! once, would take more memory than the next proxy has.
//!
//! No client can keep the others waiting. A watch that is read slowly queues again after its turn. The body of one that has
//! stalled is not polled, so a timer outside the body returns its permit, and its copies are left to the memory ceiling.
//! The timer does not run while a watch waits for a slow shard, since each further watch would only add copies.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

/// How long a watch may replay before it queues again, and how long its client may take for a chunk.
const TURN: Duration = Duration::from_secs(2);

/// The shards that one permit stands for, which makes it worth 1 MiB.
const SHARDS_PER_PERMIT: usize = 4;

/// The permits for one client, or for all.
#[derive(Debug)]
pub(crate) struct ReplayLimit {
    semaphore: Arc<Semaphore>,
    permits: u32,
}

/// The limits that one watch counts against: its client's and the total, or none.
#[derive(Debug, Default)]
pub(crate) struct ReplayLimits(pub(crate) Option<[Arc<ReplayLimit>; 2]>);

/// A watch's permits of the limits for its client and for all clients.
#[derive(Debug)]
pub(crate) struct ReplayPermit {
    /// Emptied by the timer.
    permits: Arc<Mutex<Option<Vec<OwnedSemaphorePermit>>>>,
    end_of_turn: Instant,
    timer: Option<AbortOnDropHandle<()>>,
}

impl ReplayLimit {
    pub(crate) fn new(permits: u32) -> Self {
        Self { semaphore: Arc::new(Semaphore::new(permits as usize)), permits }
    }

    pub(crate) fn in_use(&self) -> usize {
        (self.permits as usize).saturating_sub(self.semaphore.available_permits())
    }
}

impl ReplayLimits {
    /// Waits until a watch may read the logs of so many shards, first in first out. Dropping the future leaves the queue.
    pub(crate) async fn permit(&self, shards: usize) -> ReplayPermit {
        let wanted = u32::try_from(shards.div_ceil(SHARDS_PER_PERMIT)).unwrap_or(u32::MAX);
        let mut permits = Vec::new();
        for limit in self.0.iter().flatten() {
            // The semaphore is never closed.
            permits.extend(limit.semaphore.clone().acquire_many_owned(wanted.min(limit.permits)).await);
        }
        ReplayPermit {
            permits: Arc::new(Mutex::new(Some(permits))),
            end_of_turn: Instant::now() + TURN,
            timer: None,
        }
    }
}

impl ReplayPermit {
    /// Starts the timer, because a chunk goes to the client.
    pub(crate) fn start_sending(&mut self) {
        let permits = self.permits.clone();
        #[expect(clippy::disallowed_methods, reason = "the task only sleeps, and ends with the permit")]
        let timer = tokio::spawn(async move {
            sleep(TURN).await;
            permits.lock().take();
        });
        self.timer = Some(AbortOnDropHandle::new(timer));
    }

    /// Stops the timer. Returns whether the watch may read again without queueing.
    pub(crate) fn resume(&mut self) -> bool {
        self.timer = None;
        Instant::now() < self.end_of_turn && self.permits.lock().is_some()
    }
}
