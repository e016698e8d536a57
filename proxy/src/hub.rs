//! The hub of an interest: a short merged event log that all its watches read by revision. A watch is only a
//! cursor, without a queue, so a slow one costs nothing here.
//!
//! A hub starts at the revision at which its interest was opened. A watch behind the hub's floor first
//! replays the shards' logs up to the floor, so that it misses no events.
//!
//! A run of events is not copied into one contiguous buffer, since one stalled watch would keep the whole
//! copy in memory.

pub(crate) mod activity;
pub(crate) mod delivery;
pub(crate) mod fanout;
pub(crate) mod follow;
pub(crate) mod relists;

use std::collections::{VecDeque, vec_deque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use weir_core::ResourceVersion;
use weir_core::message::InterestEvent;
use weir_core::statement::whole_revisions;

use crate::merge::End;

/// The number of encoded runs that a hub caches. Watches that keep up are at one of the last few positions.
const MAX_RUNS: usize = 4;

/// The bytes that a hub keeps at the memory limit: the events of a busy resource between two wake-ups.
const SHED_TO_BYTES: usize = 1 << 20;

/// The size limits of a hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HubBounds {
    /// The maximum number of events.
    pub max_events: usize,
    /// The maximum object bytes. Most of them are shared with the stores.
    pub max_bytes: usize,
}

/// The merged log of one interest.
#[derive(Debug)]
pub struct Hub {
    bounds: HubBounds,
    floor: ResourceVersion,
    events: VecDeque<InterestEvent>,
    bytes: usize,
    end: Option<End>,
    /// Cached runs, newest first.
    runs: VecDeque<Run>,
    /// The revision of the newest event at the last sweep.
    swept_up_to: ResourceVersion,
}

/// Consecutive events in wire format, encoded once by the first watch that reads them.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    /// The revisions of the first and last event.
    pub(crate) events: RangeInclusive<ResourceVersion>,
    /// The number of events.
    pub(crate) count: usize,
    /// The content coding of `parts`.
    pub(crate) coding: Coding,
    /// The encoded bytes, mostly references to the objects.
    pub(crate) parts: Arc<[Bytes]>,
}

/// The content coding of a watch, the only way in which the encodings of one hub's watches differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coding {
    /// Uncompressed.
    Identity,
    /// Blocks of a gzip member.
    Gzip,
}

/// The result of reading a hub at a cursor.
#[derive(Clone, Debug)]
pub enum Read {
    /// The next events. The caller advances its cursor to the last one.
    Events(Vec<InterestEvent>),
    /// No new events.
    Nothing,
    /// The cursor is below this floor. Replay the shards' logs up to it first.
    Behind(ResourceVersion),
    /// The interest has ended and the hub has no more events for the cursor.
    Ended(End),
}

impl Default for HubBounds {
    /// 4,096 events or 8 MiB: a few seconds of a busy resource, so that a slightly slow watch needs no
    /// replay.
    fn default() -> Self {
        Self { max_events: 4_096, max_bytes: 8 << 20 }
    }
}

impl Hub {
    /// Creates an empty hub for the events after `floor`.
    pub fn new(floor: ResourceVersion, bounds: HubBounds) -> Self {
        Self {
            bounds,
            floor,
            events: VecDeque::new(),
            bytes: 0,
            end: None,
            runs: VecDeque::new(),
            swept_up_to: floor,
        }
    }

    /// The lowest revision from which the hub has all later events.
    pub fn floor(&self) -> ResourceVersion {
        self.floor
    }

    /// The total size of the buffered objects in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends released events, evicting the oldest to stay within the bounds.
    pub fn push(&mut self, events: Vec<InterestEvent>) {
        for event in events {
            self.bytes += event.object.bytes().len();
            self.events.push_back(event);
        }
        self.trim_while(|hub| hub.events.len() > hub.bounds.max_events || hub.bytes > hub.bounds.max_bytes);
    }

    /// Evicts the events that were already buffered at the last sweep. With size limits alone, the hubs of
    /// thousands of kubelets would fill over days with objects that no store holds any more.
    pub(crate) fn sweep(&mut self) {
        self.trim_while(|hub| hub.floor < hub.swept_up_to);
        self.swept_up_to = self.events.back().map_or(self.floor, |event| event.rv);
        self.events.shrink_to(2 * self.events.len());
    }

    /// Evicts the events that only slow watches need, and returns their bytes.
    pub(crate) fn shed(&mut self) -> usize {
        let before = self.bytes;
        self.trim_while(|hub| hub.bytes > SHED_TO_BYTES && hub.events.len() > 1);
        before - self.bytes
    }

    fn trim_while(&mut self, is_over_limit: impl Fn(&Self) -> bool) {
        while is_over_limit(self) || self.events.front().is_some_and(|event| event.rv == self.floor) {
            let Some(event) = self.events.pop_front() else { break };
            self.bytes -= event.object.bytes().len();
            self.floor = event.rv;
        }
        self.runs.retain(|run| *run.events.start() > self.floor);
    }

    /// Caches the encoding of events returned by [`Hub::read`].
    pub(crate) fn cache_run(&mut self, run: Run) {
        self.runs.truncate(MAX_RUNS - 1);
        self.runs.push_front(run);
    }

    /// The cached encoding of exactly the events that [`Hub::read`] would return, if any.
    pub(crate) fn run(&self, cursor: ResourceVersion, max: usize, coding: Coding) -> Option<&Run> {
        let mut events = self.next_events(cursor, max).map(|event| event.rv);
        let first = events.next().filter(|_| cursor >= self.floor)?;
        let events = first..=events.next_back().unwrap_or(first);
        self.runs.iter().find(|run| run.events == events && run.coding == coding)
    }

    /// Ends the hub. Nothing is added afterwards.
    pub fn end(&mut self, end: End) {
        self.end = Some(end);
    }

    /// The events after the cursor, up to the revision of the `max`th.
    pub fn read(&self, cursor: ResourceVersion, max: usize) -> Read {
        if cursor < self.floor {
            return self.end.map_or(Read::Behind(self.floor), Read::Ended);
        }
        let events = self.next_events(cursor, max);
        if events.len() == 0 {
            return self.end.map_or(Read::Nothing, Read::Ended);
        }
        Read::Events(events.cloned().collect())
    }

    fn next_events(&self, cursor: ResourceVersion, max: usize) -> vec_deque::Iter<'_, InterestEvent> {
        let first = self.events.partition_point(|event| event.rv <= cursor);
        // Every watch comes here at each wake-up, so only the last event is compared with those that follow.
        let last = self.events.len().min(first.saturating_add(max)).saturating_sub(1).max(first);
        self.events.range(first..last + whole_revisions(self.events.range(last..), 1))
    }
}

#[cfg(test)]
pub(crate) mod tests;
