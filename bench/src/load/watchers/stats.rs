//! Statistics shared by all watchers of a measurement. Watchers share a few latency histograms, because one
//! each would use more memory than their streams.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use weir_core::ResourceVersion;

use crate::load::decode::{Event, EventKind, Memo};
use crate::load::run::{Outcome, Tally};
use crate::load::writer::Clock;

/// Number of histograms.
const PARTS: usize = 16;

/// Progress and latencies of all watchers.
pub(super) struct Hearing {
    /// Cache of recently parsed events.
    pub(super) memo: Memo,
    /// Concurrency limit for opening watches.
    pub(super) opening: Arc<Semaphore>,
    clock: Clock,
    began: Instant,
    openings: Mutex<Tally>,
    parts: [Mutex<Tally>; PARTS],
    /// The highest revision that each watcher has received.
    reached: Vec<AtomicU64>,
    open: watch::Sender<u64>,
    heard: watch::Sender<u64>,
    reopened: AtomicU64,
}

// === impl Hearing ===

impl Hearing {
    /// Creates empty statistics.
    pub(super) fn new(clock: Clock, (watchers, opening): (usize, usize)) -> Self {
        let now = Instant::now();
        Self {
            memo: Memo::default(),
            opening: Arc::new(Semaphore::new(opening)),
            clock,
            began: now,
            openings: Mutex::new(Tally::new(now)),
            parts: std::array::from_fn(|_| Mutex::new(Tally::new(now))),
            reached: (0..watchers).map(|_| AtomicU64::new(0)).collect(),
            open: watch::Sender::new(0),
            heard: watch::Sender::new(0),
            reopened: AtomicU64::new(0),
        }
    }

    /// Records a watcher's initial sync and the bytes it read until then.
    pub(super) fn opened(&self, bytes: u64, wire_bytes: u64) {
        let at = Instant::now();
        self.openings.lock().take(Outcome::Answered { latency: at - self.began, at, bytes, wire_bytes });
        self.open.send_modify(|open| *open += 1);
    }

    /// Takes the watchers' sync times, measured from their common start.
    pub(super) fn take_openings(&self) -> Tally {
        std::mem::replace(&mut self.openings.lock(), Tally::new(self.began))
    }

    /// Counts a watch that resumed after its stream ended.
    pub(super) fn reopened_one(&self) {
        self.reopened.fetch_add(1, Ordering::Relaxed);
    }

    /// Records an event. Only events from this measurement's writes count as deliveries.
    pub(super) fn take(&self, watcher: usize, event: &Event, bytes: usize) {
        self.reached[watcher].fetch_max(event.rv.get(), Ordering::Relaxed);
        self.delivered(watcher, event, bytes);
        self.heard.send_modify(|heard| *heard += 1);
    }

    fn delivered(&self, watcher: usize, event: &Event, bytes: usize) {
        let Some(due) = event.due_nanos.filter(|due| self.clock.is_later(*due)) else { return };
        if event.kind != EventKind::Modified {
            return;
        }
        let (latency, now) = (self.clock.since(due), Instant::now());
        let mut part = self.parts[watcher % PARTS].lock();
        part.answered(latency, now);
        part.bytes += bytes as u64;
        part.wire_bytes += bytes as u64;
    }

    /// Number of times that watches resumed.
    pub(super) fn reopened(&self) -> u64 {
        self.reopened.load(Ordering::Relaxed)
    }

    /// All deliveries, with the timeline starting at `began`.
    pub(super) fn tally(&self, began: Instant) -> Tally {
        let mut all = Tally::new(began);
        for part in &self.parts {
            all.add(&part.lock());
        }
        all
    }

    /// Waits until `count` watches are open.
    pub(super) async fn open_at_least(&self, count: u64) {
        // Cannot fail: `self` owns the sender.
        let _ = self.open.subscribe().wait_for(|open| *open >= count).await;
    }

    /// Waits until each watcher has reached its target revision.
    pub(super) async fn reached(&self, targets: &[ResourceVersion]) {
        let is_there = || self.lacking(targets) == 0;
        // Cannot fail: `self` owns the sender.
        let _ = self.heard.subscribe().wait_for(|_| is_there()).await;
    }

    /// Number of watchers that have not reached their target revision.
    pub(super) fn lacking(&self, targets: &[ResourceVersion]) -> usize {
        let reached = self.reached.iter().map(|reached| reached.load(Ordering::Relaxed));
        reached.zip(targets).filter(|(reached, target)| *reached < target.get()).count()
    }

    /// Backoff before a watcher reconnects.
    pub(super) const PAUSE: Duration = Duration::from_millis(200);
}
