//! The window of history that a store retains. One configuration value bounds its age, events and bytes;
//! whichever limit is reached first raises the floor.

use std::time::Duration;

use crate::resource_version::ResourceVersion;

/// The retention limits of a store's event log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WindowBounds {
    /// Events older than this are dropped.
    pub max_age: Duration,
    /// The maximum number of events.
    pub max_events: usize,
    /// The maximum size of superseded object versions, as a percentage of the size of the live objects.
    pub max_percent_of_live: usize,
    /// The percentage does not apply below this many bytes, so that a small mirror keeps its history.
    pub free_bytes: usize,
    /// Events younger than this are kept regardless of the other limits, to match kube-apiserver's retention.
    pub min_age: Duration,
}

/// The resourceVersions that a store can serve: snapshots at `floor..=frontier`, and events after any of
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The lowest resourceVersion from which the log is complete.
    pub floor: ResourceVersion,
    /// The highest resourceVersion up to which the store has all events.
    pub frontier: ResourceVersion,
}

impl WindowBounds {
    /// The default limits for one of `shards` shards, which split `free_bytes` between them.
    pub fn per_shard(shards: usize) -> Self {
        let whole = Self::default();
        Self { free_bytes: whole.free_bytes / shards.max(1), ..whole }
    }
}

impl Default for WindowBounds {
    fn default() -> Self {
        Self {
            max_age: Duration::from_secs(600),
            max_events: 100_000,
            max_percent_of_live: 50,
            free_bytes: 16 << 20,
            min_age: Duration::from_secs(75),
        }
    }
}

impl Window {
    /// Whether a snapshot at `at` can be served.
    pub fn contains(&self, at: ResourceVersion) -> bool {
        self.floor <= at && at <= self.frontier
    }
}
