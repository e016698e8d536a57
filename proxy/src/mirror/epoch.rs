//! One history of a mirror. Revisions of different histories are not comparable, so a read takes the epoch once
//! and learns and reads everything through it. After a restore the old epoch has no content.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use weir_core::interest::{Interest, Scope};
use weir_core::{History, ResourceVersion};

use super::compaction::KnownCompaction;
use super::event_scopes::EventScopes;
use crate::shards::Shards;

/// How long a read waits for the remaining replicas to reach a revision that a lost one had.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(1);
const REPLICA_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The most namespaces whose last match is kept, at about 100 bytes each.
const MAX_MATCHES: NonZeroUsize = NonZeroUsize::new(256).expect("not zero");

/// The shards in one history, and the revisions that are known of it.
#[derive(Debug)]
pub(crate) struct Epoch {
    pub(crate) history: History,
    pub(crate) shards: Shards,
    /// Keeps reads from going back in time after a failover.
    highest_served: AtomicU64,
    highest_proved: AtomicU64,
    /// The last match of each namespace, and of all namespaces.
    matches: Mutex<LruCache<Option<Arc<str>>, Match>>,
    /// Held during a large comparison, so that the other reads that shared its list find its match.
    pub(crate) comparing: Semaphore,
    pub(crate) event_scopes: EventScopes,
    pub(crate) compaction: KnownCompaction,
}

/// A comparison that has succeeded. It serves the reads that shared its list, the later pages of their results, and
/// reads that are to be no older than those.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Match {
    /// The revision of upstream's list.
    pub(crate) label: ResourceVersion,
    /// The revision at which the mirror had the same objects.
    pub(crate) at: ResourceVersion,
}

impl Epoch {
    pub(super) fn new(shards: &Shards, history: History) -> Self {
        let shards = shards.in_history(history);
        Self {
            history,
            shards,
            highest_served: AtomicU64::new(0),
            highest_proved: AtomicU64::new(0),
            matches: Mutex::new(LruCache::sparse(MAX_MATCHES)),
            comparing: Semaphore::new(1),
            event_scopes: EventScopes::default(),
            compaction: KnownCompaction::default(),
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

    /// About how many Events a namespace has, or all namespaces.
    pub(crate) async fn events_in(&self, namespace: Option<&Arc<str>>) -> Option<usize> {
        let count = async {
            let all = Arc::new(Interest::all_of(Scope { namespace: namespace.cloned(), name: None }));
            Some(self.shards.count_from(&all, self.newest()?, None, usize::MAX).await.ok()?.objects)
        };
        self.event_scopes.size(namespace, Box::pin(count)).await
    }

    /// Records that upstream has reached `revision`.
    pub(crate) fn record_proved(&self, revision: ResourceVersion) {
        self.highest_proved.fetch_max(revision.get(), Ordering::AcqRel);
    }

    /// Records a match in `scope`, a namespace or all, unless a later one is known.
    pub(crate) fn record_match(&self, scope: &Scope, new: Match) {
        let mut matches = self.matches.lock();
        let last = matches.get_or_insert_mut(scope.namespace.clone(), || new);
        if last.label <= new.label {
            *last = new;
        }
    }

    /// The last match of the scope's namespace, if the mirror can still be read there and has not reached its label.
    pub(crate) fn last_match(&self, scope: &Scope) -> Option<Match> {
        let last = *self.matches.lock().get(&scope.namespace)?;
        let window = self.shards.window()?;
        (window.contains(last.at) && window.frontier < last.label).then_some(last)
    }

    /// The highest revision that upstream is known to have reached.
    pub(crate) fn highest_proved(&self) -> ResourceVersion {
        ResourceVersion::new(self.highest_proved.load(Ordering::Acquire))
    }
}

#[cfg(test)]
mod tests {
    use weir_core::message::{FeedMessage, ListChunk, ListId};
    use weir_core::{SlotSet, WindowBounds};
    use weir_shard_node::ShardCell;

    use super::*;

    /// The revision of the mirror in [`epoch`].
    const FRONTIER: ResourceVersion = ResourceVersion::new(10);

    fn epoch() -> Epoch {
        let node = Arc::new(ShardCell::new(SlotSet::ALL, WindowBounds::default()));
        let list = ListChunk { list: ListId(1), at: FRONTIER, seq: 0, is_last: true, objects: Vec::new() };
        node.on_feed(FeedMessage::List(list), Default::default()).unwrap();
        Epoch::new(&Shards::local(vec![node]), History::FIRST)
    }

    fn scope(namespace: &str) -> Scope {
        Scope { namespace: Some(namespace.into()), name: None }
    }

    fn match_with_list_at(label: u64) -> Match {
        Match { label: ResourceVersion::new(label), at: FRONTIER }
    }

    #[test]
    fn a_match_holds_only_for_its_namespace() {
        let epoch = epoch();
        let scopes = [scope("a"), scope("b"), Scope::default()];
        let matches = || scopes.each_ref().map(|scope| epoch.last_match(scope));
        let [first, second, third] = [20, 30, 40].map(match_with_list_at);

        epoch.record_match(&scopes[0], first);
        assert_eq!(matches(), [Some(first), None, None]);
        epoch.record_match(&scopes[1], second);
        assert_eq!(matches(), [Some(first), Some(second), None]);
        epoch.record_match(&scopes[2], third);
        assert_eq!(matches(), [Some(first), Some(second), Some(third)]);
    }

    #[test]
    fn the_match_with_the_latest_list_is_kept() {
        let epoch = epoch();
        for (recorded, kept) in [(30, 30), (20, 30), (40, 40)] {
            epoch.record_match(&scope("a"), match_with_list_at(recorded));
            assert_eq!(epoch.last_match(&scope("a")), Some(match_with_list_at(kept)));
        }
    }

    #[test]
    fn a_match_is_not_used_outside_the_window_or_once_the_mirror_has_reached_its_list() {
        let before_the_window = Match { at: ResourceVersion::new(9), ..match_with_list_at(20) };
        for unusable in [before_the_window, match_with_list_at(FRONTIER.get())] {
            let epoch = epoch();
            epoch.record_match(&scope("a"), unusable);
            assert_eq!(epoch.last_match(&scope("a")), None, "{unusable:?}");
        }
    }
}
