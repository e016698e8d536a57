//! Finds the small consistent lists that a mirror would serve because a fleet sends them.
//!
//! The lists are kept until all logs are read, since files and lines come in any order. They are then replayed
//! by their times through the rule that weir itself uses.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use weir_reads::rules::{Fleets, Reader};

/// 1,000,000 × 40 bytes = 40 MB. Further lists count as passed.
pub(super) const MAX_LISTS: usize = 1_000_000;

/// A small consistent list. Its row, resource and reader are hashes.
#[derive(Clone, Copy, Debug)]
pub(super) struct SmallList {
    pub(super) row: u64,
    pub(super) resource: u64,
    pub(super) reader: Reader,
    /// The time of the request, in milliseconds since 1970.
    pub(super) received: i64,
}

/// By row, the number of lists that belong to a fleet.
pub(super) fn count_by_row(lists: &[SmallList]) -> HashMap<u64, u64> {
    let mut lists: Vec<_> = lists.iter().collect();
    lists.sort_by_key(|list| (list.resource, list.received));
    let start = Instant::now();
    let mut counts = HashMap::new();
    for of_resource in lists.chunk_by(|a, b| a.resource == b.resource) {
        let mut fleets = Fleets::default();
        for list in of_resource {
            let elapsed = Duration::from_millis(list.received.abs_diff(of_resource[0].received));
            if start.checked_add(elapsed).is_some_and(|now| fleets.record(list.reader, now)) {
                *counts.entry(list.row).or_default() += 1;
            }
        }
    }
    counts
}
