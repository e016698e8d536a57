//! Enforces the memory limit of a process. Above the limit, memory is freed in this order:
//!
//! 1. statements in the feeds' rings that all subscribers have read, and then hubs and cached responses;
//! 2. events older than 75 s, the oldest of all mirrors first;
//! 3. unused mirrors, or in a proxy its local replicas;
//! 4. the statements that slow subscribers have not read, which a backfill can fetch again. What is left in the rings is
//!    being delivered and will be free in seconds, so it causes no later step;
//! 5. the optional mirrors of Events, which a storm can make larger than all others, and on which no node depends;
//! 6. the old content of mirrors that are listing again, as after a restart of the apiservers. They load at once, as if
//!    for the first time. Their watches would have ended with the list anyway;
//! 7. mirrors that are loading a list, and have no room beside those in greater demand;
//! 8. younger events;
//! 9. loaded mirrors that have no such room.
//!
//! The mirrors of steps 5, 7 and 9 are abandoned: their reads pass through until a backoff has ended. If that is not enough,
//! as in a proxy whose hubs exceed the limit, new lists are passed through, and then new watches are rejected.
//!
//! The limit applies to accounted bytes, which fall as soon as something is freed. `ceiling` applies to all others too,
//! and says what bounds each of them.
//!
//! A new cache counts in [`MemoryHolder::other_bytes`], and is freed in [`MemoryHolder::drop_cached_responses`]. Anything that needs its
//! own place in the order is a new `ReclaimStep`. `ceiling` has a shorter list of steps, which may need it too.

mod abandoned;
mod ceiling;
pub(crate) mod demand;
mod footprint;
mod metrics;
mod ranking;
pub(crate) mod rings;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{error, info, warn};
use weir_core::MirrorId;
use weir_daemon::aligned_interval;
use weir_daemon::memory_pressure::MemoryPressure;

pub use self::abandoned::AbandonedMirrors;
pub use self::footprint::Footprint;
pub use self::metrics::MemoryMetrics;
use self::ranking::Ranking;
use self::rings::CountedRing;
use crate::list_growth::LIST_GROWTH;
use crate::shard::cell::ShardCell;
use crate::store::{StoreStats, TREE_BYTES};

/// The interval at which memory use is checked.
pub const MEMORY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often the limit is checked while a list is loading, which can take hundreds of megabytes in a second.
const LOADING_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The apiserver serves revisions of the last 75 s. Windows are trimmed below that only when no unused or loading
/// mirror is left to stop.
const UPSTREAM_WINDOW: Duration = Duration::from_secs(75);

/// The ages in seconds to which windows are trimmed, in order. The longest window is ten minutes.
const TRIM_AGES: [u64; 9] = [570, 480, 400, 330, 270, 210, 160, 120, 75];
/// The ages in seconds to which windows are trimmed below [`UPSTREAM_WINDOW`].
const YOUNG_TRIM_AGES: [u64; 4] = [45, 20, 5, 0];

/// The maximum events dropped from a log per lock acquisition.
const MAX_EVICTED_EVENTS: usize = 2_000;

/// The owner of the limited memory: the mirrors of a shard node, or of a process with both proxy and shards.
pub trait MemoryHolder {
    /// The shards of all mirrors.
    fn cells(&self) -> Vec<Arc<ShardCell>>;
    /// Accounted bytes outside the shards.
    fn other_bytes(&self) -> usize;
    /// Drops some or all cached responses, and shortens the hubs. Returns the bytes freed.
    fn drop_cached_responses(&self) -> usize;
    /// Stops unused mirrors, least recently used first, until `wanted` bytes are freed. Returns the bytes
    /// freed.
    fn end_idle(&self, wanted: usize) -> usize;
    /// The mirrors that can be abandoned, including those that are loading.
    fn footprints(&self) -> Vec<Footprint> {
        Vec::new()
    }
    /// Ends a mirror, in use or not, and keeps it from loading again until its backoff has ended.
    fn abandon(&self, _id: &MirrorId) {}
    /// Ends a mirror, in use or not, and lets it load again at once.
    fn reload(&self, id: &MirrorId) {
        self.abandon(id);
    }
}

/// A way to free memory, in the order in which they are tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReclaimStep {
    ReadStatements,
    CachedResponses,
    Windows,
    IdleMirrors,
    OverdueStatements,
    EventMirrors,
    RelistingMirrors,
    LoadingMirrors,
    YoungWindows,
    LoadedMirrors,
}

const RECLAIM_STEPS: [ReclaimStep; 10] = [
    ReclaimStep::ReadStatements,
    ReclaimStep::CachedResponses,
    ReclaimStep::Windows,
    ReclaimStep::IdleMirrors,
    ReclaimStep::OverdueStatements,
    ReclaimStep::EventMirrors,
    ReclaimStep::RelistingMirrors,
    ReclaimStep::LoadingMirrors,
    ReclaimStep::YoungWindows,
    ReclaimStep::LoadedMirrors,
];

/// The bounds that a [`MemoryLimiter`] enforces, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct MemoryLimits {
    /// The limit on the memory that mirrors account for.
    pub limit: usize,
    /// The limit on the whole process.
    pub ceiling: usize,
    /// Returns the bytes of the process's heap and sockets.
    pub in_use: fn() -> usize,
}

/// Keeps the accounted memory of a [`MemoryHolder`] below a limit.
#[derive(Debug)]
pub struct MemoryLimiter<H> {
    limit: usize,
    ceiling: usize,
    /// Measures the whole process.
    in_use: fn() -> usize,
    holder: Arc<H>,
    pressure: MemoryPressure,
    metrics: MemoryMetrics,
    ranking: Mutex<Ranking>,
    /// The epoch of the stores' clock.
    started: Instant,
}

impl StoreStats {
    /// The bytes that count against the memory limit.
    pub fn accounted(&self) -> usize {
        let Self { live_objects, live_bytes, log_events: _, log_bytes, index_bytes } = self;
        live_objects * TREE_BYTES + live_bytes + log_bytes + index_bytes
    }
}

impl<H: MemoryHolder> MemoryLimiter<H> {
    /// Creates a limiter. `started` is the epoch of the stores' clock.
    pub fn new(
        limits: MemoryLimits,
        holder: Arc<H>,
        started: Instant,
        pressure: MemoryPressure,
        metrics: MemoryMetrics,
    ) -> Self {
        let MemoryLimits { limit, ceiling, in_use } = limits;
        metrics.limit.set(i64::try_from(limit).unwrap_or(i64::MAX));
        metrics.ceiling.set(i64::try_from(ceiling).unwrap_or(i64::MAX));
        Self { limit, ceiling, in_use, holder, pressure, metrics, ranking: Mutex::default(), started }
    }

    /// Checks the limit every `check_interval`, and more often while a list is loading. Runs until dropped.
    pub async fn run(self, check_interval: Duration) {
        let mut ticks = aligned_interval(check_interval);
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => self.check(),
                () = LIST_GROWTH.notified() => {
                    tokio::time::sleep(check_interval.min(LOADING_CHECK_INTERVAL)).await;
                    if self.loading_bytes() > 0 {
                        self.check();
                    }
                }
            }
        }
    }

    /// Sums the accounted bytes and frees any excess over the limit.
    pub fn check(&self) {
        let cells = self.holder.cells();
        let stored = cells.iter().map(|cell| cell.stats().accounted()).sum::<usize>();
        let accounted = stored + self.ring_bytes() + self.loading_bytes() + self.holder.other_bytes();
        self.metrics.accounted.set(i64::try_from(accounted).unwrap_or(i64::MAX));
        let mut excess = accounted.saturating_sub(self.limit);
        for step in RECLAIM_STEPS {
            if excess == 0 {
                break;
            }
            let freed = self.reclaim(step, &cells, excess);
            excess = excess.saturating_sub(freed);
            if freed > 0 {
                warn!(?step, freed, accounted, limit = self.limit, "memory limit reached, freed memory");
                self.metrics.record_reclaim(step);
            }
            if step == ReclaimStep::OverdueStatements {
                excess = excess.saturating_sub(self.ring_bytes());
            }
        }
        self.ranking.lock().record_loaded(&self.holder.footprints());
        if excess > 0 {
            self.tighten(accounted);
        } else if accounted <= self.limit - self.limit / 20 {
            self.relax(accounted);
        }
        self.enforce_ceiling(&cells);
    }

    fn reclaim(&self, step: ReclaimStep, cells: &[Arc<ShardCell>], wanted: usize) -> usize {
        match step {
            ReclaimStep::ReadStatements => self.shed_rings(CountedRing::drop_read, wanted),
            ReclaimStep::CachedResponses => self.drop_responses(wanted),
            ReclaimStep::Windows => self.trim_windows(cells, &TRIM_AGES, wanted),
            ReclaimStep::IdleMirrors => self.holder.end_idle(wanted),
            ReclaimStep::OverdueStatements => self.shed_rings(CountedRing::drop_overdue, wanted),
            ReclaimStep::EventMirrors => self.abandon_optional(wanted),
            ReclaimStep::RelistingMirrors => self.reload_relisting(wanted),
            ReclaimStep::LoadingMirrors => self.abandon(|mirror| mirror.loading > 0, wanted),
            ReclaimStep::YoungWindows => self.trim_windows(cells, &YOUNG_TRIM_AGES, wanted),
            ReclaimStep::LoadedMirrors => self.abandon(|_| true, wanted),
        }
    }

    fn drop_responses(&self, wanted: usize) -> usize {
        let mut freed = 0;
        while freed < wanted {
            match self.holder.drop_cached_responses() {
                0 => break,
                bytes => freed += bytes,
            }
        }
        freed
    }

    fn rings(&self) -> impl Iterator<Item = CountedRing> {
        self.holder.footprints().into_iter().filter_map(|mirror| mirror.ring)
    }

    fn ring_bytes(&self) -> usize {
        self.rings().map(|ring| ring.bytes()).sum()
    }

    fn shed_rings(&self, shed: fn(&CountedRing, usize) -> usize, wanted: usize) -> usize {
        self.rings().fold(0, |freed, ring| freed + shed(&ring, wanted.saturating_sub(freed)))
    }

    fn loading_bytes(&self) -> usize {
        self.holder.footprints().iter().map(|mirror| mirror.loading).sum()
    }

    /// Reloads the mirrors that hold their objects twice, the least wanted first, until `wanted` bytes are freed. Returns the
    /// bytes freed.
    fn reload_relisting(&self, wanted: usize) -> usize {
        let mut ranking = self.ranking.lock();
        let mirrors = ranking.relisting(self.holder.footprints(), self.limit);
        free_until(wanted, mirrors, |mirror| {
            info!(resource = %mirror.id, "no memory for a mirror beside its new list; loading it again");
            ranking.record_reloaded(&mirror);
            self.holder.reload(&mirror.id);
            mirror.total()
        })
    }

    /// Abandons those candidates that have no room, the least wanted first, until `wanted` bytes are freed. Returns the bytes freed.
    fn abandon(&self, is_candidate: fn(&Footprint) -> bool, wanted: usize) -> usize {
        let mut mirrors = self.ranking.lock().choose_abandoned(self.holder.footprints(), wanted, self.limit);
        mirrors.retain(is_candidate);
        mirrors.reverse();
        self.abandon_in_order(mirrors, wanted)
    }

    /// Abandons optional mirrors, the largest first.
    fn abandon_optional(&self, wanted: usize) -> usize {
        let mut mirrors = self.holder.footprints();
        mirrors.retain(|mirror| mirror.id.resource.kind_facts().has_optional_mirror && mirror.total() > 0);
        mirrors.sort_by_key(|mirror| Reverse(mirror.total()));
        self.abandon_in_order(mirrors, wanted)
    }

    fn abandon_in_order(&self, mirrors: Vec<Footprint>, wanted: usize) -> usize {
        free_until(wanted, mirrors, |mirror| {
            error!(
                resource = %mirror.id, bytes = mirror.total(), limit = self.limit,
                "mirror does not fit in the memory limit and is passed through; raise --memory-limit or add shards"
            );
            self.ranking.lock().record_abandoned(&mirror);
            self.holder.abandon(&mirror.id);
            mirror.total()
        })
    }

    /// Trims all windows to each age in turn until `wanted` bytes are freed. Returns the bytes freed.
    fn trim_windows(&self, cells: &[Arc<ShardCell>], ages: &[u64], wanted: usize) -> usize {
        let mut freed = 0;
        for age in ages {
            for cell in cells {
                freed += trim_window(cell, Duration::from_secs(*age), self.started.elapsed(), wanted - freed);
                if freed >= wanted {
                    return freed;
                }
            }
        }
        freed
    }

    /// Rejects one more class of requests, because nothing is left to free.
    fn tighten(&self, accounted: usize) {
        if let Some(class) = self.pressure.tighten() {
            self.metrics.rejections(class).inc();
            warn!(?class, accounted, limit = self.limit, "memory limit reached, rejecting new requests");
        }
    }

    /// Accepts one class of requests again.
    fn relax(&self, accounted: usize) {
        if let Some(class) = self.pressure.relax() {
            info!(
                ?class,
                accounted,
                limit = self.limit,
                "below the memory limit, accepting new requests again"
            );
        }
    }
}

/// Frees `candidates` in order until `wanted` bytes are freed. `free` and this function return the bytes freed.
pub fn free_until<T>(wanted: usize, candidates: Vec<T>, mut free: impl FnMut(T) -> usize) -> usize {
    candidates
        .into_iter()
        .fold(0, |freed, candidate| if freed < wanted { freed + free(candidate) } else { freed })
}

/// Drops events older than `age` from a log, in batches, until `wanted` bytes are freed.
fn trim_window(cell: &ShardCell, age: Duration, now: Duration, wanted: usize) -> usize {
    let mut freed = 0;
    while freed < wanted {
        let evicted = cell.evict_events(age, now, MAX_EVICTED_EVENTS);
        freed += evicted.bytes;
        if evicted.events < MAX_EVICTED_EVENTS {
            break;
        }
    }
    freed
}

const _: () = assert!(
    TRIM_AGES[TRIM_AGES.len() - 1] == UPSTREAM_WINDOW.as_secs()
        && YOUNG_TRIM_AGES[0] < UPSTREAM_WINDOW.as_secs()
);
