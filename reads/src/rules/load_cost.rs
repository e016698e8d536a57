//! Decides when the reads of Events have paid for a mirror.
//!
//! Loading a mirror makes etcd scan all Events of all namespaces. So it starts only once the reads that it would have served
//! have cost as much. The reads that count are those that need no proof, and those that are likely to share one. Until it has
//! a mirror, weir learns the number of Events from lists with `limit=1`: one at a time, and once a minute for a namespace.

use lru::LruCache;
use tokio::time::Instant;
use weir_core::fnv1a64;
use weir_core::options::{Freshness, ListAt, ListScope, PageLimit};

use super::demand::SUSTAINED_READS;
use super::scans::{LastReads, MAX_NAMESPACES, Scan, comparison_interval};
use crate::request::ReadRequest;

/// So many open watches start a mirror whatever it costs, since the apiserver decodes each new Event for each of them.
pub const OPEN_WATCHES: usize = SUSTAINED_READS.count;

/// A list of Events, or the initial list of a watch.
#[derive(Clone, Copy, Debug)]
pub struct EventRead {
    /// The namespace of a read of all namespaces is the empty one.
    namespace: u64,
    scan: Scan,
    needs_proof: bool,
}

/// The Events that weir has to count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    /// Those of the read's namespace, which has this hash.
    Namespace(u64),
    /// Those of all namespaces.
    All,
}

/// The consequence of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadStep {
    /// It starts the mirror.
    Start,
    /// It does not.
    Pass,
    /// Like `Pass`, and the caller has to count, and then call [`LoadCost::on_counted`].
    Count(Counted),
}

/// The reads of one mirror that has not started, while their demand is sustained.
#[derive(Debug)]
pub struct LoadCost {
    /// The Events that were scanned for reads which the mirror would have served.
    paid: usize,
    last_read: Option<Instant>,
    last_reads: LastReads,
    sizes: LruCache<Option<u64>, Size>,
    is_counting: bool,
}

#[derive(Clone, Copy, Debug)]
struct Size {
    /// `None` if every count has failed.
    events: Option<usize>,
    counted_at: Instant,
}

impl EventRead {
    /// `None` for a read that scans nothing, such as a watch that resumes, and for an invalid one.
    pub fn of(request: &ReadRequest) -> Option<Self> {
        let options = request.valid_options()?;
        let is_by_name = !request.info.namespace.is_empty() && !request.info.name.is_empty();
        let list = if request.is_watch() {
            options.watch_intent().ok()?.initial_list()?
        } else {
            let mut list = options
                .list_intent(if is_by_name { ListScope::Object } else { ListScope::Collection })
                .ok()?;
            list.limit = PageLimit::new(options.limit);
            list
        };
        let has_selector = !options.label_selector.is_everything() || !options.field_selector.is_everything();
        Some(Self {
            namespace: fnv1a64(request.info.namespace.as_bytes()),
            scan: if is_by_name { Scan::ONE } else { Scan::of(&list, has_selector) },
            needs_proof: list.at == ListAt::Latest(Freshness::Consistent),
        })
    }

    /// The part of its namespace that the read scans.
    pub fn scan(self) -> Scan {
        self.scan
    }
}

impl Default for LoadCost {
    fn default() -> Self {
        Self {
            paid: 0,
            last_read: None,
            last_reads: LastReads::default(),
            sizes: LruCache::sparse(MAX_NAMESPACES),
            is_counting: false,
        }
    }
}

impl LoadCost {
    /// Records a read.
    pub fn record(&mut self, read: EventRead, now: Instant) -> LoadStep {
        if self.last_read.replace(now).is_some_and(|last| now - last > SUSTAINED_READS.period) {
            self.paid = 0;
            self.sizes.clear();
        }
        // A backup reads each namespace once.
        let Some(pause) = self.last_reads.record(read.namespace, now) else { return LoadStep::Pass };
        let is_served = |events| {
            !read.needs_proof || (read.scan.is_worth_a_proof(events) && pause <= comparison_interval(events))
        };
        // No count is needed if even the largest namespace would not do.
        if !is_served(read.scan.cost(usize::MAX)) {
            return LoadStep::Pass;
        }
        let namespace = Counted::Namespace(read.namespace);
        let Some(events) = self.size(namespace).filter(|events| is_served(*events)) else {
            return self.count_if_due(&[namespace], now);
        };
        self.paid = self.paid.saturating_add(read.scan.cost(events));
        if self.size(Counted::All).is_some_and(|all| self.paid >= all) {
            self.paid = 0;
            return LoadStep::Start;
        }
        self.count_if_due(&[Counted::All, namespace], now)
    }

    /// Records the result of a count, or its failure.
    pub fn on_counted(&mut self, counted: Counted, events: Option<usize>, now: Instant) {
        let events = events.or(self.size(counted));
        self.sizes.put(counted.key(), Size { events, counted_at: now });
        self.is_counting = false;
    }

    fn size(&mut self, counted: Counted) -> Option<usize> {
        self.sizes.get(&counted.key())?.events
    }

    fn count_if_due(&mut self, candidates: &[Counted], now: Instant) -> LoadStep {
        let is_due = |counted: &&Counted| {
            self.sizes.peek(&counted.key()).is_none_or(|size| now - size.counted_at >= SUSTAINED_READS.period)
        };
        let Some(counted) = candidates.iter().find(is_due).filter(|_| !self.is_counting) else {
            return LoadStep::Pass;
        };
        self.is_counting = true;
        LoadStep::Count(*counted)
    }
}

impl Counted {
    fn key(self) -> Option<u64> {
        match self {
            Self::Namespace(hash) => Some(hash),
            Self::All => None,
        }
    }
}
