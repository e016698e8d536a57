//! Finds the followed nodes of a mirror that stay behind a replica.

use std::collections::BTreeMap;

use weir_core::ResourceVersion;
use weir_daemon::Lag;

/// The steps, of 100 ms each, in which a node has to reach a revision that a replica had.
const MAX_STEPS: u32 = 10;

/// The lag of the followed nodes that are behind, by their indexes.
#[derive(Debug, Default)]
pub(crate) struct LagCheck(BTreeMap<usize, Lag<ResourceVersion>>);

/// The revisions that a node and its furthest replica have reached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Frontiers {
    pub(crate) own: ResourceVersion,
    pub(crate) furthest: ResourceVersion,
}

impl LagCheck {
    /// Takes the followed nodes, and returns those to fail over from.
    pub(crate) fn step(&mut self, followed: BTreeMap<usize, Frontiers>) -> Vec<usize> {
        let previous = std::mem::take(&mut self.0);
        let mut lagging = Vec::new();
        for (node, Frontiers { own, furthest }) in followed {
            let mut lag = previous.get(&node).copied().unwrap_or_default();
            if lag.step(own, furthest) >= MAX_STEPS {
                lagging.push(node);
            } else if own < furthest {
                self.0.insert(node, lag);
            }
        }
        lagging
    }

    /// Whether a node is behind, so that steps count even if no frontier changes.
    pub(crate) fn is_counting(&self) -> bool {
        !self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The step at which a node is left, given its revision and its replica's at each step.
    fn left_at(revisions: impl Fn(u64) -> [u64; 2]) -> Option<u64> {
        let mut check = LagCheck::default();
        (0..500).find(|step| {
            let [own, furthest] = revisions(*step).map(ResourceVersion::new);
            check.step([(0, Frontiers { own, furthest })].into()) == [0]
        })
    }

    #[test]
    fn a_node_is_left_once_it_is_a_second_behind_however_rare_the_changes() {
        assert_eq!(left_at(|step| [3, 4 + step]), Some(10), "a busy resource");
        assert_eq!(left_at(|_| [3, 4]), Some(10), "a single change");
        assert!(left_at(|step| [step, 2 * step]).is_some(), "half the needed bandwidth");
    }

    #[test]
    fn a_node_that_is_far_or_as_slow_as_its_replica_is_kept() {
        assert_eq!(left_at(|step| [step, step + 7]), None);
        assert_eq!(left_at(|step| [step / 50; 2]), None);
    }
}
