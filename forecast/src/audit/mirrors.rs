//! Replays lists and watches through weir's rule for [`RecentDemand`], to find the resources that get a mirror.
//!
//! A log is a short part of a cluster's life. So a mirror that the replay starts is taken to run during the whole log,
//! to fit into memory, and to prove its freshness in time. For Events, the replay lacks the cost of loading and the
//! number of open watches, so weir may start a mirror that the replay lacks, or the reverse.

use std::collections::HashSet;

use weir_reads::rules::{Demand, RecentDemand};

use super::timeline::{Timeline, dedup_watches};

/// A list or watch that counts towards a mirror. Its client and watch are hashes.
#[derive(Clone, Copy, Debug)]
pub(super) struct DemandingRead {
    pub(super) demand: Demand,
    pub(super) client: u64,
    /// Equal for the two stages of a watch. `None` for a list.
    pub(super) watch: Option<u64>,
}

/// The demand for mirrors, by a hash of their resource.
#[derive(Debug, Default)]
pub(super) struct Mirrors {
    /// The resources whose mirror a single read starts, and whose other reads therefore need no time.
    started: HashSet<u64>,
    reads: Timeline<DemandingRead>,
    /// The resources with a read that has no place in the timeline.
    incomplete: HashSet<u64>,
}

/// The result of the replay.
#[derive(Debug)]
pub(super) struct Started {
    pub(super) resources: HashSet<u64>,
    /// The number of other resources whose demand is not fully known.
    pub(super) unknown: usize,
}

impl Mirrors {
    /// Whether further reads of the resource can change the result.
    pub(super) fn is_undecided(&self, resource: u64) -> bool {
        !self.started.contains(&resource)
    }

    pub(super) fn add(&mut self, resource: u64, received: &str, read: DemandingRead) {
        if read.demand == Demand::Immediate {
            self.started.insert(resource);
        } else if !self.reads.add(resource, received, read) {
            self.incomplete.insert(resource);
        }
    }

    pub(super) fn replay(&self) -> Started {
        let mut resources = self.started.clone();
        for (resource, mut reads) in self.reads.by_resource() {
            dedup_watches(&mut reads, |read| read.watch);
            let mut recent = RecentDemand::default();
            if reads
                .iter()
                .any(|(received, read)| recent.record(resource, read.demand, read.client, *received))
            {
                resources.insert(resource);
            }
        }
        Started { unknown: self.incomplete.difference(&resources).count(), resources }
    }
}
