//! The open hubs of a mirror, and the pacing of their wake-ups.
//!
//! A write to a connection costs the same for one event as for several. So a hub wakes its watches only as often
//! as a small share of a core can serve them, and the events in between become one chunk. An event after a quiet moment
//! goes out at once, and no timer runs while hubs are idle.
//!
//! Batching the events of each connection instead would save only the write, and delay the connection's other
//! responses. Waking a hub's watches in groups would shorten the longest delays, but tends to cost more CPU
//! time.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use fnv::FnvHashMap;
use tokio::time::Instant;
use weir_core::interest::Interest;
use weir_core::message::InterestEvent;
use weir_reads::rules::PAUSE_PER_WATCH;

use super::lease::{HubCell, Listener};
use crate::merge::{End, InterestId};

/// The sweep interval. An event that all watches have read is evicted after one to two intervals.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);
/// Hubs swept per tick. At ten ticks a second, that is 60,000 per interval.
const SWEEP_BATCH: usize = 200;

/// The open hubs, by interest.
#[derive(Debug, Default)]
pub(super) struct Hubs {
    ids: HashMap<Arc<Interest>, InterestId>,
    open: FnvHashMap<InterestId, OpenHub>,
    next_listener: u64,
    /// The deferred wake-ups, earliest first.
    deferred: BTreeSet<(Instant, InterestId)>,
    /// The longest time between two wake-ups of a busy hub. Zero turns pacing off.
    pub(super) max_delay: Duration,
    /// The hubs that remain in the current sweep, which started at `swept_at`.
    unswept: Vec<InterestId>,
    swept_at: Option<Instant>,
}

/// A hub and its listeners.
#[derive(Debug)]
struct OpenHub {
    cell: Arc<HubCell>,
    listeners: BTreeMap<u64, Arc<Listener>>,
    woken_at: Option<Instant>,
    is_deferred: bool,
    /// The number of the listener whose delivery lag was sampled last.
    sampled: u64,
}

impl Hubs {
    pub(super) fn get(&self, interest: &Interest) -> Option<Arc<HubCell>> {
        Some(self.open.get(self.ids.get(interest)?)?.cell.clone())
    }

    pub(super) fn cells(&self) -> impl ExactSizeIterator<Item = &HubCell> {
        self.open.values().map(|open_hub| &*open_hub.cell)
    }

    /// Adds a listener to a hub. The first one registers the hub.
    pub(super) fn add_listener(&mut self, cell: &Arc<HubCell>) -> Arc<Listener> {
        let open_hub = self.open.entry(cell.id).or_insert_with(|| {
            self.ids.insert(cell.interest.clone(), cell.id);
            OpenHub {
                cell: cell.clone(),
                listeners: BTreeMap::new(),
                woken_at: None,
                is_deferred: false,
                sampled: 0,
            }
        });
        self.next_listener += 1;
        let listener = Arc::new(Listener::new(self.next_listener));
        open_hub.listeners.insert(listener.number, listener.clone());
        listener
    }

    /// Removes a listener and returns whether that closed the hub. False if the hub had already ended.
    pub(super) fn remove_listener(&mut self, id: InterestId, listener: &Listener) -> bool {
        let Some(open_hub) = self.open.get_mut(&id) else { return false };
        open_hub.listeners.remove(&listener.number);
        open_hub.listeners.is_empty() && self.remove(id).is_some()
    }

    /// Appends events to a hub. Returns whether this gave [`Hubs::wake_due`] a new deadline.
    pub(super) fn push(&mut self, id: InterestId, events: Vec<InterestEvent>) -> bool {
        let Some(open_hub) = self.open.get_mut(&id) else { return false };
        open_hub.cell.hub.lock().push(events);
        if open_hub.is_deferred {
            return false;
        }
        let now = Instant::now();
        open_hub.sample_lag(now);
        let pause = open_hub.pause().min(self.max_delay);
        let Some(due) = open_hub.woken_at.map(|woken_at| woken_at + pause).filter(|due| *due > now) else {
            open_hub.wake(now);
            return false;
        };
        open_hub.is_deferred = true;
        self.deferred.insert((due, id));
        self.deferred.first() == Some(&(due, id))
    }

    /// Performs the deferred wake-ups that are due, and returns the time of the next one.
    pub(super) fn wake_due(&mut self) -> Option<Instant> {
        loop {
            let (due, id) = *self.deferred.first()?;
            let now = Instant::now();
            if due > now {
                return Some(due);
            }
            self.deferred.pop_first();
            if let Some(open_hub) = self.open.get_mut(&id) {
                open_hub.wake(now);
            }
        }
    }

    /// Sweeps the next batch of hubs if a sweep is due. Skips hubs with a watch that has not read since its
    /// wake-up, because its cursor may be older than any window.
    pub(super) fn sweep(&mut self) {
        if self.unswept.is_empty()
            && self.swept_at.is_none_or(|swept_at| swept_at.elapsed() >= SWEEP_INTERVAL)
        {
            self.unswept = self.open.keys().copied().collect();
            self.swept_at = Some(Instant::now());
        }
        let ids = self.unswept.drain(self.unswept.len().saturating_sub(SWEEP_BATCH)..);
        for open_hub in ids.filter_map(|id| self.open.get(&id)) {
            if !open_hub.listeners.values().any(|listener| listener.is_notified()) {
                open_hub.cell.hub.lock().sweep();
            }
        }
    }

    /// Wakes the watches of all hubs.
    pub(super) fn wake_all(&self) {
        self.open
            .values()
            .flat_map(|open_hub| open_hub.listeners.values())
            .for_each(|listener| listener.wake());
    }

    pub(super) fn end(&mut self, id: InterestId, end: End) {
        if let Some(mut open_hub) = self.remove(id) {
            open_hub.cell.hub.lock().end(end);
            open_hub.wake(Instant::now());
        }
    }

    fn remove(&mut self, id: InterestId) -> Option<OpenHub> {
        let open_hub = self.open.remove(&id)?;
        self.ids.remove(&open_hub.cell.interest);
        Some(open_hub)
    }
}

impl OpenHub {
    /// The time between two wake-ups that keeps this hub within its share of the CPU.
    fn pause(&self) -> Duration {
        match u32::try_from(self.listeners.len()).unwrap_or(u32::MAX) {
            1 => Duration::ZERO,
            watches => PAUSE_PER_WATCH * watches,
        }
    }

    /// Starts measuring the delivery lag of the next listener in turn.
    fn sample_lag(&mut self, now: Instant) {
        let next =
            self.listeners.range(self.sampled + 1..).next().or_else(|| self.listeners.first_key_value());
        if let Some((number, listener)) = next {
            self.sampled = *number;
            listener.lag.start(now);
        }
    }

    fn wake(&mut self, now: Instant) {
        self.woken_at = Some(now);
        self.is_deferred = false;
        self.listeners.values().for_each(|listener| listener.wake());
    }
}
