//! The cost of a read of Events, which is the number of Events that etcd scans for it, and the waits that this cost justifies.

use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;
use weir_core::options::{Freshness, ListAt, ListIntent};

use super::bounds::MAX_DIRECT_OBJECTS;

/// The longest time between two comparisons of a namespace.
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// The number of Events from which that time applies. It is about eight times what their comparison takes.
pub(super) const EVENTS_OF_MAX_INTERVAL: usize = 10_000;

/// The most tracked namespaces, at about 80 bytes each. The least recently read is evicted.
pub(super) const MAX_NAMESPACES: NonZeroUsize = NonZeroUsize::new(4_096).expect("not zero");

/// Events come in bursts, so another is expected for this long after one.
pub const RECENT_EVENT: Duration = Duration::from_secs(2);

/// The shortest time between two comparisons of so many Events, in which further reads gather to share the next.
pub fn comparison_interval(events: usize) -> Duration {
    MAX_INTERVAL.mul_f64(events.min(EVENTS_OF_MAX_INTERVAL) as f64 / EVENTS_OF_MAX_INTERVAL as f64)
}

/// A proof's wait for the next Event, which saves a comparison of so many Events.
pub fn next_event_wait(events: usize) -> Duration {
    comparison_interval(events) * 3 / 5
}

/// The part of its namespace that etcd scans for a list. A selector spares it nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scan {
    max_events: usize,
    /// Whether the list asks for a recent state, which a comparison can prove. A later page names its revision.
    is_recent: bool,
}

impl Scan {
    /// The scan of a list of one Event.
    pub const ONE: Self = Self { max_events: 1, is_recent: true };

    /// The scan of a list that is not by name.
    pub fn of(list: &ListIntent, has_selector: bool) -> Self {
        let page = list.limit.filter(|_| !has_selector).and_then(|limit| usize::try_from(limit.get()).ok());
        Self { max_events: page.unwrap_or(usize::MAX), is_recent: matches!(list.at, ListAt::Latest(_)) }
    }

    /// The cost in a namespace with so many Events.
    pub fn cost(self, events: usize) -> usize {
        events.min(self.max_events)
    }

    /// Whether a comparison of the namespace can stand for the list, and costs no more.
    pub fn is_whole(self, events: usize) -> bool {
        self.is_recent && events <= self.max_events
    }

    /// Whether the list costs so much that a shared proof pays.
    pub fn is_worth_a_proof(self, events: usize) -> bool {
        self.is_whole(events) && events > MAX_DIRECT_OBJECTS
    }
}

/// Whether a list is one that a job runner repeats, so that its own later lists share its proof.
pub fn is_poll(list: &ListIntent) -> bool {
    matches!(list.at, ListAt::Latest(Freshness::NotOlderThan(_)))
}

/// The time of the last read of each namespace, by its hash.
#[derive(Debug)]
pub(super) struct LastReads(LruCache<u64, Instant>);

impl Default for LastReads {
    fn default() -> Self {
        Self(LruCache::sparse(MAX_NAMESPACES))
    }
}

impl LastReads {
    /// Records a read, and returns the time since the one before it. Reads that come within the
    /// [`comparison_interval`] are likely to share a comparison.
    pub(super) fn record(&mut self, namespace: u64, now: Instant) -> Option<Duration> {
        self.0.put(namespace, now).map(|last| now.saturating_duration_since(last))
    }
}
