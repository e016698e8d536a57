//! One history of a mirror. Revisions of different histories are not comparable, so a read takes the epoch once
//! and learns and reads everything through it. After a restore the old epoch has no content.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use weir_core::interest::Scope;
use weir_core::{History, ResourceVersion};
use weir_shard_node::ScopeContent;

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
    last_match: Mutex<Option<Match>>,
}

/// A comparison that has succeeded. It serves the reads that shared its list, and the later pages of their results.
#[derive(Debug)]
struct Match {
    content: Weak<ScopeContent>,
    namespace: Option<Arc<str>>,
    /// The revision of upstream's list.
    label: ResourceVersion,
    /// The revision at which the mirror had the same objects.
    at: ResourceVersion,
}

impl Epoch {
    pub(super) fn new(shards: &Shards, history: History) -> Self {
        let shards = shards.in_history(history);
        Self {
            history,
            shards,
            highest_served: AtomicU64::new(0),
            highest_proved: AtomicU64::new(0),
            last_match: Mutex::default(),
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

    /// Records that the mirror has exactly the objects of `content` in `scope`, a namespace or all, at `at`.
    pub(crate) fn record_match(&self, content: &Arc<ScopeContent>, scope: &Scope, at: ResourceVersion) {
        let namespace = scope.namespace.clone();
        let label = content.revision();
        *self.last_match.lock() = Some(Match { content: Arc::downgrade(content), namespace, label, at });
    }

    /// Whether the last recorded match is of `content` at `at`. Compares addresses, since equal content may be of
    /// another scope.
    pub(crate) fn has_matched(&self, content: &Arc<ScopeContent>, at: ResourceVersion) -> bool {
        let last = self.last_match.lock();
        last.as_ref().is_some_and(|last| last.content.as_ptr() == Arc::as_ptr(content) && last.at == at)
    }

    /// The revision at which the mirror had the objects that upstream had in `scope` at `label`, if the last match
    /// tells and the mirror has not reached `label` itself.
    pub(crate) fn matching_revision(&self, scope: &Scope, label: ResourceVersion) -> Option<ResourceVersion> {
        let at = match &*self.last_match.lock() {
            Some(last) if last.label == label && last.namespace == scope.namespace => last.at,
            Some(_) | None => return None,
        };
        let window = self.shards.window()?;
        ((window.floor..=window.frontier).contains(&at) && window.frontier < label).then_some(at)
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
        epoch.record_match(&content, &Scope::default(), at);
        assert!(epoch.has_matched(&content, at) && !epoch.has_matched(&content, later));
        drop(content);
        assert!(!epoch.has_matched(&empty(), at), "an equal list of another namespace");
    }
}
