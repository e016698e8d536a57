//! Tests of warm starts: a copy serves the same results as its donor.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_core::interest::Interest;
use weir_core::message::{InterestEvent, LogRequest};
use weir_core::release::ContentRelease;
use weir_core::{ResourceVersion, SlotSet, WindowBounds};
use weir_peer::PeerPort;
use weir_shard_node::{
    Donor, FeedFollower, FollowMetrics, FollowerParts, HostedMirror, ShardCell, copy_parts,
};
use weir_sim::Churn;

use crate::content::{content, objects};
use crate::world::{FOLLOW_TIMEOUTS, NodeConfig, TestNode, World, pods, until};

/// All events in (after, to].
fn log(mirror: &HostedMirror, after: ResourceVersion, to: ResourceVersion) -> Vec<InterestEvent> {
    let (history, _) = mirror.cell.history_and_window().unwrap();
    let interest = Arc::new(Interest::everything());
    let mut request = LogRequest { history, interest, slots: mirror.cell.slots(), after, to };
    let mut events = Vec::new();
    while request.after < to {
        let statement = mirror.cell.log(&request).expect("inside the window");
        events.extend(statement.events().iter().cloned());
        request.after = statement.to();
    }
    events
}

fn summarize(events: &[InterestEvent]) -> Vec<(u64, String, Vec<u8>)> {
    let to_tuple =
        |event: &InterestEvent| (event.rv.get(), format!("{:?}", event.kind), event.object.bytes().to_vec());
    events.iter().map(to_tuple).collect()
}

/// Compares every snapshot and log that both can serve.
fn assert_equal(copy: &HostedMirror, donor: &HostedMirror) {
    let copied = copy.cell.window().unwrap();
    let original = donor.cell.window().unwrap();
    assert!(copied.floor >= original.floor, "a copy's floor is not below its donor's");
    let end = copied.frontier.min(original.frontier);
    assert!(copied.floor < end, "something to compare: {copied:?} {original:?}");
    let whole = log(donor, copied.floor, end);
    assert!(!whole.is_empty());
    let points = std::iter::once(copied.floor).chain(whole.iter().map(|event| event.rv));
    for at in points {
        let bytes = |mirror| {
            let objects = objects(mirror, Some(at));
            objects.iter().map(|object| object.bytes().to_vec()).collect::<Vec<_>>()
        };
        assert_eq!(bytes(copy), bytes(donor), "snapshot at {at}");
        assert_eq!(summarize(&log(copy, at, end)), summarize(&log(donor, at, end)), "log after {at}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_serves_the_same_results_as_its_donor() {
    let world = World::start(11).await;
    let mut ports = World::ports(3).into_iter();
    let all: Vec<_> = ports.as_slice().iter().map(PeerPort::local_address).collect();
    let half = SlotSet::of_shard(0, 2);
    // A node of all slots can be the donor of one that holds half of them.
    let feed = world.node(ports.next().unwrap(), World::config(SlotSet::of_shard(1, 2), &all)).await;
    let donor = world.node(ports.next().unwrap(), World::config(SlotSet::ALL, &all)).await;
    tokio::join!(feed.ready(), donor.ready());
    tokio::join!(feed.pods(), donor.pods());
    world.compare(&[&feed, &donor]).await;
    world.write(1_000);
    world.compare(&[&donor]).await;
    let copy = world.node(ports.next().unwrap(), World::config(half, &all)).await;
    copy.ready().await;
    let hosted = copy.host.all();
    assert_eq!(hosted.len(), 1, "a replica's mirror starts without a request");
    assert_eq!(copy.metrics.follow.warm_starts.get(), 1);
    let copied = copy.pods().await;
    let original = donor.pods().await;
    let original_window = original.cell.window().unwrap();
    let length = original_window.frontier.get() - original_window.floor.get();
    let lost = copied.cell.window().unwrap().floor.get() - original_window.floor.get();
    assert!(lost <= length / 32, "nearly the whole window: {lost} of {length}");
    assert_same_slots(&copied, &original, half);
    world.write(200);
    world.compare(&[&copy, &donor, &feed]).await;
    let lists: u64 = [&feed, &donor, &copy].iter().map(|node| node.lists()).sum();
    assert_eq!(lists, 1);
    until("the facts arrive", || copied.facts.borrow().is_some()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_another_shard_count_joins_copies_of_several_donors() {
    let world = World::start(17).await;
    let mut ports = World::ports(3).into_iter();
    let all: Vec<_> = ports.as_slice().iter().map(PeerPort::local_address).collect();
    let lower = world.node(ports.next().unwrap(), World::config(SlotSet::of_shard(0, 2), &all)).await;
    let upper = world.node(ports.next().unwrap(), World::config(SlotSet::of_shard(1, 2), &all)).await;
    tokio::join!(lower.ready(), upper.ready());
    tokio::join!(lower.pods(), upper.pods());
    world.compare(&[&lower, &upper]).await;
    world.write(1_000);
    world.compare(&[&lower, &upper]).await;
    let slots = SlotSet::of_shard(1, 3);
    let middle = world.node(ports.next().unwrap(), World::config(slots, &all)).await;
    middle.ready().await;
    let copied = middle.pods().await;
    world.compare(&[&middle, &lower, &upper]).await;
    assert_eq!(middle.metrics.follow.warm_starts.get(), 1);

    let window = copied.cell.window().unwrap();
    let mut events = log(&*lower.pods().await, window.floor, window.frontier);
    events.extend(log(&*upper.pods().await, window.floor, window.frontier));
    events.retain(|event| slots.contains(event.object.slot()));
    events.sort_by_key(|event| event.rv);
    assert!(events.len() > 100, "{}", events.len());
    assert_eq!(summarize(&log(&copied, window.floor, window.frontier)), summarize(&events));
    world.write(200);
    world.compare(&[&middle, &lower, &upper]).await;
}

/// Compares a copy of some of the donor's slots.
fn assert_same_slots(copy: &HostedMirror, donor: &HostedMirror, slots: SlotSet) {
    let end = copy.cell.window().unwrap().frontier;
    let floor = copy.cell.window().unwrap().floor;
    let of_slots = |events: Vec<InterestEvent>| {
        events.into_iter().filter(|event| slots.contains(event.object.slot())).collect::<Vec<_>>()
    };
    let whole = of_slots(log(donor, floor, end));
    assert!(whole.len() > 100, "{}", whole.len());
    for at in std::iter::once(floor).chain(whole.iter().map(|event| event.rv)) {
        let bytes = |mirror| {
            let objects = objects(mirror, Some(at));
            let mine = objects.into_iter().filter(|object| slots.contains(object.slot()));
            mine.map(|object| object.bytes().to_vec()).collect::<Vec<_>>()
        };
        assert_eq!(bytes(copy), bytes(donor), "snapshot at {at}");
    }
    assert_eq!(summarize(&log(copy, floor, end)), summarize(&whole));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_moving_window_is_complete() {
    let world = World::start(12).await;
    let mut ports = World::ports(3).into_iter();
    let all: Vec<_> = ports.as_slice().iter().map(PeerPort::local_address).collect();
    let bounds = WindowBounds { max_events: 60, min_age: Duration::ZERO, ..WindowBounds::default() };
    let donor =
        world.node(ports.next().unwrap(), NodeConfig { bounds, ..World::config(SlotSet::ALL, &all) }).await;
    donor.ready().await;
    donor.pods().await;
    world.compare(&[&donor]).await;
    world.write(500);
    world.compare(&[&donor]).await;
    let churn = world.sim.with(|cluster| Churn::fill(cluster, 13, weir_sim::ChurnShape::default()));
    let running = world.sim.run_churn(churn, Duration::from_millis(1));
    let mut copies = Vec::new();
    for port in ports {
        let copy = world.node(port, World::config(SlotSet::ALL, &all)).await;
        copy.ready().await;
        copies.push(copy);
    }
    running.stop().await;
    world.write(30);
    world.compare(&[&donor, &copies[0], &copies[1]]).await;
    let original = donor.pods().await;
    for copy in &copies {
        assert_equal_where_both(&*copy.pods().await, &original);
        assert_eq!(copy.lists(), 0);
    }
    assert_eq!(donor.lists(), 1);
}

/// Compares the overlap of both windows; the donor's is the shorter one.
fn assert_equal_where_both(copy: &HostedMirror, donor: &HostedMirror) {
    let copied = copy.cell.window().unwrap();
    let original = donor.cell.window().unwrap();
    let end = copied.frontier.min(original.frontier);
    let floor = copied.floor.max(original.floor);
    assert!(floor < end, "{copied:?} {original:?}");
    assert_eq!(summarize(&log(copy, floor, end)), summarize(&log(donor, floor, end)));
    assert_eq!(content(copy, Some(floor)), content(donor, Some(floor)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_restarted_one_after_the_other_cost_upstream_nothing() {
    let world = World::start(14).await;
    let ports = World::ports(2);
    let all: Vec<_> = ports.iter().map(PeerPort::local_address).collect();
    let mut nodes = Vec::new();
    for port in ports {
        let node = world.node(port, World::config(SlotSet::ALL, &all)).await;
        nodes.push(node);
    }
    for node in &nodes {
        node.ready().await;
        node.pods().await;
    }
    world.compare(&[&nodes[0], &nodes[1]]).await;
    world.write(200);
    world.compare(&[&nodes[0], &nodes[1]]).await;
    let mut lists = 0;
    for index in [0, 1, 0, 1] {
        let old = nodes.remove(index);
        lists += old.lists();
        let port = PeerPort::bind(old.kill().await, None).unwrap();
        world.write(50);
        let node = world.node(port, World::config(SlotSet::ALL, &all)).await;
        node.ready().await;
        assert_eq!(node.metrics.follow.warm_starts.get(), 1);
        nodes.insert(index, node);
        world.write(50);
        world.compare(&[&nodes[0], &nodes[1]]).await;
        assert_equal(&*nodes[index].pods().await, &*nodes[1 - index].pods().await);
    }
    lists += nodes.iter().map(TestNode::lists).sum::<u64>();
    assert_eq!(lists, 1, "only the initial list");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreachable_donor_is_skipped() {
    let world = World::start(15).await;
    let node = world.node(World::ports(1).remove(0), World::config(SlotSet::ALL, &[])).await;
    let donor = node.pods().await;
    // Writes before the first list would not be in the log.
    world.compare(&[&node]).await;
    world.write(200);
    world.compare(&[&node]).await;
    let (history, window) = donor.cell.history_and_window().unwrap();
    let gone = World::ports(1).remove(0).local_address();
    let writer = donor.cell.status().writer;
    let donors =
        [gone, node.address].map(|address| Donor { address: address.into(), history, window, writer });
    let copy = HostedMirror {
        cell: Arc::new(ShardCell::new(SlotSet::ALL, WindowBounds::default())),
        ..(*donor).clone()
    };
    let started = Instant::now();
    let ways: Vec<_> = donors.iter().map(|donor| vec![(donor.clone(), copy.cell.slots())]).collect();
    assert!(!copy_parts(node.host.nodes(), &ways[..1], &donor.spec, &copy.cell, started).await);
    assert_eq!(copy.cell.window(), None);
    assert!(copy_parts(node.host.nodes(), &ways, &donor.spec, &copy.cell, started).await);
    assert_equal(&copy, &donor);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_supplies_the_log_that_upstream_has_lost() {
    let world = World::start(16).await;
    let mut ports = World::ports(2).into_iter();
    let all: Vec<_> = ports.as_slice().iter().map(PeerPort::local_address).collect();
    let node = world.node(ports.next().unwrap(), World::config(SlotSet::ALL, &all)).await;
    let replica = world.node(ports.next().unwrap(), World::config(SlotSet::ALL, &all[1..])).await;
    let original = replica.pods().await;
    world.compare(&[&replica]).await;
    world.write(100);
    world.compare(&[&replica]).await;
    // This copy has no feed, so it falls behind from here on.
    let (history, window) = original.cell.history_and_window().unwrap();
    let donor = Donor { address: replica.address.into(), history, window, writer: ContentRelease::Unknown };
    let copied = HostedMirror {
        cell: Arc::new(ShardCell::new(SlotSet::ALL, WindowBounds::default())),
        ..(*original).clone()
    };
    let started = Instant::now();
    let ways = [vec![(donor, copied.cell.slots())]];
    assert!(copy_parts(node.host.nodes(), &ways, &original.spec, &copied.cell, started).await);
    let before = copied.cell.window().unwrap();
    world.write(100);
    world.compare(&[&replica]).await;
    // After the restart upstream serves no older revision, and this node's feed has not started yet.
    world.sim.compact();
    for instance in 0..2 {
        world.sim.instance(instance).restart();
    }
    let host = &node.host;
    let follower = FeedFollower::from_parts(FollowerParts {
        mirror: pods(),
        cell: copied.cell.clone(),
        started,
        feeds: host.feeds().clone(),
        nodes: host.nodes().clone(),
        timeouts: FOLLOW_TIMEOUTS,
        metrics: FollowMetrics::default(),
    });
    node.spawn(follower.run());
    world.write(50);
    world.compare(&[&replica]).await;
    let (_, last) = world.expected_pods(&SlotSet::ALL);
    until("the copy has caught up", || copied.cell.window().is_some_and(|window| window.frontier >= last))
        .await;
    assert_eq!(copied.cell.window().unwrap().floor, before.floor, "by the log, not by a list");
    until("the feed has listed too", || node.is_feed() && node.lists() > 0).await;
    assert_equal(&copied, &original);
}
