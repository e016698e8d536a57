//! The open hubs of a mirror, and when their clients are woken: at once where a hub was quiet, else together with what follows
//! within 2 ms. So the events of a burst are one piece for each client, and nothing ticks while nothing happens.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_core::interest::Interest;
use weir_core::message::InterestEvent;

use super::End;
use super::lease::{HubCell, Listener};
use crate::merge::InterestId;

/// How long ago its clients were woken, for a hub to be quiet.
const QUIET: Duration = Duration::from_millis(2);
/// How long other hubs wait. Timers are up to a millisecond late.
const COALESCE: Duration = Duration::from_millis(1);
/// How long a hub with room keeps an event that its clients have; about twice that at most.
const SWEEP_EVERY: Duration = Duration::from_secs(30);
/// Hubs that are swept in one go, which is ten times a second: 60,000 in a round.
const SWEPT_AT_ONCE: usize = 200;

/// Hubs by their interests.
#[derive(Debug, Default)]
pub(super) struct Hubs {
    ids: HashMap<Arc<Interest>, InterestId>,
    open: HashMap<InterestId, Leased>,
    next_listener: u64,
    /// The hubs with events that nobody was woken for, and when that is done.
    deferred: Vec<InterestId>,
    due: Option<Instant>,
    /// What is left of the last round of sweeps, and when it began.
    unswept: Vec<InterestId>,
    swept: Option<Instant>,
}

/// A hub and its clients.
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

    /// One more client of a hub, which the first one opens.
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

    /// A client leaves. Whether that closed the hub; one that has ended by itself is gone already.
    pub(super) fn leave(&mut self, id: InterestId, listener: &Listener) -> bool {
        let Some(leased) = self.open.get_mut(&id) else { return false };
        leased.listeners.remove(&listener.number);
        leased.listeners.is_empty() && self.remove(id).is_some()
    }

    /// Adds events. Whether [`Hubs::wake_due`] has a time from now on.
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

    /// Wakes the clients whose time has come, or says when that is.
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

    /// Sweeps some hubs, if it is time. Not one whose client has yet to look: its position may be older than any window.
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

    /// Wakes every client of every hub.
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
