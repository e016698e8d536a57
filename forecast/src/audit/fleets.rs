//! Replays the small consistent lists through weir's rule for [`Fleets`], whose lists a mirror serves.

use std::collections::HashMap;

use weir_reads::rules::{Fleets, Reader};

use super::timeline::Timeline;

/// A small consistent list. Its row and reader are hashes.
#[derive(Clone, Copy, Debug)]
pub(super) struct SmallList {
    pub(super) row: u64,
    pub(super) reader: Reader,
}

/// By row, the number of lists that belong to a fleet.
pub(super) fn count_by_row(lists: &Timeline<SmallList>) -> HashMap<u64, u64> {
    let mut counts = HashMap::new();
    for (_, lists) in lists.by_resource() {
        let mut fleets = Fleets::default();
        for (received, list) in lists {
            if fleets.record(list.reader, received) {
                *counts.entry(list.row).or_default() += 1;
            }
        }
    }
    counts
}
