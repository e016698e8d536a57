//! Statistics shared by all watchers of a measurement. Watchers share a few latency histograms, because one
//! each would use more memory than their streams.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use weir_core::ResourceVersion;

use crate::load::decode::{Event, EventCache, EventKind};
use crate::load::run::{Outcome, Tally};
use crate::load::writer::Clock;

/// Number of histograms.
const HISTOGRAMS: usize = 16;

/// Progress and latencies of all watchers.
pub(super) struct WatchStats {
    /// Cache of recently parsed events.
    pub(super) event_cache: EventCache,
    /// Concurrency limit for opening watches.
    pub(super) opening: Arc<Semaphore>,
    clock: Clock,
    started_at: Instant,
    openings: Mutex<Tally>,
    tallies: [Mutex<Tally>; HISTOGRAMS],
    /// The highest revision that each watcher has received.
    reached: Vec<AtomicU64>,
    open: watch::Sender<u64>,
    events: watch::Sender<u64>,
    /// Number of times that a watch resumed after its stream ended.
    pub(super) resumed: AtomicU64,
}

impl WatchStats {
    /// Creates empty statistics.
    pub(super) fn new(clock: Clock, watchers: usize, max_opening: usize) -> Self {
        let now = Instant::now();
        Self {
            event_cache: EventCache::default(),
            opening: Arc::new(Semaphore::new(max_opening)),
            clock,
            started_at: now,
            openings: Mutex::new(Tally::new(now)),
            tallies: std::array::from_fn(|_| Mutex::new(Tally::new(now))),
            reached: (0..watchers).map(|_| AtomicU64::new(0)).collect(),
            open: watch::Sender::new(0),
            events: watch::Sender::new(0),
            resumed: AtomicU64::new(0),
        }
    }

    /// Records a watcher's initial sync and the bytes it read until then.
    pub(super) fn record_sync(&self, bytes: u64, wire_bytes: u64) {
        let at = Instant::now();
        self.openings.lock().record(Outcome::Answered {
            latency: at - self.started_at,
            at,
            bytes,
            wire_bytes,
        });
        self.open.send_modify(|open| *open += 1);
    }

    /// Takes the watchers' sync times, measured from their common start.
    pub(super) fn take_openings(&self) -> Tally {
        std::mem::replace(&mut self.openings.lock(), Tally::new(self.started_at))
    }

    /// Records an event. Only events from this measurement's writes count as deliveries.
    pub(super) fn record(&self, watcher: usize, event: &Event, bytes: usize) {
        self.reached[watcher].fetch_max(event.rv.get(), Ordering::Relaxed);
        self.record_delivery(watcher, event, bytes);
        self.events.send_modify(|events| *events += 1);
    }

    fn record_delivery(&self, watcher: usize, event: &Event, bytes: usize) {
        let Some(due) = event.due_nanos.filter(|due| self.clock.is_later(*due)) else { return };
        if event.kind != EventKind::Modified {
            return;
        }
        let latency = self.clock.since(due);
        let now = Instant::now();
        let mut tally = self.tallies[watcher % HISTOGRAMS].lock();
        tally.record_response(latency, now);
        tally.bytes += bytes as u64;
        tally.wire_bytes += bytes as u64;
    }

    /// All deliveries, with the timeline starting at `started_at`.
    pub(super) fn tally(&self, started_at: Instant) -> Tally {
        let mut all = Tally::new(started_at);
        for tally in &self.tallies {
            all.add(&tally.lock());
        }
        all
    }

    /// Waits until `count` watches are open.
    pub(super) async fn wait_for_open(&self, count: u64) {
        // Cannot fail: `self` owns the sender.
        let _ = self.open.subscribe().wait_for(|open| *open >= count).await;
    }

    /// Waits until each watcher has reached its target revision.
    pub(super) async fn wait_for_revisions(&self, targets: &[ResourceVersion]) {
        let all_reached = || self.lagging(targets) == 0;
        // Cannot fail: `self` owns the sender.
        let _ = self.events.subscribe().wait_for(|_| all_reached()).await;
    }

    /// Number of watchers that have not reached their target revision.
    pub(super) fn lagging(&self, targets: &[ResourceVersion]) -> usize {
        let reached = self.reached.iter().map(|reached| reached.load(Ordering::Relaxed));
        reached.zip(targets).filter(|(reached, target)| *reached < target.get()).count()
    }
}
