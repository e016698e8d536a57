//! Replays the lists of Events through weir's rules for [`Fleets`] and [`Pollers`], whose consistent lists a mirror serves.
//!
//! A watch that does not resume counts as its initial list, as in the proxy. The mirror is taken to have reached every
//! resourceVersion that a read names.
//!
//! The rules need three facts that a log does not state:
//!
//! * A namespace's size follows from the rate at which its Events are created. If the log has no such creation in any
//!   namespace, the sizes are unknown, and no poller's list counts as served.
//! * A wait for a proof lasts until the next write of an Event, and at most [`next_event_wait`].
//! * A client whose list has ended before its next one is taken to send one after another, so they share no wait.
//!   If the log lacks that end, as GKE's does, only lists of the same instant are known to overlap.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use weir_core::fnv1a64;
use weir_core::options::{Freshness, ListAt, ListScope};
use weir_reads::rules::{
    EventRead, Fleets, PollerRead, Pollers, RECENT_EVENT, Reader, Scan, next_event_wait,
};

use super::event::Event;
use super::timeline::{Timeline, dedup_watches, parse_time};

/// The default of kube-apiserver's `--event-ttl`.
const EVENT_TTL: Duration = Duration::from_secs(60 * 60);

/// A list of Events, or the initial list of a watch. Its row, reader, namespace and watch are hashes.
#[derive(Clone, Copy, Debug)]
pub(super) struct EventList {
    row: u64,
    reader: Reader,
    /// The namespace of a list of all namespaces is the empty one.
    namespace: u64,
    kind: ListKind,
    scan: Scan,
    /// Equal for the two stages of a watch. `None` for a list.
    watch: Option<u64>,
    /// The end of a list, or the start of a watch's response.
    answered: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ListKind {
    Consistent,
    NotOlderThan,
}

/// A list's wait for a proof.
struct Wait<'a> {
    list: &'a EventList,
    read: PollerRead,
    started: Instant,
    length: Duration,
}

/// The lists and writes of Events.
#[derive(Debug, Default)]
pub(super) struct EventTraffic {
    pub(super) lists: Timeline<EventList>,
    pub(super) writes: Timeline<()>,
    /// The creations among `writes`, by the hash of their namespace. The empty namespace has them all.
    created: HashMap<u64, u64>,
}

impl EventList {
    /// `None` if the rules ignore such a read.
    pub(super) fn new(event: &Event, row: u64, reader: Reader, watch: Option<u64>) -> Option<Self> {
        let read = event.read().filter(|read| !read.has_shard_selector())?;
        let options = read.valid_options()?;
        let is_by_name = !read.info.namespace.is_empty() && !read.info.name.is_empty();
        let scope = if is_by_name { ListScope::Object } else { ListScope::Collection };
        let intent = match watch {
            Some(_) => options.watch_intent().ok()?.initial_list()?,
            None => options.list_intent(scope).ok()?,
        };
        let kind = match intent.at {
            ListAt::Latest(Freshness::Consistent) => ListKind::Consistent,
            ListAt::Latest(Freshness::NotOlderThan(_)) => ListKind::NotOlderThan,
            ListAt::Latest(Freshness::Any) | ListAt::Exact(_) | ListAt::Stored(_) | ListAt::Continue(_) => {
                return None;
            }
        };
        let namespace = fnv1a64(read.info.namespace.as_bytes());
        let is_end_of_watch = watch.is_some() && event.stage != "ResponseStarted";
        let answered = parse_time(&event.stage_time).filter(|_| !is_end_of_watch);
        Some(Self { row, reader, namespace, kind, scan: EventRead::of(&read)?.scan(), watch, answered })
    }

    /// The user and the namespace, by which weir tells pollers apart.
    fn poller(&self) -> u64 {
        self.reader.group ^ self.namespace
    }
}

impl Wait<'_> {
    /// Whether a list that arrives at `now` would find this wait under way.
    fn is_shared_by(&self, next: &EventList, now: Instant) -> bool {
        let overlaps = self.list.answered.map_or(now == self.started, |answered| now < answered);
        let is_concurrent = overlaps || next.reader.member != self.list.reader.member;
        is_concurrent && now < self.started + self.length
    }
}

impl EventTraffic {
    /// Records a write of an Event in this namespace. Both API groups write to one collection in etcd.
    pub(super) fn add_write(&mut self, event: &Event, namespace: &str) {
        if self.writes.add(0, &event.received, ()) && event.verb == "create" {
            for namespace in [namespace, ""] {
                *self.created.entry(fnv1a64(namespace.as_bytes())).or_default() += 1;
            }
        }
    }

    /// By row, the number of consistent lists that would wait for a proof.
    pub(super) fn count_by_row(&self) -> HashMap<u64, u64> {
        let mut writes: Vec<_> = self.writes.times().collect();
        writes.sort_unstable();
        let span = self.span();
        let mut counts = HashMap::new();
        for (_, mut lists) in self.lists.by_resource() {
            // Of the stages of a watch, the one that tells when it was answered is kept.
            lists.sort_by_key(|(received, list)| (*received, list.answered.is_none()));
            dedup_watches(&mut lists, |list| list.watch);
            let mut fleets = Fleets::default();
            let mut replay =
                PollerReplay { pollers: Pollers::default(), waits: HashMap::new(), writes: &writes };
            for (now, list) in lists {
                let events = self.stored(list, span);
                if list.kind == ListKind::NotOlderThan {
                    replay.record_poll(list, now);
                } else if fleets.record(list.reader, now)
                    && (list.scan == Scan::ONE || list.scan.is_whole(events))
                    || list.scan.is_worth_a_proof(events) && replay.record(list, events, now)
                {
                    *counts.entry(list.row).or_default() += 1;
                }
            }
        }
        counts
    }

    pub(super) fn has_writes(&self) -> bool {
        self.writes.times().next().is_some() || self.writes.unplaced > 0
    }

    /// Whether the log has a creation of an Event, and so tells the sizes of the namespaces.
    pub(super) fn tells_sizes(&self) -> bool {
        !self.created.is_empty()
    }

    /// The time from the first list or write to the last.
    fn span(&self) -> Duration {
        let times = || self.lists.times().chain(self.writes.times());
        times().max().zip(times().min()).map_or(Duration::ZERO, |(last, first)| last - first)
    }

    /// The estimated number of Events in a list's namespace.
    fn stored(&self, list: &EventList, span: Duration) -> usize {
        let created = self.created.get(&list.namespace).copied().unwrap_or_default();
        (created as f64 * EVENT_TTL.div_duration_f64(span)) as usize
    }
}

/// The pollers of one mirror.
struct PollerReplay<'a> {
    pollers: Pollers,
    /// The latest wait of each poller, which ends only once its next list tells whether it was shared.
    waits: HashMap<u64, Wait<'a>>,
    /// The times of the writes of Events, oldest first.
    writes: &'a [Instant],
}

impl<'a> PollerReplay<'a> {
    /// Returns whether a consistent list waits for a proof.
    fn record(&mut self, list: &'a EventList, events: usize, now: Instant) -> bool {
        let poller = list.poller();
        if self.waits.get(&poller).is_some_and(|wait| !wait.is_shared_by(list, now)) {
            self.end_wait(poller);
        }
        let (past, future) = self.writes.split_at(self.writes.partition_point(|write| *write <= now));
        let expects_event = past.last().is_some_and(|write| now - *write < RECENT_EVENT);
        let read = PollerRead { poller, namespace: list.namespace, events, expects_event, is_poll: false };
        if !self.pollers.record(read, now) {
            return false;
        }
        self.end_wait(poller);
        let longest = next_event_wait(events);
        let length = future.first().map_or(longest, |write| longest.min(*write - now));
        self.waits.insert(poller, Wait { list, read, started: now, length });
        true
    }

    fn record_poll(&mut self, list: &EventList, now: Instant) {
        self.end_wait(list.poller());
        self.pollers.record_poll(list.poller(), now);
    }

    fn end_wait(&mut self, poller: u64) {
        if let Some(wait) = self.waits.remove(&poller) {
            self.pollers.end_wait(wait.read, wait.length);
        }
    }
}
