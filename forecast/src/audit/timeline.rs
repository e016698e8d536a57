//! Keeps reads until all logs are read, since files and lines come in any order, and then sorts them for a replay.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::Instant;

/// The most entries of one timeline, at up to 100 bytes each. Further ones are only counted.
pub(super) const MAX_ENTRIES: usize = 1_000_000;

/// The instant that stands for the start of 1970.
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// A log's timestamp on the clock of the replay.
pub(super) fn parse_time(text: &str) -> Option<Instant> {
    EPOCH.checked_add(Duration::try_from(text.parse::<Timestamp>().ok()?.as_duration()).ok()?)
}

/// Keeps only the first entry of each watch, which a log has at two stages. `watch` is equal for both, and `None` for a list.
pub(super) fn dedup_watches<T>(reads: &mut Vec<(Instant, &T)>, watch: impl Fn(&T) -> Option<u64>) {
    let mut seen = HashSet::new();
    reads.retain(|(received, read)| watch(read).is_none_or(|watch| seen.insert((*received, watch))));
}

/// Requests with their times, by a hash of their resource.
#[derive(Debug)]
pub(super) struct Timeline<T> {
    entries: HashMap<u64, Vec<(Instant, T)>>,
    len: usize,
    /// The requests that have no time, or are beyond [`MAX_ENTRIES`].
    pub(super) unplaced: u64,
}

impl<T> Default for Timeline<T> {
    fn default() -> Self {
        Self { entries: HashMap::new(), len: 0, unplaced: 0 }
    }
}

impl<T> Timeline<T> {
    /// Returns whether the request has a place.
    pub(super) fn add(&mut self, resource: u64, received: &str, request: T) -> bool {
        let Some(received) = parse_time(received).filter(|_| self.len < MAX_ENTRIES) else {
            self.unplaced += 1;
            return false;
        };
        self.entries.entry(resource).or_default().push((received, request));
        self.len += 1;
        true
    }

    /// Each resource with its requests, oldest first.
    pub(super) fn by_resource(&self) -> impl Iterator<Item = (u64, Vec<(Instant, &T)>)> {
        self.entries.iter().map(|(resource, entries)| {
            let mut sorted: Vec<_> = entries.iter().map(|(received, request)| (*received, request)).collect();
            sorted.sort_by_key(|(received, _)| *received);
            (*resource, sorted)
        })
    }

    /// The times of all requests, in no order.
    pub(super) fn times(&self) -> impl Iterator<Item = Instant> {
        self.entries.values().flatten().map(|(received, _)| *received)
    }
}
