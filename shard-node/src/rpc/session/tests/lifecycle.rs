//! Tests of the session lifecycle: handshake, attaching mirrors, and termination.

use std::time::Duration;

use tonic::Code;
use weir_core::message::OpenId;
use weir_core::{History, SlotSet};
use weir_daemon::StopCause;
use weir_peer::Caller;
use weir_proto::ProtocolRange;
use weir_proto::session::{Attached, FromNode, MirrorNumber, ToNode, UnmirroredReason};

use super::super::SessionId;
use crate::rpc::testing::{TestMirror, TestNode, facts, mirror_id, open};
use crate::testing::Pod;
use weir_core::interest::Interest;

/// Waits until the node has no registration of its first session.
async fn wait_for_unregistration(pods: &TestMirror, id: u64) {
    let unregistered = async {
        while pods.cell().registered(SessionId(1), OpenId(id)).count > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), unregistered).await.expect("the registration ends");
}

#[tokio::test(start_paused = true)]
async fn a_session_from_hello_to_its_end() {
    let (node, pods) = TestNode::with_pods(vec![Pod::new("ns", "a", "u").object(9)]);
    let mut peer = node.session().await;
    let attached = peer.attach("pods").await;
    let Attached { mirror, spec, facts, history } = attached;
    assert_eq!((mirror.get(), spec.id, history), (1, mirror_id("pods"), History::FIRST));
    assert!(facts.is_none());
    for expected in ["history 0", "(10, 10]", "floor 10"] {
        assert_eq!(peer.next_summary().await, expected);
    }
    peer.open(mirror, 1, 9).await;
    assert_eq!(peer.next_summary().await, "live 1 at 10");
    pods.apply_statement(10, 11, vec![Pod::new("ns", "a", "u").delete(11)]);
    assert_eq!(peer.next_summary().await, "(10, 11] 11:Deleted->1");
    peer.close(mirror, 1).await;
    wait_for_unregistration(&pods, 1).await;
    pods.apply_statement(11, 12, vec![Pod::new("ns", "a", "u2").put(12)]);
    assert_eq!(peer.next_summary().await, "(11, 12]");
    peer.send(&ToNode::Detach(mirror)).await;
    tokio::time::sleep(Duration::from_millis(5)).await;
    pods.apply_statement(12, 13, Vec::new());
    assert!(matches!(peer.next().await.unwrap(), FromNode::Flush(parts) if parts.is_empty()));
    // Attaching again starts at the node's current frontier.
    assert_eq!(peer.attach("pods").await.mirror, mirror);
    for expected in ["history 0", "(13, 13]", "floor 10"] {
        assert_eq!(peer.next_summary().await, expected);
    }
    assert_eq!(node.metrics.sessions.get(), 1);
    drop(peer);
    let session_ends = async {
        while node.metrics.sessions.get() > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(5), session_ends).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_peer_without_a_common_version_is_refused() {
    let node = TestNode::new(SlotSet::ALL);
    let mut peer = node.session_without_hello(Caller::Proxy).await.unwrap();
    peer.send(&ToNode::Hello(ProtocolRange::new(7, 9).unwrap())).await;
    let status = peer.end().await;
    assert_eq!(status.code(), Code::FailedPrecondition);
    assert!(status.message().contains("versions 7 to 9"), "{status}");
}

#[tokio::test(start_paused = true)]
async fn a_newer_peer_with_a_common_version_is_accepted() {
    let node = TestNode::new(SlotSet::ALL);
    let mut peer = node.session_without_hello(Caller::Trusted).await.unwrap();
    peer.send(&ToNode::Hello(ProtocolRange::new(1, 9).unwrap())).await;
    assert!(
        matches!(peer.next().await.unwrap(), FromNode::Welcome { protocol, .. } if protocol.number() == 1)
    );
}

#[tokio::test(start_paused = true)]
async fn only_proxies_have_sessions() {
    let node = TestNode::new(SlotSet::ALL);
    let refused = node.session_without_hello(Caller::Shard { index: 0, count: 4 }).await;
    assert_eq!(refused.err().unwrap().code(), Code::PermissionDenied);
}

#[tokio::test(start_paused = true)]
async fn facts_are_sent_before_the_frontier_of_the_list() {
    let node = TestNode::new(SlotSet::ALL);
    let pods = node.mirror("pods", 1);
    let mut peer = node.session().await;
    assert!(peer.attach("pods").await.facts.is_none());
    for expected in ["history 0", "(0, 0]"] {
        assert_eq!(peer.next_summary().await, expected);
    }
    pods.facts.send_replace(Some(facts("PodList")));
    pods.list(10, Vec::new());
    let learned = loop {
        match peer.next().await.unwrap() {
            FromNode::Facts(mirror, facts) => break (mirror.get(), facts.list_kind),
            FromNode::Flush(parts) => assert!(parts.is_empty()),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(learned, (1, "PodList".into()));
    for expected in ["(0, 10]", "floor 10"] {
        assert_eq!(peer.next_summary().await, expected);
    }
    let mut later = node.session().await;
    assert_eq!(&*later.attach("pods").await.facts.unwrap().list_kind, "PodList");
}

#[tokio::test(start_paused = true)]
async fn a_slow_attach_does_not_block_other_mirrors() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    node.mirrors.announce(mirror_id("slows"));
    let mut peer = node.session().await;
    peer.send(&ToNode::Attach(mirror_id("slows"))).await;
    assert_eq!(peer.attach("pods").await.mirror.get(), 1);
    for expected in ["history 0", "(10, 10]", "floor 10"] {
        assert_eq!(peer.next_summary().await, expected);
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    pods.apply_statement(10, 11, Vec::new());
    assert_eq!(peer.next_summary().await, "(10, 11]");
    node.mirror("slows", 2);
    let attached = loop {
        match peer.next().await.unwrap() {
            FromNode::Attached(attached) => break attached,
            FromNode::Flush(parts) => assert!(parts.is_empty()),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(attached.mirror.get(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_stopped_mirror_is_reported_and_may_return_with_another_number() {
    let (node, _pods) = TestNode::with_pods(Vec::new());
    let (mut peer, _) = node.session_with("pods").await;
    node.mirrors.remove(&mirror_id("pods"));
    let reason = loop {
        match peer.next().await.unwrap() {
            FromNode::Unmirrored { mirror, reason } if mirror == mirror_id("pods") => break reason,
            FromNode::Flush(_) => {}
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(reason, UnmirroredReason::NotServed);
    // Messages that raced with the mirror's end are ignored.
    peer.open(MirrorNumber::new(1).unwrap(), 5, 9).await;
    peer.credit(MirrorNumber::new(1).unwrap(), 5, 9).await;
    node.mirror("pods", 2).list(30, Vec::new());
    assert_eq!(peer.attach("pods").await.mirror.get(), 2);
    for expected in ["history 0", "(30, 30]", "floor 30"] {
        assert_eq!(peer.next_summary().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn slots_that_are_not_held_are_refused_one_by_one() {
    let node = TestNode::new(SlotSet::of_shard(0, 2));
    let pods = node.mirror("pods", 1);
    pods.list(10, Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    for (id, slots) in [(1, SlotSet::ALL), (2, SlotSet::of_shard(1, 2)), (3, SlotSet::of_shard(1, 4))] {
        let open = open(mirror, id, Interest::everything(), slots, 9);
        peer.send(&ToNode::Open(open)).await;
    }
    for expected in ["not mine 1", "not mine 2", "live 3 at 10"] {
        assert_eq!(peer.next_summary().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_hangs_up_leaves_nothing_behind() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    peer.open(mirror, 1, 9).await;
    assert_eq!(peer.next_summary().await, "live 1 at 10");
    assert_eq!(pods.cell().registered(SessionId(1), OpenId(1)).count, 1);
    drop(peer);
    wait_for_unregistration(&pods, 1).await;
    let mut other = node.session().await;
    other.attach("pods").await;
}

#[tokio::test(start_paused = true)]
async fn shutdown_ends_the_session_with_unavailable() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    peer.open(mirror, 1, 9).await;
    assert_eq!(peer.next_summary().await, "live 1 at 10");
    node.lifecycle.stop(StopCause::Requested);
    let status = peer.end().await;
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "the shard node is shutting down"));
    wait_for_unregistration(&pods, 1).await;
    let stopped = node.lifecycle.stopped(Duration::from_secs(5)).await;
    assert!(stopped.left.is_empty(), "{stopped:?}");
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_stops_reading_times_out_and_the_store_continues() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    peer.open(mirror, 1, 1_000_000).await;
    assert_eq!(peer.next_summary().await, "live 1 at 10");
    for at in 11..15_000 {
        pods.apply_statement(at - 1, at, vec![Pod::new("ns", "a", "u").put(at)]);
        tokio::time::sleep(Duration::from_millis(1)).await;
        if pods.cell().registered(SessionId(1), OpenId(1)).count == 0 {
            break;
        }
    }
    let at = pods.cell().window().unwrap().frontier.get();
    assert!((9_000..12_000).contains(&at), "expected a timeout after about 10 s, got one at revision {at}");
    let status = peer.end().await;
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert_eq!(status.message(), "the peer has not read a message for 10 s");
}
