//! The liveness check of other nodes, and their last reported windows.
//!
//! Elapsed time alone does not mark a node as hanging: its poll must stay in flight while the other nodes
//! keep responding. Only if there are no others do this node's own rounds count.

use std::collections::HashMap;

use weir_core::{History, MirrorId, ResourceVersion};
use weir_daemon::members::{NodeAddress, most_peers_responded};
use weir_proto::read::MirrorWindow;

/// A node hangs after this many rounds in which nearly all others responded: 1 s after it was polled.
const MAX_MISSED_ROUNDS: u32 = 3;
/// The rounds after which a node hangs if there is no other node to compare it with: 5 s.
const MAX_MISSED_ROUNDS_ALONE: u32 = 14;

/// The polling state of the other nodes.
#[derive(Debug, Default)]
pub(super) struct PeerLiveness(HashMap<NodeAddress, PeerState>);

/// The polling state of one node.
#[derive(Debug, Default)]
struct PeerState {
    windows: Vec<MirrorWindow>,
    is_poll_in_flight: bool,
    /// Whether it has responded since the last round.
    has_responded: bool,
    /// Rounds since it was polled; `missed_rounds` counts those in which nearly all others responded.
    rounds: u32,
    missed_rounds: u32,
    is_down: bool,
}

impl PeerLiveness {
    /// Starts a round. Returns the nodes to poll: those without a poll in flight.
    pub(super) fn start_round(&mut self, nodes: &[NodeAddress]) -> Vec<NodeAddress> {
        self.0.retain(|address, _| nodes.contains(address));
        for address in nodes {
            self.0.entry(address.clone()).or_default();
        }
        let (up, responded) = self.count_up_and_responded();
        let mut due = Vec::new();
        for address in nodes {
            let Some(peer) = self.0.get_mut(address) else { continue };
            let others = up - usize::from(!peer.is_down);
            let others_responded = responded - usize::from(std::mem::take(&mut peer.has_responded));
            if peer.is_poll_in_flight {
                peer.rounds += 1;
                peer.missed_rounds += u32::from(most_peers_responded(others_responded, others));
            } else {
                peer.is_poll_in_flight = true;
                due.push(address.clone());
            }
        }
        due
    }

    /// Records a node's response.
    pub(super) fn on_response(&mut self, address: &NodeAddress, windows: Vec<MirrorWindow>) {
        if let Some(peer) = self.0.get_mut(address) {
            *peer = PeerState { windows, has_responded: true, ..PeerState::default() };
        }
    }

    /// Records a failed poll. Returns whether the node was up before.
    pub(super) fn on_failure(&mut self, address: &NodeAddress) -> bool {
        let Some(peer) = self.0.get_mut(address) else { return false };
        let was_up = !peer.is_down;
        *peer = PeerState { is_down: true, ..PeerState::default() };
        was_up
    }

    /// Whether the node has not responded to a poll while others keep responding.
    pub(super) fn is_hanging(&self, address: &NodeAddress) -> bool {
        let has_others = self.0.iter().any(|(other, peer)| other != address && !peer.is_down);
        self.0.get(address).is_some_and(|peer| {
            peer.missed_rounds >= MAX_MISSED_ROUNDS || (!has_others && peer.rounds >= MAX_MISSED_ROUNDS_ALONE)
        })
    }

    /// Whether the last poll of the node failed.
    pub(super) fn is_down(&self, address: &NodeAddress) -> bool {
        self.0.get(address).is_some_and(|peer| peer.is_down)
    }

    /// Counts the nodes not known to be down, and those among them that responded since the last round.
    fn count_up_and_responded(&self) -> (usize, usize) {
        let up = self.0.values().filter(|peer| !peer.is_down);
        up.fold((0, 0), |(up, responded), peer| (up + 1, responded + usize::from(peer.has_responded)))
    }

    /// The newest history of a mirror on any node, and the highest frontier in it.
    pub(super) fn newest_position(&self, mirror: &MirrorId) -> Option<(History, ResourceVersion)> {
        let windows = self.0.values().flat_map(|peer| &peer.windows);
        let of_mirror = windows.filter(|entry| entry.mirror == *mirror);
        of_mirror.filter_map(|entry| Some((entry.history, entry.window?.frontier))).max()
    }
}

#[cfg(test)]
mod tests {
    use weir_core::SourceId;
    use weir_core::release::ContentRelease;
    use weir_core::window::Window;

    use super::*;

    fn nodes(count: u16) -> Vec<NodeAddress> {
        (1..=count).map(|port| format!("127.0.0.1:{port}").parse().unwrap()).collect()
    }

    #[test]
    fn a_node_hangs_when_only_the_others_respond() {
        let nodes = nodes(3);
        let mut liveness = PeerLiveness::default();
        for round in 0..=MAX_MISSED_ROUNDS {
            assert!(!liveness.is_hanging(&nodes[0]), "round {round}");
            for polled in liveness.start_round(&nodes) {
                if polled != nodes[0] {
                    liveness.on_response(&polled, Vec::new());
                }
            }
        }
        assert!(liveness.is_hanging(&nodes[0]));
        assert!(!liveness.is_hanging(&nodes[1]) && !liveness.is_hanging(&nodes[2]));
        liveness.on_response(&nodes[0], Vec::new());
        assert!(!liveness.is_hanging(&nodes[0]), "a response clears the hang");
    }

    #[test]
    fn no_node_hangs_when_only_a_few_respond() {
        let nodes = nodes(5);
        let mut liveness = PeerLiveness::default();
        for _ in 0..100 {
            for polled in liveness.start_round(&nodes) {
                if polled == nodes[3] || polled == nodes[4] {
                    liveness.on_response(&polled, Vec::new());
                }
            }
        }
        assert!(
            nodes.iter().all(|node| !liveness.is_hanging(node)),
            "most nodes are slow, so the cause is local"
        );
        for node in &nodes[..2] {
            liveness.on_failure(node);
        }
        for _ in 0..=MAX_MISSED_ROUNDS {
            for polled in liveness.start_round(&nodes) {
                match polled == nodes[3] || polled == nodes[4] {
                    true => liveness.on_response(&polled, Vec::new()),
                    false if polled == nodes[2] => {}
                    false => drop(liveness.on_failure(&polled)),
                }
            }
        }
        assert!(liveness.is_hanging(&nodes[2]), "nodes that are down are not counted");
    }

    #[test]
    fn no_node_hangs_when_none_responds() {
        let nodes = nodes(3);
        let mut liveness = PeerLiveness::default();
        for _ in 0..100 {
            liveness.start_round(&nodes);
        }
        assert!(nodes.iter().all(|node| !liveness.is_hanging(node)), "the cause is local");
    }

    #[test]
    fn a_single_other_node_gets_a_longer_timeout() {
        let nodes = nodes(1);
        let mut liveness = PeerLiveness::default();
        assert_eq!(liveness.start_round(&nodes), nodes);
        for _ in 1..MAX_MISSED_ROUNDS_ALONE {
            assert!(liveness.start_round(&nodes).is_empty(), "only one poll is in flight");
        }
        assert!(!liveness.is_hanging(&nodes[0]));
        liveness.start_round(&nodes);
        assert!(liveness.is_hanging(&nodes[0]));
    }

    #[test]
    fn newest_prefers_the_newest_history_among_live_members() {
        let nodes = nodes(2);
        let mut liveness = PeerLiveness::default();
        let mirror = MirrorId::json("", "v1", "pods");
        let window = |history, frontier| MirrorWindow {
            mirror: mirror.clone(),
            source: SourceId(1),
            window: Some(Window { floor: ResourceVersion::new(1), frontier: ResourceVersion::new(frontier) }),
            history: History::new(history),
            writer: ContentRelease::Unknown,
        };
        let newest = |liveness: &PeerLiveness| {
            liveness.newest_position(&mirror).map(|(history, rv)| (history.get(), rv.get()))
        };
        liveness.start_round(&nodes);
        liveness.on_response(&nodes[0], vec![window(0, 70)]);
        assert_eq!(newest(&liveness), Some((0, 70)));
        liveness.on_response(&nodes[1], vec![window(1, 30)]);
        assert_eq!(newest(&liveness), Some((1, 30)));
        assert!(liveness.on_failure(&nodes[1]) && !liveness.on_failure(&nodes[1]), "reported once");
        assert!(liveness.is_down(&nodes[1]) && !liveness.is_down(&nodes[0]));
        assert_eq!(newest(&liveness), Some((0, 70)));
        liveness.start_round(&nodes[1..]);
        assert_eq!(newest(&liveness), None, "no longer a member");
    }
}
