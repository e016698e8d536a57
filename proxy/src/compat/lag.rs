//! A released detector of nodes that lag behind a replica of their shard. weir does not use it.
//!
//! Lag is counted in steps in which the replica advanced, not in time, so no node lags when the cluster is
//! idle or uniformly slow.

use std::collections::BTreeMap;

use weir_core::ResourceVersion;
use weir_daemon::internal::MissedSteps;

use crate::merge::NodeIndex;

/// The number of steps in which a replica advances without the node catching up before failover.
const MAX_STEPS: u32 = 10;

/// The lag of each followed node.
#[derive(Debug, Default)]
pub struct LagDetector(BTreeMap<NodeIndex, NodeLag>);

/// A node's lag behind a replica.
#[derive(Clone, Copy, Debug)]
struct NodeLag {
    /// The replica's revision when the lag started.
    target: ResourceVersion,
    /// The replica's latest revision.
    latest: ResourceVersion,
    steps: MissedSteps<MAX_STEPS>,
}

impl LagDetector {
    /// Takes each followed node with its revision and that of its shard's furthest replica. Returns the nodes
    /// to fail over from.
    pub fn step(&mut self, followed: Vec<(NodeIndex, ResourceVersion, ResourceVersion)>) -> Vec<NodeIndex> {
        self.0.retain(|node, _| followed.iter().any(|(followed, ..)| followed == node));
        let mut lagging = Vec::new();
        for (node, frontier, furthest) in followed {
            let start = NodeLag { target: furthest, latest: furthest, steps: MissedSteps::default() };
            let lag = self.0.entry(node).or_insert(start);
            if frontier >= lag.target {
                *lag = start;
            }
            lag.steps.step(false, furthest > lag.latest);
            lag.latest = lag.latest.max(furthest);
            lagging.extend(lag.steps.is_stalled().then_some(node));
        }
        self.0.retain(|node, _| !lagging.contains(node));
        lagging
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rv(number: u64) -> ResourceVersion {
        ResourceVersion::new(number)
    }

    #[test]
    fn a_node_that_stalls_while_a_replica_advances_lags() {
        let mut lag = LagDetector::default();
        let lagging = (1..40).map(|at| (at, lag.step(vec![(NodeIndex(0), rv(at.min(5)), rv(at))])));
        let first = lagging.filter(|(_, lagging)| !lagging.is_empty()).map(|(at, _)| at).next();
        assert_eq!(first, Some(5 + 1 + u64::from(MAX_STEPS)));
    }

    #[test]
    fn a_node_that_is_always_a_little_behind_is_kept() {
        let mut lag = LagDetector::default();
        for at in 10..500 {
            assert!(lag.step(vec![(NodeIndex(0), rv(at - 7), rv(at))]).is_empty(), "{at}");
        }
    }

    #[test]
    fn no_node_lags_in_an_idle_cluster() {
        let mut lag = LagDetector::default();
        for _ in 0..500 {
            assert!(lag.step(vec![(NodeIndex(0), rv(3), rv(9))]).is_empty());
        }
    }
}
