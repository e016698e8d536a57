//! A released check for a node that is silent while the others keep sending. weir does not use it.
//!
//! Every node sends several messages a second. Silence is counted in steps in which nearly all other nodes
//! were heard, not in seconds, so a merely slow machine causes no disconnects.

use std::collections::BTreeMap;

use weir_daemon::internal::MissedSteps;
use weir_daemon::members::most_peers_responded;

/// The number of silent steps, with the other nodes active, after which a node is disconnected.
const MAX_SILENT_STEPS: u32 = 4;

/// The message count and silent steps of each node.
#[derive(Debug, Default)]
pub struct LivenessCheck {
    nodes: BTreeMap<usize, NodeActivity>,
}

#[derive(Clone, Copy, Debug, Default)]
struct NodeActivity {
    messages: Option<u64>,
    silent_steps: MissedSteps<MAX_SILENT_STEPS>,
}

impl LivenessCheck {
    /// Takes each connected node's total message count and returns the hung nodes.
    pub fn step(&mut self, messages: impl IntoIterator<Item = (usize, u64)>) -> Vec<usize> {
        let messages: BTreeMap<usize, u64> = messages.into_iter().collect();
        self.nodes.retain(|node, _| messages.contains_key(node));
        let is_active = |node: &usize, count: &u64| {
            self.nodes.get(node).is_none_or(|previous| previous.messages != Some(*count))
        };
        let active = messages.iter().filter(|(node, count)| is_active(node, count)).count();
        let mut hung = Vec::new();
        for (node, count) in &messages {
            let activity = self.nodes.entry(*node).or_default();
            let was_heard = activity.messages.replace(*count) != Some(*count);
            let were_others_heard = most_peers_responded(active, messages.len() - 1);
            activity.silent_steps.step(was_heard, were_others_heard);
            hung.extend((were_others_heard && activity.silent_steps.is_stalled()).then_some(*node));
        }
        hung
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_silent_while_others_send_is_hung_after_some_steps() {
        let mut liveness = LivenessCheck::default();
        for step in 0..20 {
            let hung = liveness.step([(0, step), (1, step.min(5)), (2, step)]);
            let expected = step >= 5 + u64::from(MAX_SILENT_STEPS);
            assert_eq!(hung.contains(&1), expected, "step {step}");
            assert!(!hung.contains(&0) && !hung.contains(&2));
        }
    }

    #[test]
    fn no_node_is_hung_when_all_are_silent() {
        let mut liveness = LivenessCheck::default();
        for _ in 0..50 {
            assert!(liveness.step([(0, 7), (1, 7), (2, 7)]).is_empty());
        }
        assert!(liveness.step([(0, 8), (1, 7), (2, 7)]).is_empty(), "one of two others is too few");
    }

    #[test]
    fn a_lone_node_is_never_hung_and_a_new_one_gets_a_grace_period() {
        let mut liveness = LivenessCheck::default();
        for _ in 0..50 {
            assert!(liveness.step([(0, 7)]).is_empty());
        }
        for step in 0..u64::from(MAX_SILENT_STEPS) {
            assert!(liveness.step([(0, 8 + step), (1, 0)]).is_empty(), "step {step}");
        }
        assert_eq!(liveness.step([(0, 100), (1, 0)]), [1]);
    }
}
