//! The apiserver's work for reads of Events, and the part of it that a mirror would save.
//!
//! Events have no watch cache. So a list reads its whole namespace from etcd, and a watch does the same and then
//! decodes each new Event of the namespace for itself. This work comes on top of the requests and deliveries that
//! every resource has. Those are taken to pay for weir's probes, and do not count as saved.

use weir_core::interest::MAX_COMPARED_EVENTS;
use weir_reads::rules::{MAX_DIRECT_OBJECTS, SUSTAINED_READS, comparison_interval, next_event_wait};

use super::counts::Counter;
use super::event_costs as costs;
use super::interval::Interval;
use super::names::EVENTS;

/// The counts of Events over the interval.
pub(super) struct EventReads {
    seconds: f64,
    lists: f64,
    opened_watches: f64,
    open_watches: f64,
    scanned_by_lists: f64,
    scanned_by_watches: f64,
    decoded_by_watches: f64,
    pub(super) writes: f64,
}

impl EventReads {
    pub(super) fn new(interval: &Interval) -> Self {
        let count = |counter| interval.counts.get(EVENTS, counter);
        let stored = |resource| interval.open.get(resource, Counter::Objects);
        // No metric counts the Events that the start of a watch reads, so its namespace is taken to be average.
        let in_namespace = stored(EVENTS) / stored("namespaces").max(1.0);
        Self {
            seconds: interval.seconds,
            lists: count(Counter::Lists),
            opened_watches: count(Counter::Watches),
            open_watches: interval.open.get(EVENTS, Counter::Watches),
            scanned_by_lists: count(Counter::Scanned),
            scanned_by_watches: count(Counter::Watches) * in_namespace,
            decoded_by_watches: count(Counter::Decoded),
            writes: count(Counter::Writes),
        }
    }

    /// The lists, and the watches that were opened.
    pub(super) fn requests(&self) -> f64 {
        self.lists + self.opened_watches
    }

    /// Whether the reads would start the mirror, or would have done so when the open watches began.
    pub(super) fn is_sustained(&self) -> bool {
        let periods = self.seconds / SUSTAINED_READS.period.as_secs_f64();
        (self.requests() / periods.max(1.0)).max(self.open_watches) >= SUSTAINED_READS.count as f64
    }

    pub(super) fn time(&self) -> f64 {
        self.list_time() + self.watch_time()
    }

    /// The time that mirrors in so many processes save. It can be negative, since each watches all Events.
    pub(super) fn saved_time(&self, processes: f64) -> f64 {
        self.list_time() * (1.0 - self.left_of_lists()) + self.watch_time() * (1.0 - costs::LEFT_OF_WATCH)
            - processes * self.writes * costs::DECODED_BY_WATCH
    }

    fn list_time(&self) -> f64 {
        self.scanned_by_lists * costs::SCANNED_BY_LIST
    }

    fn watch_time(&self) -> f64 {
        self.scanned_by_watches * costs::SCANNED_BY_WATCH + self.decoded_by_watches * costs::DECODED_BY_WATCH
    }

    /// Metrics do not show which lists are consistent, so all are taken to be. Events are taken to be written at
    /// random times.
    fn left_of_lists(&self) -> f64 {
        let lists = self.lists.max(1.0);
        let in_namespace = self.scanned_by_lists / lists;
        // The lists of a small namespace are direct reads.
        if in_namespace <= MAX_DIRECT_OBJECTS as f64 {
            return 1.0;
        }
        let events = in_namespace as usize;
        let comparisons = self.seconds / comparison_interval(events).as_secs_f64();
        let left_if_quiet = match in_namespace > MAX_COMPARED_EVENTS as f64 {
            true => 1.0,
            false => {
                (costs::QUIET_LISTS_PER_COMPARISON * comparisons / lists).clamp(costs::LEFT_OF_LIST, 1.0)
            }
        };
        let quiet_share = (-self.writes / self.seconds * next_event_wait(events).as_secs_f64()).exp();
        quiet_share * left_if_quiet + (1.0 - quiet_share) * costs::LEFT_OF_LIST
    }
}
