//! Tests of peers against scripted nodes: membership changes, protocol mismatches, hangs and invalid
//! messages.

mod hostile;
mod lists;
mod scripted;

use tonic::Status;
use weir_core::MirrorId;
use weir_core::object::ObjectSchema;
use weir_daemon::StopCause;
use weir_proto::session::{FromNode, MirrorNumber, ToNode};
use weir_proto::{Encoded, wire};

use super::*;
use scripted::{Node, Session, peers, until};

fn shard(index: usize) -> SlotSet {
    SlotSet::of_shard(index, 2)
}

/// Unknown field 1000 of any message, with the value 1.
const UNKNOWN: [u8; 3] = [0xc0, 0x3e, 0x01];

#[tokio::test]
async fn a_session_outlives_its_nodes_membership() {
    let (peers, lifecycle) = peers(2);
    let first = Node::start();
    let second = Node::start();
    let mut liveness = SilenceCheck::default();
    assert_eq!(peers.unavailable_shards(), [0, 1]);
    peers.set_members(std::slice::from_ref(&first.address));
    let session = first.welcome(shard(0)).await;
    until("the first is there", || peers.sessions_up() == 1).await;
    assert_eq!(peers.unavailable_shards(), [1]);
    let mut changed = peers.changed();
    peers.set_members(&[first.address.clone(), second.address.clone()]);
    assert!(changed.has_changed().unwrap());
    changed.mark_unchanged();
    let _other = second.welcome(shard(1)).await;
    until("the second is there", || peers.unavailable_shards().is_empty()).await;
    peers.set_members(std::slice::from_ref(&second.address));
    changed.mark_unchanged();
    peers.check_liveness(&mut liveness);
    assert_eq!(
        (peers.all().len(), peers.unavailable_shards()),
        (2, Vec::new()),
        "the connected node is kept"
    );
    drop(session);
    until("the first is gone", || peers.sessions_up() == 1).await;
    peers.check_liveness(&mut liveness);
    assert!(changed.has_changed().unwrap());
    assert_eq!((peers.all().len(), peers.unavailable_shards(), peers.sessions_lost()), (1, vec![0], 1));
    peers.set_members(&[first.address.clone(), second.address.clone()]);
    let _again = first.welcome(shard(0)).await;
    until("the first is back", || peers.unavailable_shards().is_empty()).await;
    let indices: Vec<_> = peers.all().iter().map(|peer| peer.index()).collect();
    assert!(indices.contains(&1) && indices.contains(&2), "a number is not used again: {indices:?}");
    lifecycle.stop(StopCause::Requested);
}

#[tokio::test]
async fn a_node_that_returns_before_it_is_removed_is_dialed_again() {
    let (peers, lifecycle) = peers(1);
    let node = Node::start();
    peers.set_members(std::slice::from_ref(&node.address));
    let session = node.welcome(SlotSet::ALL).await;
    until("the node is there", || peers.sessions_up() == 1).await;
    peers.set_members(&[]);
    drop(session);
    until("the session is lost", || peers.sessions_lost() == 1).await;
    assert_eq!(peers.all()[0].session_age(), None);
    let lost_at = Instant::now();
    peers.set_members(std::slice::from_ref(&node.address));
    let _again = node.welcome(SlotSet::ALL).await;
    until("it is back", || peers.sessions_up() == 1).await;
    assert!(peers.all()[0].session_age().unwrap() <= lost_at.elapsed(), "the age is the new session's");
    assert!(peers.unavailable_shards().is_empty());
    lifecycle.stop(StopCause::Requested);
}

#[tokio::test]
async fn ds01_a_node_that_reconnects_with_other_slots_no_longer_serves_the_old_ones() {
    let (peers, lifecycle) = peers(2);
    let node = Node::start();
    peers.set_members(std::slice::from_ref(&node.address));
    for slots in [shard(0), shard(1), SlotSet::of_shard(1, 3), SlotSet::ALL] {
        let session = node.welcome(slots).await;
        until("a session", || peers.all()[0].slots() == Some(slots)).await;
        let unavailable: Vec<_> = (0..2).filter(|index| !slots.covers(&shard(*index))).collect();
        assert_eq!(peers.unavailable_shards(), unavailable);
        drop(session);
        until("no session", || peers.sessions_up() == 0).await;
        assert_eq!(peers.unavailable_shards(), [0, 1]);
    }
    lifecycle.stop(StopCause::Requested);
}

/// The text of a log. Clones share it.
#[derive(Clone, Default)]
struct LogText(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for LogText {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn ds09_a_node_without_a_common_protocol_is_logged_once_disconnected_and_retried() {
    // While a process has one subscriber, tracing disables a log statement for all threads if the first to
    // reach it has none.
    let _second_subscriber = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
    let log = LogText::default();
    let writer = log.clone();
    let subscriber =
        tracing_subscriber::fmt().with_max_level(tracing::Level::ERROR).with_writer(move || writer.clone());
    let _guard = tracing::subscriber::set_default(subscriber.finish());
    let (peers, lifecycle) = peers(1);
    let node = Node::start();
    peers.set_members(std::slice::from_ref(&node.address));
    node.session().await.refuse(Status::failed_precondition("protocols 2 to 3 are spoken here")).await;
    // A welcome that chooses protocol 2, and one that chooses none.
    for chosen in [vec![0x0a, 0x02, 0x08, 0x02], vec![0x0a, 0x00]] {
        let session = node.session().await;
        session.send_bytes(chosen).await;
        session.closed().await;
        assert_eq!((peers.sessions_up(), peers.sessions_lost()), (0, 0), "there was no session");
    }
    let _session = node.welcome(SlotSet::ALL).await;
    until("a session", || peers.sessions_up() == 1).await;
    let log = String::from_utf8(log.0.lock().clone()).unwrap();
    assert_eq!(log.lines().count(), 1, "{log}");
    assert!(log.contains("protocols 2 to 3") && log.contains("run the same release"), "{log}");
    lifecycle.stop(StopCause::Requested);
}

#[tokio::test]
async fn ds09_unknown_fields_from_a_newer_node_are_ignored() {
    let (peers, lifecycle) = peers(1);
    let node = Node::start();
    peers.set_members(std::slice::from_ref(&node.address));
    let session = node.session().await;
    let encoded = |message: &FromNode| {
        let Encoded::Bytes(bytes) = Encoded::once(&wire::FromNode::from(message)) else { unreachable!() };
        bytes.to_vec()
    };
    session.send_bytes([encoded(&scripted::welcome(SlotSet::ALL)), UNKNOWN.to_vec()].concat()).await;
    until("a session", || peers.sessions_up() == 1).await;
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/../proto/tests/golden");
    let mut sent = 1;
    for number in 1.. {
        let Ok(bytes) = std::fs::read(format!("{golden}/FromNode.{number}.bin")) else { break };
        let message =
            FromNode::read(Encoded::Bytes(bytes.clone().into()).open().unwrap(), &ObjectSchema::bare());
        if matches!(message, Ok(FromNode::Welcome { .. })) {
            continue;
        }
        session.send_bytes([bytes, UNKNOWN.to_vec()].concat()).await;
        sent += 1;
    }
    assert!(sent > 3, "golden messages of the previous release");
    until("all messages are received", || peers.all()[0].messages_received() == sent).await;
    assert_eq!((peers.sessions_up(), peers.sessions_lost()), (1, 0));
    lifecycle.stop(StopCause::Requested);
}

/// Sends one heartbeat on each session and waits until all are received.
async fn heartbeat(peers: &Peers, sessions: &[&Session]) {
    let received = |peers: &Peers| peers.all().iter().map(|peer| peer.messages_received()).sum::<u64>();
    let goal = received(peers) + sessions.len() as u64;
    for session in sessions {
        session.heartbeat().await;
    }
    until("the heartbeats are received", || received(peers) >= goal).await;
}

#[tokio::test]
async fn a_silent_node_is_disconnected_only_while_others_send_heartbeats() {
    let (peers, lifecycle) = peers(1);
    let nodes = [Node::start(), Node::start(), Node::start()];
    let mut liveness = SilenceCheck::default();
    let addresses: Vec<_> = nodes.iter().map(|node| node.address.clone()).collect();
    peers.set_members(&addresses);
    let mut sessions = Vec::new();
    for node in &nodes {
        sessions.push(node.welcome(SlotSet::ALL).await);
    }
    until("three sessions", || peers.sessions_up() == 3).await;
    for _ in 0..30 {
        peers.check_liveness(&mut liveness);
    }
    heartbeat(&peers, &sessions.iter().collect::<Vec<_>>()).await;
    assert_eq!((peers.sessions_up(), peers.sessions_lost()), (3, 0), "all nodes were silent");
    let mut steps = 0;
    while peers.sessions_lost() == 0 {
        assert!(steps < 40, "the silent node is disconnected eventually");
        steps += 1;
        heartbeat(&peers, &[&sessions[0], &sessions[1]]).await;
        peers.check_liveness(&mut liveness);
        tokio::task::yield_now().await;
    }
    assert!(steps >= 4, "not at the first silence: {steps}");
    let silent = sessions.pop().unwrap();
    silent.closed().await;
    let _again = nodes[2].welcome(SlotSet::ALL).await;
    until("it is back", || peers.sessions_up() == 3).await;
    assert_eq!(peers.sessions_lost(), 1, "the others are as before");
    lifecycle.stop(StopCause::Requested);
}
