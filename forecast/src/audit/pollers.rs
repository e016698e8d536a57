//! Finds the reads of Events that a mirror would serve.
//!
//! Only sustained demand starts the mirror of Events, and only a poller's consistent list waits for a proof. Both
//! rules go by the times of the reads, so the reads are kept until all logs are read.

use std::collections::HashMap;

/// So many lists or watches of Events within a minute start their mirror.
pub(crate) const READS_PER_MINUTE: usize = 10;
/// A poller is a user who has listed the Events of one namespace so many times within [`POLL_MILLISECONDS`].
const POLLS: usize = 3;
const POLL_MILLISECONDS: u64 = 10_000;
/// 1,000,000 × 40 bytes = 40 MB. Further reads start no mirror, and their consistent lists count as passed.
pub(super) const MAX_READS: usize = 1_000_000;

/// A list or watch of Events. Its request, row and lister are hashes.
#[derive(Clone, Copy, Debug)]
pub(super) struct EventRead {
    /// The time of the request, in milliseconds since 1970.
    pub(super) received: i64,
    /// Equal for the two stages of a watch.
    pub(super) request: u64,
    pub(super) row: u64,
    /// The user and the namespace. `None` for a watch.
    pub(super) lister: Option<u64>,
}

/// Whether the reads would start the mirror of Events.
pub(super) fn is_sustained(reads: &[EventRead]) -> bool {
    let mut requests: Vec<_> = reads.iter().map(|read| (read.received, read.request)).collect();
    requests.sort_unstable();
    requests.dedup();
    requests.windows(READS_PER_MINUTE).any(|run| run[READS_PER_MINUTE - 1].0.abs_diff(run[0].0) <= 60_000)
}

/// By row, the number of lists that a poller has sent.
pub(super) fn count_by_row(reads: &[EventRead]) -> HashMap<u64, u64> {
    let mut lists: Vec<_> = reads.iter().filter(|read| read.lister.is_some()).collect();
    lists.sort_by_key(|list| (list.lister, list.received));
    let mut counts = HashMap::new();
    for run in lists.windows(POLLS) {
        let first = run[0];
        let last = run[POLLS - 1];
        if first.lister == last.lister && last.received.abs_diff(first.received) <= POLL_MILLISECONDS {
            *counts.entry(last.row).or_default() += 1;
        }
    }
    counts
}
