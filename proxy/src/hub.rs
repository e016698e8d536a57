//! The hub of one interest: its merged, short log, from which all its clients read by position. A client is a cursor, never
//! a queue: a slow one costs nothing here and finds its place again by number.
//!
//! The hub begins where the interest was opened. A client older than its floor reads the shards' logs until it has come
//! to the floor; reading on from the floor itself would lose what lies between.

pub mod fanout;
pub mod follow;
mod hubs;
pub mod lag;
pub mod lease;
pub mod pace;

use std::collections::{VecDeque, vec_deque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use weir_core::ResourceVersion;
use weir_core::message::InterestEvent;

use crate::merge::End;

/// Runs that a hub keeps. Clients who keep up stand at one of the last few positions.
const RUNS: usize = 4;

/// How much a hub keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HubBounds {
    /// At most this many events.
    pub max_events: usize,
    /// At most this many bytes of objects, most of which the stores hold anyway.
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
    /// The newest first.
    runs: VecDeque<Run>,
    /// The last event at the time of the last sweep.
    swept: ResourceVersion,
}

/// Events in a row as clients are sent them, encoded by the first who wanted them.
#[derive(Clone, Debug)]
pub struct Run {
    /// The revisions of the first and of the last.
    pub events: RangeInclusive<ResourceVersion>,
    /// For which clients.
    pub coding: Coding,
    /// The bytes, most of which are the objects' own.
    pub parts: Arc<[Bytes]>,
}

/// The content coding of a watch: all that the clients of one hub differ in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coding {
    /// None.
    Identity,
    /// Members of gzip.
    Gzip,
}

/// What a cursor finds.
#[derive(Clone, Debug)]
pub enum Read {
    /// The next events; the cursor moves to the last of them.
    Events(Vec<InterestEvent>),
    /// Nothing yet.
    Nothing,
    /// The hub begins after the cursor: read the shards' logs up to here first.
    Behind(ResourceVersion),
    /// The interest has ended, and the cursor has read all that there was.
    Ended(End),
}

// === impl HubBounds ===

impl Default for HubBounds {
    /// 4,096 events, or 8 MiB: some seconds of a busy collection, so that a client that is a little slow needs no log.
    fn default() -> Self {
        Self { max_events: 4_096, max_bytes: 8 << 20 }
    }
}

// === impl Hub ===

impl Hub {
    /// A hub that begins after `floor`.
    pub fn new(floor: ResourceVersion, bounds: HubBounds) -> Self {
        Self {
            bounds,
            floor,
            events: VecDeque::new(),
            bytes: 0,
            end: None,
            runs: VecDeque::new(),
            swept: floor,
        }
    }

    /// The lowest position from which the hub is complete.
    pub fn floor(&self) -> ResourceVersion {
        self.floor
    }

    /// The bytes of its objects.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds released events; the oldest go when a bound is reached.
    pub fn push(&mut self, events: Vec<InterestEvent>) {
        for event in events {
            self.bytes += event.object.bytes().len();
            self.events.push_back(event);
        }
        self.trim_while(|hub| hub.events.len() > hub.bounds.max_events || hub.bytes > hub.bounds.max_bytes);
    }

    /// Drops the events that were here at the last sweep. By their bounds alone the hubs of thousands of nodes would each fill up,
    /// over days, with objects that no store holds any more.
    pub fn sweep(&mut self) {
        self.trim_while(|hub| hub.floor < hub.swept);
        self.swept = self.events.back().map_or(self.floor, |event| event.rv);
        self.events.shrink_to(2 * self.events.len());
    }

    fn trim_while(&mut self, is_over: impl Fn(&Self) -> bool) {
        while is_over(self) {
            let Some(event) = self.events.pop_front() else { break };
            self.bytes -= event.object.bytes().len();
            self.floor = event.rv;
        }
        self.runs.retain(|run| *run.events.start() > self.floor);
    }

    /// Keeps what [`Hub::read`] gave, encoded.
    pub fn keep(&mut self, run: Run) {
        self.runs.truncate(RUNS - 1);
        self.runs.push_front(run);
    }

    /// What [`Hub::read`] would give, if somebody has encoded just that.
    pub fn run(&self, cursor: ResourceVersion, max: usize, coding: Coding) -> Option<&Run> {
        let mut events = self.after(cursor).take(max).map(|event| event.rv);
        let first = events.next().filter(|_| cursor >= self.floor)?;
        let events = first..=events.next_back().unwrap_or(first);
        self.runs.iter().find(|run| run.events == events && run.coding == coding)
    }

    /// Ends the hub. Nothing is added afterwards.
    pub fn end(&mut self, end: End) {
        self.end = Some(end);
    }

    /// At most `max` events after the cursor.
    pub fn read(&self, cursor: ResourceVersion, max: usize) -> Read {
        if cursor < self.floor {
            return self.end.map_or(Read::Behind(self.floor), Read::Ended);
        }
        let events = self.after(cursor);
        if events.len() == 0 {
            return self.end.map_or(Read::Nothing, Read::Ended);
        }
        Read::Events(events.take(max).cloned().collect())
    }

    fn after(&self, cursor: ResourceVersion) -> vec_deque::Iter<'_, InterestEvent> {
        self.events.range(self.events.partition_point(|event| event.rv <= cursor)..)
    }
}

#[cfg(test)]
pub(crate) mod tests;
