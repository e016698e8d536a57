//! Tests of message order in a session, from which a proxy derives which statements cover which registration.

use weir_core::History;
use weir_core::message::{FeedMessage, NamesEdit};
use weir_proto::session::{Names, Open, ToNode};

use crate::rpc::testing::{TestNode, open, registration, summarize};
use crate::testing::Pod;

#[tokio::test(start_paused = true)]
async fn live_precedes_the_events_that_it_covers() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    pods.apply_statement(10, 11, vec![Pod::new("ns", "early", "u0").put(11)]);
    peer.open(mirror, 1, 9).await;
    assert_eq!(peer.next_summary().await, "(10, 11]");
    assert_eq!(peer.next_summary().await, "live 1 at 11");
    pods.apply_statement(11, 13, vec![Pod::new("ns", "a", "u1").put(12)]);
    peer.open(mirror, 2, 9).await;
    assert_eq!(peer.next_summary().await, "(11, 13] 12:Added->1");
    assert_eq!(peer.next_summary().await, "live 2 at 13");
    pods.apply_statement(13, 14, vec![Pod::new("ns", "a", "u1").put(14)]);
    assert_eq!(peer.next_summary().await, "(13, 14] 14:Modified->1,Modified->2");
}

#[tokio::test(start_paused = true)]
async fn g6_a_registered_id_cannot_be_reused() {
    let (node, _pods) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    peer.open(mirror, 1, 9).await;
    assert_eq!(peer.next_summary().await, "live 1 at 10");
    peer.open(mirror, 1, 9).await;
    let status = peer.end().await;
    assert_eq!(status.code(), tonic::Code::InvalidArgument);
    assert_eq!(status.message(), "open: id 1 is in use");
}

#[tokio::test(start_paused = true)]
async fn g7_left_follows_the_last_event_within_the_credit() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    peer.open(mirror, 1, 1).await;
    assert_eq!(peer.next_summary().await, "live 1 at 10");
    // One statement has an event within the credit and one beyond it.
    pods.apply_statement(10, 14, vec![Pod::new("ns", "a", "u1").put(11), Pod::new("ns", "b", "u2").put(13)]);
    assert_eq!(peer.next_summary().await, "(10, 11] 11:Added->1");
    assert_eq!(peer.next_summary().await, "left 1 at 11");
    assert_eq!(peer.next_summary().await, "(11, 14]");
    // Credit for an ended registration is ignored.
    peer.credit(mirror, 1, 100).await;
    pods.apply_statement(14, 15, vec![Pod::new("ns", "c", "u3").put(15)]);
    assert_eq!(peer.next_summary().await, "(14, 15]");
}

#[tokio::test(start_paused = true)]
async fn g8_a_frontier_never_overtakes_a_queued_event() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    peer.open(mirror, 1, 9).await;
    assert_eq!(peer.next_summary().await, "live 1 at 10");
    // All of these are queued for one flush.
    pods.apply_statement(10, 11, Vec::new());
    pods.apply_statement(11, 12, Vec::new());
    pods.apply_statement(12, 13, vec![Pod::new("ns", "a", "u1").put(13)]);
    pods.apply_statement(13, 14, Vec::new());
    pods.apply_statement(14, 15, Vec::new());
    for expected in ["(10, 12]", "(12, 13] 13:Added->1", "(13, 15]"] {
        assert_eq!(peer.next_summary().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn g10_left_precedes_the_frontier_that_no_longer_applies() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    peer.open(mirror, 1, 0).await;
    peer.open(mirror, 2, 5).await;
    for expected in ["live 1 at 10", "live 2 at 10"] {
        assert_eq!(peer.next_summary().await, expected);
    }
    pods.apply_statement(10, 12, vec![Pod::new("ns", "a", "u1").put(12)]);
    for expected in ["left 1 at 10", "(10, 12] 12:Added->2"] {
        assert_eq!(peer.next_summary().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_edit_is_acknowledged_in_order() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    let key = |name: &str| weir_core::ObjectKey::new("ns", name);

    let open = Open {
        names: Some(vec![key("a")]),
        ..open(mirror, 1, weir_core::interest::Interest::everything(), weir_core::SlotSet::ALL, 2)
    };
    peer.send(&ToNode::Open(open)).await;
    assert_eq!(peer.next_summary().await, "live 1 at 10");
    let pod = |name: &str, at| Pod::new("ns", name, &format!("uid-{name}")).put(at);
    pods.apply_statement(10, 12, vec![pod("a", 11), pod("b", 12)]);
    assert_eq!(peer.next_summary().await, "(10, 12] 11:Added->1");
    let change = |edit, added: &[&str], removed: &[&str]| {
        let keys = |names: &[&str]| names.iter().map(|name| key(name)).collect();
        let registration = registration(mirror, 1);
        ToNode::Names(Names { registration, edit, added: keys(added), removed: keys(removed) })
    };
    peer.send(&change(NamesEdit::FIRST, &["b"], &["a"])).await;
    assert_eq!(peer.next_summary().await, "named 1 by 1 at 12");
    pods.apply_statement(12, 14, vec![pod("a", 13), pod("b", 14)]);
    assert_eq!(peer.next_summary().await, "(12, 14] 14:Modified->1");
    // The credit belongs to the whole set, so running out ends it for all names.
    pods.apply_statement(14, 15, vec![pod("b", 15)]);
    for expected in ["left 1 at 14", "(14, 15]"] {
        assert_eq!(peer.next_summary().await, expected);
    }
    peer.send(&change(NamesEdit::FIRST.next(), &["a"], &[])).await;
    pods.apply_statement(15, 16, vec![pod("a", 16)]);
    assert_eq!(peer.next_summary().await, "(15, 16]");
}

#[tokio::test(start_paused = true)]
async fn f8_registrations_end_before_the_frontier_of_a_new_list() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    peer.open(mirror, 1, 9).await;
    assert_eq!(peer.next_summary().await, "live 1 at 10");
    pods.list(20, vec![Pod::new("ns", "a", "u1").object(19)]);
    for expected in ["too old 1", "(10, 20]", "floor 20"] {
        assert_eq!(peer.next_summary().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_ends_registrations_and_the_floor_is_sent_again() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    peer.open(mirror, 1, 9).await;
    assert_eq!(peer.next_summary().await, "live 1 at 10");
    pods.apply(FeedMessage::Restored(History::new(1)));
    // The new history's list arrives before the restore is flushed, and happens to have the same revision.
    pods.list(10, Vec::new());
    for expected in ["restored 10 to 1", "(0, 10]", "floor 10"] {
        assert_eq!(peer.next_summary().await, expected);
    }
    peer.open(mirror, 2, 9).await;
    assert_eq!(peer.next_summary().await, "live 2 at 10");
}

#[tokio::test(start_paused = true)]
async fn mirrors_share_flushes_and_keep_their_own_order() {
    let node = TestNode::new(weir_core::SlotSet::ALL);
    let mirrors: Vec<_> = (1..=3).map(|number| node.mirror(&format!("kind{number}s"), number)).collect();
    mirrors.iter().for_each(|mirror| mirror.list(10, Vec::new()));
    let mut peer = node.session().await;
    for number in 1..=3 {
        assert_eq!(peer.attach(&format!("kind{number}s")).await.mirror.get(), number);
    }
    for _ in 0..9 {
        peer.next_part().await;
    }
    tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    mirrors.iter().for_each(|mirror| mirror.apply_statement(10, 11, Vec::new()));
    let before = node.metrics.flushes.get();
    for number in 1..=3 {
        let (mirror, part) = peer.next_part().await;
        assert_eq!((mirror.get(), summarize(&part)), (number, "(10, 11]".to_owned()));
    }
    assert_eq!(node.metrics.flushes.get(), before + 1);
}
