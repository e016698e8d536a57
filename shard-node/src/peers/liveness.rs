//! The liveness check of other nodes, and their last reported windows.
//!
//! Elapsed time alone does not mark a node as hanging: it must leave a poll unanswered while the other nodes
//! keep responding. Only if there are no others do this node's own rounds count.

use std::collections::HashMap;

use weir_core::{History, MirrorId, ResourceVersion};
use weir_daemon::members::{NodeAddress, others_went_on};
use weir_proto::read::MirrorWindow;

/// A node hangs after this many rounds in which nearly all others responded: 1 s after it was polled.
const OTHERS_WENT_ON: u32 = 3;
/// The rounds after which a node hangs if there is no other node to compare it with: 5 s.
const ALONE: u32 = 14;

/// The polling state of the other nodes.
#[derive(Debug, Default)]
pub(super) struct Pulse(HashMap<NodeAddress, Seen>);

/// The polling state of one node.
#[derive(Debug, Default)]
struct Seen {
    windows: Vec<MirrorWindow>,
    is_asked: bool,
    /// Whether it has responded since the last round.
    has_answered: bool,
    /// Rounds since it was polled; `rounds_of_others` counts those in which nearly all others responded.
    rounds: u32,
    rounds_of_others: u32,
    is_down: bool,
}

// === impl Pulse ===

impl Pulse {
    /// Starts a round. Returns the nodes to poll: those without a poll in flight.
    pub(super) fn round(&mut self, nodes: &[NodeAddress]) -> Vec<NodeAddress> {
        self.0.retain(|address, _| nodes.contains(address));
        for address in nodes {
            self.0.entry(address.clone()).or_default();
        }
        let (up, answered) = self.up_and_answered();
        let mut due = Vec::new();
        for address in nodes {
            let Some(seen) = self.0.get_mut(address) else { continue };
            let others = up - usize::from(!seen.is_down);
            let others_answered = answered - usize::from(std::mem::take(&mut seen.has_answered));
            if seen.is_asked {
                seen.rounds += 1;
                seen.rounds_of_others += u32::from(others_went_on(others_answered, others));
            } else {
                seen.is_asked = true;
                due.push(address.clone());
            }
        }
        due
    }

    /// Records a node's response.
    pub(super) fn on_answer(&mut self, address: &NodeAddress, windows: Vec<MirrorWindow>) {
        if let Some(seen) = self.0.get_mut(address) {
            *seen = Seen { windows, has_answered: true, ..Seen::default() };
        }
    }

    /// Records a failed poll. Returns whether the node was up before.
    pub(super) fn on_failure(&mut self, address: &NodeAddress) -> bool {
        let Some(seen) = self.0.get_mut(address) else { return false };
        let was_up = !seen.is_down;
        *seen = Seen { is_down: true, ..Seen::default() };
        was_up
    }

    /// Whether the node has left a poll unanswered while others keep responding.
    pub(super) fn is_hanging(&self, address: &NodeAddress) -> bool {
        let has_others = self.0.iter().any(|(other, seen)| other != address && !seen.is_down);
        self.0.get(address).is_some_and(|seen| {
            seen.rounds_of_others >= OTHERS_WENT_ON || (!has_others && seen.rounds >= ALONE)
        })
    }

    /// Whether the last poll of the node failed.
    pub(super) fn is_down(&self, address: &NodeAddress) -> bool {
        self.0.get(address).is_some_and(|seen| seen.is_down)
    }

    /// Counts the nodes not known to be down, and those among them that responded since the last round.
    fn up_and_answered(&self) -> (usize, usize) {
        let up = self.0.values().filter(|seen| !seen.is_down);
        up.fold((0, 0), |(up, answered), seen| (up + 1, answered + usize::from(seen.has_answered)))
    }

    /// The newest history of a mirror on any node, and the highest frontier in it.
    pub(super) fn newest(&self, mirror: &MirrorId) -> Option<(History, ResourceVersion)> {
        let windows = self.0.values().flat_map(|seen| &seen.windows);
        let held = windows.filter(|one| one.mirror == *mirror);
        held.filter_map(|one| Some((one.history, one.window?.frontier))).max()
    }
}

#[cfg(test)]
mod tests {
    use weir_core::SourceId;
    use weir_core::release::Writer;
    use weir_core::window::Window;

    use super::*;

    fn nodes(count: u16) -> Vec<NodeAddress> {
        (1..=count).map(|port| format!("127.0.0.1:{port}").parse().unwrap()).collect()
    }

    #[test]
    fn a_node_hangs_when_only_the_others_respond() {
        let (nodes, mut pulse) = (nodes(3), Pulse::default());
        for round in 0..=OTHERS_WENT_ON {
            assert!(!pulse.is_hanging(&nodes[0]), "round {round}");
            for asked in pulse.round(&nodes) {
                if asked != nodes[0] {
                    pulse.on_answer(&asked, Vec::new());
                }
            }
        }
        assert!(pulse.is_hanging(&nodes[0]));
        assert!(!pulse.is_hanging(&nodes[1]) && !pulse.is_hanging(&nodes[2]));
        pulse.on_answer(&nodes[0], Vec::new());
        assert!(!pulse.is_hanging(&nodes[0]), "a response clears the hang");
    }

    #[test]
    fn no_node_hangs_when_only_a_few_respond() {
        let (nodes, mut pulse) = (nodes(5), Pulse::default());
        for _ in 0..100 {
            for asked in pulse.round(&nodes) {
                if asked == nodes[3] || asked == nodes[4] {
                    pulse.on_answer(&asked, Vec::new());
                }
            }
        }
        assert!(
            nodes.iter().all(|node| !pulse.is_hanging(node)),
            "most nodes are slow, so the cause is local"
        );
        for node in &nodes[..2] {
            pulse.on_failure(node);
        }
        for _ in 0..=OTHERS_WENT_ON {
            for asked in pulse.round(&nodes) {
                match asked == nodes[3] || asked == nodes[4] {
                    true => pulse.on_answer(&asked, Vec::new()),
                    false if asked == nodes[2] => {}
                    false => drop(pulse.on_failure(&asked)),
                }
            }
        }
        assert!(pulse.is_hanging(&nodes[2]), "nodes that are down are not counted");
    }

    #[test]
    fn no_node_hangs_when_none_responds() {
        let (nodes, mut pulse) = (nodes(3), Pulse::default());
        for _ in 0..100 {
            pulse.round(&nodes);
        }
        assert!(nodes.iter().all(|node| !pulse.is_hanging(node)), "the cause is local");
    }

    #[test]
    fn a_single_other_node_gets_a_longer_timeout() {
        let (nodes, mut pulse) = (nodes(1), Pulse::default());
        assert_eq!(pulse.round(&nodes), nodes);
        for _ in 1..ALONE {
            assert!(pulse.round(&nodes).is_empty(), "only one poll is in flight");
        }
        assert!(!pulse.is_hanging(&nodes[0]));
        pulse.round(&nodes);
        assert!(pulse.is_hanging(&nodes[0]));
    }

    #[test]
    fn newest_prefers_the_newest_history_among_live_members() {
        let (nodes, mut pulse) = (nodes(2), Pulse::default());
        let mirror = MirrorId::json("", "v1", "pods");
        let window = |history, frontier| MirrorWindow {
            mirror: mirror.clone(),
            source: SourceId(1),
            window: Some(Window { floor: ResourceVersion::new(1), frontier: ResourceVersion::new(frontier) }),
            history: History::new(history),
            writer: Writer::Unknown,
        };
        let newest = |pulse: &Pulse| pulse.newest(&mirror).map(|(history, rv)| (history.get(), rv.get()));
        pulse.round(&nodes);
        pulse.on_answer(&nodes[0], vec![window(0, 70)]);
        assert_eq!(newest(&pulse), Some((0, 70)));
        pulse.on_answer(&nodes[1], vec![window(1, 30)]);
        assert_eq!(newest(&pulse), Some((1, 30)));
        assert!(pulse.on_failure(&nodes[1]) && !pulse.on_failure(&nodes[1]), "reported once");
        assert!(pulse.is_down(&nodes[1]) && !pulse.is_down(&nodes[0]));
        assert_eq!(newest(&pulse), Some((0, 70)));
        pulse.round(&nodes[1..]);
        assert_eq!(newest(&pulse), None, "no longer a member");
    }
}
