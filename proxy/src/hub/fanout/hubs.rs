//! The open hubs of a mirror, and the coalescing of their wake-ups.
//!
//! A quiet hub wakes its watches immediately, and later events within 2 ms share one wake-up. So a burst
//! becomes one chunk per watch, and no wake-up timer runs while hubs are idle.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_core::interest::Interest;
use weir_core::message::InterestEvent;

use super::lease::{HubCell, Listener};
use crate::merge::{End, InterestId};

/// The time since its last wake-up after which a hub is quiet.
const QUIET: Duration = Duration::from_millis(2);
/// The wake-up delay for hubs that are not quiet. Timers fire up to a millisecond late.
const COALESCE: Duration = Duration::from_millis(1);
/// The sweep interval. An event that all watches have read is evicted after one to two intervals.
const SWEEP_EVERY: Duration = Duration::from_secs(30);
/// Hubs swept per tick. At ten ticks a second, that is 60,000 per interval.
const SWEPT_AT_ONCE: usize = 200;

/// The open hubs, by interest.
#[derive(Debug, Default)]
pub(super) struct Hubs {
    ids: HashMap<Arc<Interest>, InterestId>,
    open: HashMap<InterestId, Leased>,
    next_listener: u64,
    /// The hubs with a deferred wake-up, which happens at `due`.
    deferred: Vec<InterestId>,
    due: Option<Instant>,
    /// The hubs that remain in the current sweep, which started at `swept`.
    unswept: Vec<InterestId>,
    swept: Option<Instant>,
}

/// A hub and its listeners.
#[derive(Debug)]
struct Leased {
    cell: Arc<HubCell>,
    listeners: BTreeMap<u64, Arc<Listener>>,
    woken: Option<Instant>,
    is_deferred: bool,
}

// === impl Hubs ===

impl Hubs {
    pub(super) fn get(&self, interest: &Interest) -> Option<Arc<HubCell>> {
        Some(self.open.get(self.ids.get(interest)?)?.cell.clone())
    }

    pub(super) fn cells(&self) -> impl ExactSizeIterator<Item = &HubCell> {
        self.open.values().map(|leased| &*leased.cell)
    }

    /// Adds a listener to a hub. The first one registers the hub.
    pub(super) fn join(&mut self, cell: &Arc<HubCell>) -> Arc<Listener> {
        let leased = self.open.entry(cell.id).or_insert_with(|| {
            self.ids.insert(cell.interest.clone(), cell.id);
            Leased { cell: cell.clone(), listeners: BTreeMap::new(), woken: None, is_deferred: false }
        });
        self.next_listener += 1;
        let listener = Arc::new(Listener::new(self.next_listener));
        leased.listeners.insert(listener.number, listener.clone());
        listener
    }

    /// Removes a listener and returns whether that closed the hub. False if the hub had already ended.
    pub(super) fn leave(&mut self, id: InterestId, listener: &Listener) -> bool {
        let Some(leased) = self.open.get_mut(&id) else { return false };
        leased.listeners.remove(&listener.number);
        leased.listeners.is_empty() && self.remove(id).is_some()
    }

    /// Appends events to a hub. Returns whether this gave [`Hubs::wake_due`] a new deadline.
    pub(super) fn push(&mut self, id: InterestId, events: Vec<InterestEvent>) -> bool {
        let Some(leased) = self.open.get_mut(&id) else { return false };
        leased.cell.hub.lock().push(events);
        if leased.is_deferred {
            return false;
        }
        let now = Instant::now();
        if leased.woken.is_none_or(|woken| now >= woken + QUIET) {
            leased.wake(now);
            return false;
        }
        leased.is_deferred = true;
        self.deferred.push(id);
        self.due.get_or_insert(now + COALESCE);
        self.deferred.len() == 1
    }

    /// Performs the deferred wake-ups if they are due, and otherwise returns their deadline.
    pub(super) fn wake_due(&mut self) -> Option<Instant> {
        let (due, now) = (self.due?, Instant::now());
        if now >= due {
            self.due = None;
            for id in self.deferred.drain(..) {
                self.open.get_mut(&id).into_iter().for_each(|leased| leased.wake(now));
            }
        }
        self.due
    }

    /// Sweeps the next batch of hubs if a sweep is due. Skips hubs with a watch that has not read since its
    /// wake-up, because its cursor may be older than any window.
    pub(super) fn sweep(&mut self) {
        if self.unswept.is_empty() && self.swept.is_none_or(|swept| swept.elapsed() >= SWEEP_EVERY) {
            (self.unswept, self.swept) = (self.open.keys().copied().collect(), Some(Instant::now()));
        }
        let ids = self.unswept.drain(self.unswept.len().saturating_sub(SWEPT_AT_ONCE)..);
        for leased in ids.filter_map(|id| self.open.get(&id)) {
            if !leased.listeners.values().any(|listener| listener.has_news()) {
                leased.cell.hub.lock().sweep();
            }
        }
    }

    /// Wakes the watches of all hubs.
    pub(super) fn wake_all(&self) {
        self.open.values().flat_map(|leased| leased.listeners.values()).for_each(|listener| listener.wake());
    }

    pub(super) fn end(&mut self, id: InterestId, why: End) {
        if let Some(mut leased) = self.remove(id) {
            leased.cell.hub.lock().end(why);
            leased.wake(Instant::now());
        }
    }

    fn remove(&mut self, id: InterestId) -> Option<Leased> {
        let leased = self.open.remove(&id)?;
        self.ids.remove(&leased.cell.interest);
        Some(leased)
    }
}

// === impl Leased ===

impl Leased {
    fn wake(&mut self, now: Instant) {
        (self.woken, self.is_deferred) = (Some(now), false);
        self.listeners.values().for_each(|listener| listener.wake());
    }
}
