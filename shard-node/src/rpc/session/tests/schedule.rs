//! Tests of when a session flushes, in paused time.

use std::time::Duration;

use tokio::time::Instant;
use weir_core::{ResourceVersion, WindowBounds};
use weir_proto::session::{FromNode, ToNode};

use crate::rpc::testing::TestNode;
use crate::testing::Pod;

fn millis(from: Instant) -> u128 {
    from.elapsed().as_millis()
}

#[tokio::test(start_paused = true)]
async fn a_quiet_session_flushes_immediately_and_a_busy_one_coalesces() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    peer.open(mirror, 1, 10_000).await;
    assert_eq!(peer.next_summary().await, "live 1 at 10");
    tokio::time::sleep(Duration::from_millis(5)).await;
    let start = Instant::now();
    pods.apply_statement(10, 11, vec![Pod::new("ns", "a", "u").put(11)]);
    assert_eq!(peer.next_summary().await, "(10, 11] 11:Added->1");
    assert_eq!(millis(start), 0, "it was quiet");
    pods.apply_statement(11, 12, vec![Pod::new("ns", "a", "u").put(12)]);
    assert_eq!(peer.next_summary().await, "(11, 12] 12:Modified->1");
    assert!((2..=3).contains(&millis(start)), "{} ms", millis(start));
}

#[tokio::test(start_paused = true)]
async fn a_frontier_is_flushed_immediately_only_if_it_is_awaited() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    let start = Instant::now();
    let mut feed = 11..;
    let mut advance = || {
        let at = feed.next().unwrap();
        pods.apply_statement(at - 1, at, Vec::new());
    };
    advance();
    advance();
    assert_eq!(peer.next_summary().await, "(10, 12]");
    assert!((25..=26).contains(&millis(start)), "{} ms", millis(start));
    // The request arrives two revisions early.
    peer.send(&ToNode::Reach(mirror, ResourceVersion::new(14))).await;
    tokio::time::sleep(Duration::from_millis(5)).await;
    let start = Instant::now();
    advance();
    advance();
    assert_eq!(peer.next_summary().await, "(12, 14]");
    assert_eq!(millis(start), 0);
    // The request arrives while the frontier is already queued.
    advance();
    tokio::time::sleep(Duration::from_millis(5)).await;
    peer.send(&ToNode::Reach(mirror, ResourceVersion::new(15))).await;
    assert_eq!(peer.next_summary().await, "(14, 15]");
    assert!((5..=6).contains(&millis(start)), "{} ms", millis(start));
    // No request is outstanding.
    advance();
    assert_eq!(peer.next_summary().await, "(15, 16]");
    assert!((30..=32).contains(&millis(start)), "{} ms", millis(start));
}

#[tokio::test(start_paused = true)]
async fn under_load_a_flush_comes_every_two_milliseconds_and_carries_everything() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    peer.open(mirror, 1, 10_000).await;
    assert_eq!(peer.next_summary().await, "live 1 at 10");
    let before = node.metrics.flushes.get();
    let feed = async {
        for at in 11..=210 {
            pods.apply_statement(at - 1, at, vec![Pod::new("ns", "a", "u").put(at)]);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let receive = async {
        for at in 11..=210 {
            let kind = if at == 11 { "Added" } else { "Modified" };
            assert_eq!(peer.next_summary().await, format!("({}, {at}] {at}:{kind}->1", at - 1));
        }
    };
    tokio::join!(feed, receive);
    let flushes = node.metrics.flushes.get() - before;
    assert!((60..=105).contains(&flushes), "{flushes} flushes in 200 ms");
}

#[tokio::test(start_paused = true)]
async fn an_idle_session_sends_a_heartbeat_every_250_ms() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    let (mut peer, _) = node.session_with("pods").await;
    let mut last = Instant::now();
    // The second one comes early, to fall in with the process's other timers.
    for earliest in [249, 0] {
        peer.next().await.unwrap();
        assert!((earliest..=252).contains(&millis(last)), "{} ms", millis(last));
        last = Instant::now();
    }
    for _ in 0..20 {
        let FromNode::Flush(parts) = peer.next().await.unwrap() else { panic!("no flush") };
        assert!(parts.is_empty());
        assert!((249..=252).contains(&millis(last)), "{} ms", millis(last));
        last = Instant::now();
    }
    assert!(node.metrics.heartbeats.get() >= 20);
    // Any flush resets the heartbeat timer.
    tokio::time::sleep(Duration::from_millis(200)).await;
    pods.apply_statement(10, 11, Vec::new());
    assert_eq!(peer.next_summary().await, "(10, 11]");
    let flushed_at = Instant::now();
    assert!(matches!(peer.next().await.unwrap(), FromNode::Flush(parts) if parts.is_empty()));
    assert!((249..=252).contains(&millis(flushed_at)), "{} ms", millis(flushed_at));
}

#[tokio::test(start_paused = true)]
async fn a_session_without_mirrors_sends_heartbeats_too() {
    let node = TestNode::new(weir_core::SlotSet::ALL);
    let mut peer = node.session().await;
    for _ in 0..3 {
        assert!(matches!(peer.next().await.unwrap(), FromNode::Flush(parts) if parts.is_empty()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_constantly_moving_floor_is_sent_periodically() {
    let bounds = WindowBounds { max_events: 1, min_age: Duration::ZERO, ..WindowBounds::default() };
    let node = TestNode::new(weir_core::SlotSet::ALL);
    let pods = node.mirror_with_bounds("pods", 1, bounds);
    pods.list(10, Vec::new());
    let (mut peer, _) = node.session_with("pods").await;
    let start = Instant::now();
    let mut frontier = 10;
    let mut floors = Vec::new();
    let mut at = 10;
    while millis(start) < 2_000 {
        at += 1;
        pods.apply_statement(at - 1, at, vec![Pod::new("ns", "a", "u").put(at)]);
        while frontier < at {
            match peer.next_summary().await.strip_prefix("floor ") {
                Some(floor) => floors.push(floor.parse::<u64>().unwrap()),
                None => frontier += 1,
            }
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!((9..=11).contains(&floors.len()), "{floors:?}");
    assert!(floors.is_sorted(), "{floors:?}");
    let window = pods.cell().window().unwrap();
    // The floor has stopped moving, so the next check sends its final value.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let floor = format!("floor {}", window.floor);
    assert_eq!(peer.next_summary().await, floor);
}
