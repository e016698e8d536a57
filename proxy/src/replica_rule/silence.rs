//! Finds the nodes whose sessions are silent. Every node sends several messages a second.
//!
//! Silence is counted in steps of 300 ms and not by the clock, so a proxy that was paused listens before it decides.

use std::collections::BTreeMap;

use weir_core::SlotSet;
use weir_daemon::MissedSteps;

/// A node is left after so many steps in which its replicas were heard.
const MAX_MISSED_STEPS: u32 = 4;
/// Reads stop waiting for a node after so many steps. It takes longer, because the apiserver then gets them.
const MAX_SILENT_STEPS: u32 = 6;
const _: () = assert!(MAX_MISSED_STEPS < MAX_SILENT_STEPS);

/// A connected node at one step.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionState {
    pub(crate) node: usize,
    pub(crate) slots: SlotSet,
    /// The messages that the node has ever sent.
    pub(crate) messages: u64,
}

/// The verdict on a silent node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Silence {
    /// A replica can take over, so the session ends.
    Replaceable,
    /// No replica is heard. The node may only be busy, so its session and watches stay, but no read waits for it.
    Irreplaceable,
}

/// The recent activity of each connected node.
#[derive(Debug, Default)]
pub(crate) struct SilenceCheck(BTreeMap<usize, Activity>);

#[derive(Clone, Copy, Debug, Default)]
struct Activity {
    messages: u64,
    missed: MissedSteps<MAX_MISSED_STEPS>,
    silent: MissedSteps<MAX_SILENT_STEPS>,
}

impl SilenceCheck {
    /// Takes the connected nodes and the number of shards, and returns the nodes that have been silent for too long.
    pub(crate) fn step(&mut self, sessions: &[SessionState], shards: usize) -> BTreeMap<usize, Silence> {
        let previous = std::mem::take(&mut self.0);
        let is_heard = |session: &SessionState| {
            previous.get(&session.node).is_none_or(|last| last.messages != session.messages)
        };
        let mut unheard: Vec<_> = (0..shards).map(|shard| SlotSet::of_shard(shard, shards)).collect();
        unheard
            .retain(|shard| !sessions.iter().any(|session| session.slots.covers(shard) && is_heard(session)));
        let mut verdicts = BTreeMap::new();
        for session in sessions {
            let is_replaceable = !unheard.iter().any(|shard| session.slots.covers(shard));
            let mut activity = previous.get(&session.node).copied().unwrap_or_default();
            activity.messages = session.messages;
            activity.missed.step(is_heard(session), is_replaceable);
            activity.silent.step(is_heard(session), true);
            if is_replaceable && activity.missed.is_stalled() {
                verdicts.insert(session.node, Silence::Replaceable);
            } else if activity.silent.is_stalled() {
                verdicts.insert(session.node, Silence::Irreplaceable);
            }
            self.0.insert(session.node, activity);
        }
        verdicts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdicts after so many steps on four shards, of which node `n` holds shard `n % 4`.
    fn verdicts(nodes: usize, silent: &[usize], steps: u32) -> BTreeMap<usize, Silence> {
        let mut check = SilenceCheck::default();
        let mut verdicts = BTreeMap::new();
        for step in 0..=u64::from(steps) {
            let session = |node| {
                let messages = if silent.contains(&node) { 0 } else { step };
                SessionState { node, slots: SlotSet::of_shard(node % 4, 4), messages }
            };
            verdicts = check.step(&(0..nodes).map(session).collect::<Vec<_>>(), 4);
        }
        verdicts
    }

    #[test]
    fn a_zone_is_left_as_soon_as_a_single_node() {
        for lost in [&[1][..], &[0, 3, 6], &[4, 5, 6, 7]] {
            assert!(verdicts(8, lost, MAX_MISSED_STEPS - 1).is_empty());
            assert_eq!(
                verdicts(8, lost, MAX_MISSED_STEPS),
                lost.iter().map(|node| (*node, Silence::Replaceable)).collect()
            );
        }
    }

    #[test]
    fn the_last_nodes_of_a_shard_keep_their_sessions() {
        for (nodes, silent) in [(4, &[1][..]), (8, &[1, 5]), (4, &[0, 1, 2, 3])] {
            assert!(verdicts(nodes, silent, MAX_SILENT_STEPS - 1).is_empty());
            assert_eq!(
                verdicts(nodes, silent, 50),
                silent.iter().map(|node| (*node, Silence::Irreplaceable)).collect()
            );
        }
    }
}
