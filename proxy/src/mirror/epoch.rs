//! One history of a mirror. Revisions of different histories are not comparable, so a read takes the epoch once
//! and learns and reads everything through it. After a restore the old epoch has no content.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use weir_core::{History, ResourceVersion};

use crate::shards::Shards;

/// How long a read waits for the remaining replicas to reach a revision that a lost one had.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(1);
const REPLICA_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The shards in one history, and the revisions that are known of it.
#[derive(Debug)]
pub(crate) struct Epoch {
    pub(crate) history: History,
    pub(crate) shards: Shards,
    /// Keeps reads from going back in time after a failover.
    highest_served: AtomicU64,
    highest_proved: AtomicU64,
}

impl Epoch {
    pub(super) fn new(shards: &Shards, history: History) -> Self {
        let shards = shards.in_history(history);
        Self { history, shards, highest_served: AtomicU64::new(0), highest_proved: AtomicU64::new(0) }
    }

    /// The newest revision that all shards can serve, unless it is below one already served.
    pub(crate) fn newest(&self) -> Option<ResourceVersion> {
        // Read first, so that a concurrent read of a later frontier does not make this one look old.
        let served = self.highest_served.load(Ordering::Acquire);
        let frontier = self.shards.window()?.frontier;
        self.highest_served.fetch_max(frontier.get(), Ordering::AcqRel);
        (frontier.get() >= served).then_some(frontier)
    }

    /// Like [`Epoch::newest`], but waits up to 1 s for replicas that are behind it or behind `min`.
    pub(crate) async fn wait_for_newest(&self, min: ResourceVersion) -> Option<ResourceVersion> {
        let deadline = Instant::now() + REPLICA_TIMEOUT;
        loop {
            let newest = self.newest().filter(|newest| *newest >= min);
            if newest.is_some() || self.shards.window().is_none() || Instant::now() >= deadline {
                return newest;
            }
            sleep(REPLICA_POLL_INTERVAL).await;
        }
    }

    /// Records that upstream has reached `revision`.
    pub(crate) fn record_proved(&self, revision: ResourceVersion) {
        self.highest_proved.fetch_max(revision.get(), Ordering::AcqRel);
    }

    /// The highest revision that upstream is known to have reached.
    pub(crate) fn highest_proved(&self) -> ResourceVersion {
        ResourceVersion::new(self.highest_proved.load(Ordering::Acquire))
    }
}
