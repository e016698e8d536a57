//! The apiserver's work for reads of Events from etcd, and the part of it that a mirror could take over.
//!
//! By default, Events have no watch cache. So a list reads its whole namespace from etcd, and a watch does the same and
//! then decodes each new Event of the namespace for itself. This work comes on top of the requests and deliveries that
//! every resource has. Only the apiserver's CPU time counts, although etcd is relieved too.
//!
//! If the apiserver has a watch cache for Events, that has taken most of the gain, and no read of them counts as saved.

use weir_reads::rules::{MAX_DIRECT_OBJECTS, SUSTAINED_READS, next_event_wait};

use super::counts::Counter;
use super::interval::Interval;
use super::names::EVENTS;
use super::weights::ApiserverWeights;

/// The reads of Events over the interval.
pub(super) struct EventReads {
    seconds: f64,
    is_cached: bool,
    /// The lists, and the starts of watches.
    scans: [Scans; 2],
    open_watches: f64,
    decoding_time: f64,
    pub(super) writes: f64,
}

/// Reads of which each scans a namespace.
struct Scans {
    requests: f64,
    /// The mean number of Events that a request scans.
    events: f64,
    /// The Events of all namespaces, which is the most that one request can scan.
    stored: f64,
    /// The time for one Event.
    weight: f64,
}

impl Scans {
    fn time(&self) -> f64 {
        self.requests * self.events * self.weight
    }

    /// The most requests that can be of a large namespace. Those of a small one are direct reads, and can hide the others
    /// in the mean.
    fn large_requests(&self) -> f64 {
        let small = MAX_DIRECT_OBJECTS as f64;
        if self.events.max(self.stored) > small {
            self.requests * (self.events / small).min(1.0)
        } else {
            0.0
        }
    }

    fn movable_time(&self) -> f64 {
        if self.large_requests() > 0.0 { self.time() } else { 0.0 }
    }

    /// The time of the reads that are of a large namespace, whatever the mean hides, and whose proof a new Event gives
    /// for free. Any other read may need a comparison, which costs as much as the read unless pollers share it.
    /// Metrics do not show which reads are consistent, so all are taken to be. Events are taken to come at random times.
    fn certain_time(&self, writes_per_second: f64) -> f64 {
        let in_large_namespaces = self.requests * (self.events - MAX_DIRECT_OBJECTS as f64).max(0.0);
        let quiet_share = (-writes_per_second * next_event_wait(self.events as usize).as_secs_f64()).exp();
        (1.0 - quiet_share) * in_large_namespaces * self.weight
    }
}

impl EventReads {
    pub(super) fn new(interval: &Interval, weights: &ApiserverWeights) -> Self {
        let count = |counter| interval.counts.get(EVENTS, counter);
        let stored = |resource| interval.open.get(resource, Counter::Objects);
        let uncached = |counter| if interval.caches_events { 0.0 } else { count(counter) };
        let lists = Scans {
            requests: count(Counter::Lists),
            events: count(Counter::Scanned) / count(Counter::Lists).max(1.0),
            stored: stored(EVENTS),
            weight: weights.scanned_by_list,
        };
        let watches = Scans {
            requests: uncached(Counter::Watches),
            // No metric counts the Events that the start of a watch reads, or tells the watches that resume and read
            // none. So each is taken to read an average namespace.
            events: stored(EVENTS) / stored("namespaces").max(1.0),
            stored: stored(EVENTS),
            weight: weights.scanned_by_watch,
        };
        Self {
            seconds: interval.seconds,
            is_cached: interval.caches_events,
            scans: [lists, watches],
            open_watches: interval.open.get(EVENTS, Counter::Watches),
            decoding_time: uncached(Counter::Decoded) * weights.decoded_by_watch,
            writes: count(Counter::Writes),
        }
    }

    /// The lists, and the watches that were opened.
    pub(super) fn requests(&self) -> f64 {
        self.scans.iter().map(|scans| scans.requests).sum()
    }

    /// Whether the reads would start a mirror that spares etcd, or would have done so when the open watches began.
    pub(super) fn starts_mirror(&self) -> bool {
        let periods = self.seconds / SUSTAINED_READS.period.as_secs_f64();
        let large_reads: f64 = self.scans.iter().map(Scans::large_requests).sum();
        !self.is_cached
            && (large_reads / periods.max(1.0)).max(self.open_watches) >= SUSTAINED_READS.count as f64
    }

    pub(super) fn time(&self) -> f64 {
        self.scans.iter().map(Scans::time).sum::<f64>() + self.decoding_time
    }

    pub(super) fn movable_time(&self) -> f64 {
        self.scans.iter().map(Scans::movable_time).sum::<f64>() + self.decoding_time
    }

    /// The part of the movable time that depends on who reads.
    pub(super) fn uncertain_time(&self) -> f64 {
        let writes_per_second = self.writes / self.seconds;
        self.scans.iter().map(|scans| scans.movable_time() - scans.certain_time(writes_per_second)).sum()
    }
}
