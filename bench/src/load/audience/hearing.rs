//! What all watchers of a measurement have heard. Latencies are summed in a few histograms, each used by many watchers: one
//! for each would take more memory than their streams.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use weir_core::ResourceVersion;

use crate::load::reading::{Event, EventKind, Memo};
use crate::load::run::{Outcome, Tally};
use crate::load::writer::Clock;

/// How many histograms there are.
const PARTS: usize = 16;

/// The sum over all watchers.
pub(super) struct Hearing {
    /// Lines that were read already.
    pub(super) memo: Memo,
    /// How many watches may be opened at once.
    pub(super) opening: Arc<Semaphore>,
    clock: Clock,
    began: Instant,
    openings: Mutex<Tally>,
    parts: [Mutex<Tally>; PARTS],
    /// How far each watcher has come.
    reached: Vec<AtomicU64>,
    open: watch::Sender<u64>,
    heard: watch::Sender<u64>,
    reopened: AtomicU64,
}

// === impl Hearing ===

impl Hearing {
    /// Nothing heard yet.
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

    /// A watcher is there, for the first time, after it has read so many bytes.
    pub(super) fn opened(&self, bytes: u64, wire_bytes: u64) {
        let at = Instant::now();
        self.openings.lock().take(Outcome::Answered { latency: at - self.began, at, bytes, wire_bytes });
        self.open.send_modify(|open| *open += 1);
    }

    /// How long each watcher took until it was there, counted from the beginning of all.
    pub(super) fn take_openings(&self) -> Tally {
        std::mem::replace(&mut self.openings.lock(), Tally::new(self.began))
    }

    /// A watcher goes on after its stream has ended.
    pub(super) fn reopened_one(&self) {
        self.reopened.fetch_add(1, Ordering::Relaxed);
    }

    /// A watcher received an event. Only those of this measurement's own writes are deliveries.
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

    /// How often a stream ended and its watcher went on.
    pub(super) fn reopened(&self) -> u64 {
        self.reopened.load(Ordering::Relaxed)
    }

    /// All deliveries, the seconds counted from a beginning.
    pub(super) fn tally(&self, began: Instant) -> Tally {
        let mut all = Tally::new(began);
        for part in &self.parts {
            all.add(&part.lock());
        }
        all
    }

    /// Resolves when so many watches are open.
    pub(super) async fn open_at_least(&self, count: u64) {
        // The sender lives as long as this.
        let _ = self.open.subscribe().wait_for(|open| *open >= count).await;
    }

    /// Resolves when each watcher has come so far.
    pub(super) async fn reached(&self, targets: &[ResourceVersion]) {
        let is_there = || self.lacking(targets) == 0;
        // As above.
        let _ = self.heard.subscribe().wait_for(|_| is_there()).await;
    }

    /// How many watchers have not come so far.
    pub(super) fn lacking(&self, targets: &[ResourceVersion]) -> usize {
        let reached = self.reached.iter().map(|reached| reached.load(Ordering::Relaxed));
        reached.zip(targets).filter(|(reached, target)| *reached < target.get()).count()
    }

    /// How long a watcher waits before it opens its stream again.
    pub(super) const PAUSE: Duration = Duration::from_millis(200);
}
