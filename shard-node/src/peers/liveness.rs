//! The liveness check of other nodes, and their last reported windows.
//!
//! While all is well, a node polls only its successor in the ring of members. A poll that is late or fails raises
//! an alarm, which the next polls carry to all nodes, and for a while every node polls every other.
//!
//! Each node judges for itself, and not by time alone: a node hangs if its poll stays in flight while half of the
//! others keep responding, as they do when one zone of two is lost. Only if there are no others do this node's own
//! rounds count.
//!
//! A node also polls the nodes that are down, and skips them when it chooses its successor. The cost of idle
//! nodes thus grows linearly with their number.

use std::collections::HashMap;

use weir_core::{History, MirrorId, ResourceVersion, SlotSet, SourceId};
use weir_daemon::MissedSteps;
use weir_peer::members::NodeAddress;
use weir_proto::read::Windows;

/// A node hangs after this many rounds in which half of the others responded: 1 s after it was polled.
const MAX_MISSED_ROUNDS: u32 = 4;
/// The rounds after which a node hangs if there is no other node to compare it with: 5 s.
const MAX_MISSED_ROUNDS_ALONE: u32 = 20;
/// Without an alarm, one round in this many has polls.
const QUIET_PERIOD: u64 = 2;
/// The rounds for which an alarm lasts, and for which a poll shows that another node watches this one: 2 s.
const HOLD_ROUNDS: u64 = 8;

/// The polling state of the other nodes.
#[derive(Debug, Default)]
pub(super) struct PeerLiveness {
    /// The nodes that are being polled. Any other counts as healthy.
    peers: HashMap<NodeAddress, PeerState>,
    round: u64,
    /// The last round of the alarm.
    alarm_until: u64,
    /// The last round in which this node counts as watched. One that is in no other's ring would miss alarms, so
    /// it polls all nodes.
    watched_until: u64,
    /// Whether this node has raised an alarm that it has not sent yet.
    has_alarm_to_send: bool,
    is_quiet: bool,
}

/// The polling state of one node.
#[derive(Debug, Default)]
struct PeerState {
    windows: Option<Windows>,
    is_poll_in_flight: bool,
    /// Whether it has responded since the last round.
    has_responded: bool,
    /// Rounds since it was polled; `missed_rounds` counts those in which half of the others responded.
    rounds: u32,
    missed_rounds: MissedSteps<MAX_MISSED_ROUNDS>,
    is_down: bool,
}

/// Another node's store of a mirror, as last reported.
#[derive(Clone, Debug)]
pub(crate) struct PeerStore {
    pub(crate) node: NodeAddress,
    pub(crate) slots: SlotSet,
    pub(crate) position: (History, ResourceVersion),
    /// The feed's connection that last advanced it.
    pub(crate) source: SourceId,
    /// Whether the node leaves polls unanswered, so that the position is old.
    pub(crate) is_hanging: bool,
}

impl PeerLiveness {
    /// Starts a round, and returns the nodes to poll. `ring` has the other members, the successor first.
    pub(super) fn start_round(&mut self, ring: &[NodeAddress]) -> Vec<NodeAddress> {
        self.round += 1;
        self.peers.retain(|address, _| ring.contains(address));
        self.count_missed_rounds();
        let successor = ring.iter().find(|address| self.is_healthy(address));
        let is_late = |address: &NodeAddress| {
            self.peers.get(address).is_some_and(|peer| peer.is_poll_in_flight) && self.is_healthy(address)
        };
        if successor.is_some_and(is_late) {
            self.raise_alarm();
        } else if ring.iter().any(is_late) {
            // Its predecessor tells the others. If every node did, an alarm's own load could keep it going.
            self.alarm_until = self.alarm_until.max(self.round);
        }
        let is_quiet = self.alarm_until < self.round && self.round <= self.watched_until;
        let is_alarm_new = std::mem::replace(&mut self.is_quiet, is_quiet) && !is_quiet;
        if is_quiet && !self.round.is_multiple_of(QUIET_PERIOD) {
            return Vec::new();
        }
        let mut due = Vec::new();
        for address in ring {
            if is_quiet && Some(address) != successor && self.is_healthy(address) {
                self.peers.remove(address);
                continue;
            }
            let peer = self.peers.entry(address.clone()).or_default();
            // The round that raised the alarm counts too.
            peer.missed_rounds.step(false, is_alarm_new);
            if !std::mem::replace(&mut peer.is_poll_in_flight, true) {
                due.push(address.clone());
            }
        }
        due
    }

    fn count_missed_rounds(&mut self) {
        let up = self.peers.values().filter(|peer| !peer.is_down).count();
        let responded = self.peers.values().filter(|peer| peer.has_responded).count();
        for peer in self.peers.values_mut() {
            let others = up - usize::from(!peer.is_down);
            peer.has_responded = false;
            peer.rounds += u32::from(peer.is_poll_in_flight);
            peer.missed_rounds.step(!peer.is_poll_in_flight, responded > 0 && 2 * responded >= others);
        }
    }

    /// Has all nodes poll each other for a while.
    pub(super) fn raise_alarm(&mut self) {
        self.alarm_until = self.round + HOLD_ROUNDS;
        self.has_alarm_to_send = true;
    }

    /// Whether the polls of this round carry an alarm. One that was received is not passed on, or it would never end.
    pub(super) fn take_alarm(&mut self) -> bool {
        std::mem::take(&mut self.has_alarm_to_send)
    }

    /// Records a poll from another node.
    pub(super) fn on_polled(&mut self, is_alarm: bool) {
        self.watched_until = self.round + HOLD_ROUNDS;
        if is_alarm {
            self.alarm_until = self.watched_until;
        }
    }

    /// Whether an alarm has just begun, so that the next round should not wait for its time.
    pub(super) fn is_round_urgent(&self) -> bool {
        self.is_quiet && self.alarm_until > self.round
    }

    /// Records a node's response.
    pub(super) fn on_response(&mut self, address: &NodeAddress, windows: Windows) {
        if let Some(peer) = self.peers.get_mut(address) {
            *peer = PeerState { windows: Some(windows), has_responded: true, ..PeerState::default() };
        }
    }

    /// Records a failed poll. Returns whether the node was up before.
    pub(super) fn on_failure(&mut self, address: &NodeAddress) -> bool {
        let Some(peer) = self.peers.get_mut(address) else { return false };
        let was_up = !peer.is_down;
        *peer = PeerState { is_down: true, ..PeerState::default() };
        if was_up {
            self.raise_alarm();
        }
        was_up
    }

    /// Whether the node has not responded to a poll while others keep responding.
    pub(super) fn is_hanging(&self, address: &NodeAddress) -> bool {
        let has_others = self.peers.iter().any(|(other, peer)| other != address && !peer.is_down);
        self.peers.get(address).is_some_and(|peer| {
            peer.missed_rounds.is_stalled() || (!has_others && peer.rounds >= MAX_MISSED_ROUNDS_ALONE)
        })
    }

    /// Whether the last poll of the node failed.
    pub(super) fn is_down(&self, address: &NodeAddress) -> bool {
        self.peers.get(address).is_some_and(|peer| peer.is_down)
    }

    pub(super) fn is_healthy(&self, address: &NodeAddress) -> bool {
        !self.is_down(address) && !self.is_hanging(address)
    }

    /// The stores of a mirror on the polled nodes, if they have content.
    pub(super) fn stores(&self, mirror: &MirrorId) -> impl Iterator<Item = PeerStore> {
        self.peers.iter().filter_map(move |(node, peer)| {
            let Windows { slots, mirrors } = peer.windows.as_ref()?;
            let entry = mirrors.iter().find(|entry| entry.mirror == *mirror)?;
            let position = (entry.history, entry.window?.frontier);
            let is_hanging = self.is_hanging(node);
            Some(PeerStore { node: node.clone(), slots: *slots, position, source: entry.source, is_hanging })
        })
    }
}

#[cfg(test)]
mod tests {
    use weir_core::release::ContentRelease;
    use weir_core::window::Window;
    use weir_proto::read::MirrorWindow;

    use super::*;

    fn nodes(count: u16) -> Vec<NodeAddress> {
        (1..=count).map(|port| format!("127.0.0.1:{port}").parse().unwrap()).collect()
    }

    fn windows(mirrors: Vec<MirrorWindow>) -> Windows {
        Windows { slots: SlotSet::ALL, mirrors }
    }

    /// Nodes that poll each other, of which the first `hung` neither poll nor respond.
    struct Fleet {
        addresses: Vec<NodeAddress>,
        views: Vec<PeerLiveness>,
        hung: usize,
    }

    impl Fleet {
        fn quiet(count: u16) -> Self {
            let views = (0..count).map(|_| PeerLiveness::default()).collect();
            let mut fleet = Self { addresses: nodes(count), views, hung: 0 };
            fleet.run(2);
            fleet
        }

        /// Returns the number of polls.
        fn run(&mut self, rounds: u64) -> usize {
            (0..rounds).map(|_| self.poll(|_| true) + self.poll(PeerLiveness::is_round_urgent)).sum()
        }

        fn poll(&mut self, is_due: fn(&PeerLiveness) -> bool) -> usize {
            let mut polls = Vec::new();
            for (from, view) in
                self.views.iter_mut().enumerate().skip(self.hung).filter(|(_, view)| is_due(view))
            {
                let due = view.start_round(&[&self.addresses[from + 1..], &self.addresses[..from]].concat());
                let is_alarm = view.take_alarm();
                polls.extend(due.into_iter().map(|to| (from, to, is_alarm)));
            }
            for (from, to, is_alarm) in &polls {
                if let Some(index) = self.addresses[self.hung..].iter().position(|address| address == to) {
                    self.views[self.hung + index].on_polled(*is_alarm);
                    self.views[*from].on_response(to, windows(Vec::new()));
                }
            }
            polls.len()
        }
    }

    #[test]
    fn all_nodes_find_a_hung_one_in_six_rounds_and_otherwise_poll_once_in_two() {
        for (count, hung) in [(3, 1), (4, 1), (4, 2), (8, 3), (8, 4), (16, 1), (16, 2), (32, 3)] {
            let mut fleet = Fleet::quiet(count);
            assert_eq!(fleet.run(20), 10 * usize::from(count));
            fleet.hung = hung;
            let found = |fleet: &Fleet| {
                let has_found =
                    |view: &&PeerLiveness| fleet.addresses[..hung].iter().all(|node| view.is_hanging(node));
                fleet.views.iter().filter(has_found).count()
            };
            let others = usize::from(count) - hung;
            fleet.run(5);
            assert_eq!(found(&fleet), 0);
            fleet.run(1);
            assert_eq!(found(&fleet), others);
            fleet.run(2 * HOLD_ROUNDS);
            assert_eq!((fleet.run(20), found(&fleet)), (10 * others, others), "the ring has closed");
        }
    }

    #[test]
    fn a_node_hangs_when_only_the_others_respond() {
        let nodes = nodes(3);
        let mut liveness = PeerLiveness::default();
        for round in 0..=MAX_MISSED_ROUNDS {
            assert!(!liveness.is_hanging(&nodes[0]), "round {round}");
            for polled in liveness.start_round(&nodes) {
                if polled != nodes[0] {
                    liveness.on_response(&polled, windows(Vec::new()));
                }
            }
        }
        assert!(liveness.is_hanging(&nodes[0]));
        assert!(!liveness.is_hanging(&nodes[1]) && !liveness.is_hanging(&nodes[2]));
        liveness.on_response(&nodes[0], windows(Vec::new()));
        assert!(!liveness.is_hanging(&nodes[0]), "a response clears the hang");
    }

    #[test]
    fn no_node_hangs_when_only_a_few_respond() {
        let nodes = nodes(6);
        let mut liveness = PeerLiveness::default();
        for _ in 0..100 {
            for polled in liveness.start_round(&nodes) {
                if polled == nodes[3] || polled == nodes[4] {
                    liveness.on_response(&polled, windows(Vec::new()));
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
                    true => liveness.on_response(&polled, windows(Vec::new())),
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
            liveness
                .stores(&mirror)
                .map(|store| store.position)
                .max()
                .map(|(history, rv)| (history.get(), rv.get()))
        };
        liveness.start_round(&nodes);
        liveness.on_response(&nodes[0], windows(vec![window(0, 70)]));
        assert_eq!(newest(&liveness), Some((0, 70)));
        liveness.on_response(&nodes[1], windows(vec![window(1, 30)]));
        assert_eq!(newest(&liveness), Some((1, 30)));
        assert!(liveness.on_failure(&nodes[1]) && !liveness.on_failure(&nodes[1]), "reported once");
        assert!(liveness.is_down(&nodes[1]) && !liveness.is_down(&nodes[0]));
        assert_eq!(newest(&liveness), Some((0, 70)));
        liveness.start_round(&nodes[1..]);
        assert_eq!(newest(&liveness), None, "no longer a member");
    }
}
