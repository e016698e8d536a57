//! One history of a mirror. Revisions of different histories are not comparable, so a read takes the epoch once
//! and learns and reads everything through it. After a restore the old epoch has no content.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use weir_core::{History, ResourceVersion};
use weir_shard_node::feed::freshness::scope::ScopeContent;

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
    /// The last content that equaled the mirror's, and at which revision. Reads that share a list share this result.
    matched: Mutex<(Weak<ScopeContent>, ResourceVersion)>,
}

impl Epoch {
    pub(super) fn new(shards: &Shards, history: History) -> Self {
        let shards = shards.in_history(history);
        Self {
            history,
            shards,
            highest_served: AtomicU64::new(0),
            highest_proved: AtomicU64::new(0),
            matched: Mutex::default(),
        }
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

    /// Records that the mirror has exactly the objects of `content` in its scope at `at`.
    pub(crate) fn record_match(&self, content: &Arc<ScopeContent>, at: ResourceVersion) {
        *self.matched.lock() = (Arc::downgrade(content), at);
    }

    /// Whether the last recorded match is of `content` at `at`. Compares addresses, since equal content may be of
    /// another scope.
    pub(crate) fn has_matched(&self, content: &Arc<ScopeContent>, at: ResourceVersion) -> bool {
        let (last, last_at) = &*self.matched.lock();
        last.as_ptr() == Arc::as_ptr(content) && *last_at == at
    }

    /// The highest revision that upstream is known to have reached.
    pub(crate) fn highest_proved(&self) -> ResourceVersion {
        ResourceVersion::new(self.highest_proved.load(Ordering::Acquire))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_match_holds_for_one_response_at_one_revision() {
        let epoch = Epoch::new(&Shards::new(Vec::new()), History::FIRST);
        let [at, later, listed] = [1, 2, 3].map(ResourceVersion::new);
        let empty = || Arc::new(ScopeContent::whole(listed, Vec::new()));
        let content = empty();
        assert!(!epoch.has_matched(&content, ResourceVersion::ZERO));
        epoch.record_match(&content, at);
        assert!(epoch.has_matched(&content, at) && !epoch.has_matched(&content, later));
        drop(content);
        assert!(!epoch.has_matched(&empty(), at), "an equal list of another namespace");
    }
}
