//! Tests of feed selection and failover between shard nodes.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::time::{Instant, timeout};
use weir_core::{History, MirrorId, SlotSet};
use weir_peer::PeerPort;
use weir_proto::session::UnmirroredReason;
use weir_shard_node::ResumePosition;

use crate::relay::Relay;
use crate::world::{NodeConfig, TIMEOUT, TestNode, World, pods, until};

fn shard(index: usize, count: usize) -> SlotSet {
    SlotSet::of_shard(index, count)
}

/// Starts `count` nodes with one shard each, in order of preference as the feed of pods.
async fn shards(world: &World, count: usize) -> Vec<TestNode> {
    let ports = World::ports(count);
    let all: Vec<_> = ports.iter().map(PeerPort::local_address).collect();
    let mut nodes = Vec::new();
    for (index, port) in ports.into_iter().enumerate() {
        nodes.push(world.node(port, World::config(shard(index, count), &all)).await);
    }
    for node in &nodes {
        node.ready().await;
        node.pods().await;
    }
    nodes
}

fn all(nodes: &[TestNode]) -> Vec<&TestNode> {
    nodes.iter().collect()
}

fn lists(nodes: &[TestNode]) -> u64 {
    nodes.iter().map(TestNode::lists).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_reads_upstream_for_all() {
    let world = World::start(1).await;
    let nodes = shards(&world, 3).await;
    world.compare(&all(&nodes)).await;
    world.write(300);
    world.compare(&all(&nodes)).await;
    assert_eq!(lists(&nodes), 1);
    assert_eq!(nodes.iter().map(TestNode::is_feed).collect::<Vec<_>>(), [true, false, false]);
    for node in &nodes {
        let facts = node.pods().await.facts.borrow().clone();
        assert_eq!(facts.map(|facts| facts.list_kind.to_string()), Some("PodList".to_owned()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn when_the_feed_dies_the_next_one_resumes_without_a_list() {
    let world = World::start(2).await;
    let mut nodes = shards(&world, 3).await;
    world.compare(&all(&nodes)).await;
    let floors: Vec<_> = pod_floors(&nodes[1..]).await;
    nodes.remove(0).kill().await;
    world.write(300);
    world.compare(&all(&nodes)).await;
    assert!(nodes[0].is_feed() && !nodes[1].is_feed());
    assert_eq!(lists(&nodes), 0, "the one list was the dead node's");
    assert_eq!(pod_floors(&nodes).await, floors, "the windows are preserved");
    assert!(nodes.iter().all(|node| node.metrics.follow.feeds_lost.get() > 0));
}

async fn pod_floors(nodes: &[TestNode]) -> Vec<u64> {
    let mut floors = Vec::new();
    for node in nodes {
        floors.push(node.pods().await.cell.window().unwrap().floor.get());
    }
    floors
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_preferred_feed_that_returns_takes_over_while_the_old_one_is_read() {
    let mut world = World::start(3).await;
    // On a busy machine the returning feed would count as lagging, and be left for a minute.
    world.timeouts.behind = 2 * TIMEOUT;
    let mut nodes = shards(&world, 3).await;
    world.compare(&all(&nodes)).await;
    let members: Vec<_> = nodes.iter().map(|node| node.address).collect();
    let first = nodes.remove(0).kill().await;
    world.write(50);
    world.compare(&all(&nodes)).await;
    let port = PeerPort::bind(first, None).unwrap();
    let back = world.node(port, World::config(shard(0, 3), &members)).await;
    back.ready().await;
    back.pods().await;
    // A new feed catches up only with the next event, and on a busy machine only if the writes then pause.
    let mut written_at = Instant::now();
    let mut write_now_and_then = || {
        if written_at.elapsed() >= Duration::from_millis(500) {
            world.write(1);
            written_at = Instant::now();
        }
    };
    until("both are handed over", || {
        write_now_and_then();
        nodes.iter().all(|node| node.metrics.follow.hand_overs.get() >= 1)
    })
    .await;
    // A node may go by way of the second feed.
    until("the old feeds have no subscribers", || {
        write_now_and_then();
        !nodes.iter().any(TestNode::is_feed)
    })
    .await;
    world.write(100);
    world.compare(&[&back, &nodes[0], &nodes[1]]).await;
    assert!(back.is_feed());
    assert_eq!(lists(&nodes), 0, "nodes with content needed no list");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarting_all_nodes_costs_one_upstream_list() {
    let world = World::start(4).await;
    let nodes = shards(&world, 4).await;
    world.compare(&all(&nodes)).await;
    let mut addresses = Vec::new();
    for node in nodes {
        addresses.push(node.kill().await);
    }
    world.write(50);
    // The preferred feed's node starts last, and the others wait for it.
    let mut nodes = Vec::new();
    for (index, address) in addresses.iter().enumerate().rev() {
        let port = PeerPort::bind(*address, None).unwrap();
        nodes.push(world.node(port, World::config(shard(index, 4), &addresses)).await);
    }
    for node in &nodes {
        node.ready().await;
        node.pods().await;
    }
    world.compare(&all(&nodes)).await;
    assert_eq!(lists(&nodes), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ds_01_nodes_that_prefer_each_others_feed_do_not_deadlock() {
    let world = World::start(5).await;
    let ports = World::ports(2);
    let all: Vec<_> = ports.iter().map(PeerPort::local_address).collect();
    let mut nodes = Vec::new();
    for (index, port) in ports.into_iter().enumerate() {
        // Each node's only member is the other one.
        nodes.push(world.node(port, World::config(shard(index, 2), &[all[1 - index]])).await);
    }
    let (a, b) = timeout(TIMEOUT, async { tokio::join!(nodes[0].pods(), nodes[1].pods()) }).await.unwrap();
    until("both have content", || a.cell.window().is_some() && b.cell.window().is_some()).await;
    world.write(200);
    world.compare(&[&nodes[0], &nodes[1]]).await;
    assert!(nodes.iter().all(|node| node.is_feed() && node.lists() == 1), "each reads upstream itself");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_feed_is_left_for_the_one_that_is_ahead() {
    let world = World::start(6).await;
    let ports = World::ports(3);
    let all: Vec<_> = ports.iter().map(PeerPort::local_address).collect();
    let mut ports = ports.into_iter();
    // The second node reads upstream itself, from the other instance; the third one is on the feed of the first.
    let mut node = async |slots, members: &[_], instance| {
        let config = World::config(slots, members);
        world.node(ports.next().unwrap(), NodeConfig { instance, ..config }).await
    };
    let first = node(shard(0, 3), &[all[0]], 0).await;
    let second = node(shard(1, 3), &[all[1]], 1).await;
    let third = node(shard(2, 3), &all, 0).await;
    for node in [&first, &second, &third] {
        node.ready().await;
        node.pods().await;
    }
    world.compare(&[&first, &second, &third]).await;
    assert!(first.is_feed() && second.is_feed());
    let stalled = stall_instance(&world, &first, &second).await;
    world.write(200);
    world.compare(&[&second, &third]).await;
    let (_, last) = world.expected_pods(&SlotSet::ALL);
    assert!(first.pods().await.cell.window().unwrap().frontier < last, "the first node is stalled");
    assert_eq!(third.lists(), 0, "it resumed without a list");
    stalled.catch_up();
    world.compare(&[&first]).await;

    stall_instance(&world, &second, &first).await;
    world.compare(&[&first, &third]).await;
    assert!(!third.is_feed(), "it returned to the feed that is ahead, and started none");
}

/// Stalls the instance that the first node reads.
async fn stall_instance(world: &World, first: &TestNode, second: &TestNode) -> weir_sim::InstanceHandle {
    for index in 0..2 {
        let instance = world.sim.instance(index);
        instance.hold();
        world.write(20);
        let (_, last) = world.expected_pods(&SlotSet::ALL);
        let mirrors = [first.pods().await, second.pods().await];
        let has_caught_up =
            |node: usize| mirrors[node].cell.window().is_some_and(|window| window.frontier >= last);
        until("one of the nodes catches up", || has_caught_up(0) || has_caught_up(1)).await;
        if !has_caught_up(0) {
            return instance;
        }
        instance.catch_up();
    }
    panic!("both nodes read the same instance");
}

/// Starts three nodes, with the preferred feed of pods behind a relay.
async fn behind_relay(world: &World) -> (Relay, Vec<TestNode>) {
    let mut ports = World::ports(3).into_iter();
    let relayed = ports.next().unwrap();
    let others: Vec<_> = ports.as_slice().iter().map(PeerPort::local_address).collect();
    let relay = loop {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let names: Vec<_> =
            [listener.local_addr().unwrap(), others[0], others[1]].map(|a| a.to_string()).into();
        if weir_core::rendezvous::order(names.iter().map(String::as_str), &pods())[0] == names[0] {
            break Relay::new(listener, relayed.local_address());
        }
    };
    let all = [relay.address, others[0], others[1]];
    let config = NodeConfig { own: Some(relay.address), ..World::config(shard(0, 3), &all) };
    let mut nodes = vec![world.node(relayed, config).await];
    for (port, index) in ports.zip(1..) {
        nodes.push(world.node(port, World::config(shard(index, 3), &all)).await);
    }
    for node in &nodes {
        node.ready().await;
        node.pods().await;
    }
    (relay, nodes)
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(target_os = "linux"), ignore = "paused time needs Linux's synchronous loopback")]
async fn a_feed_whose_node_hangs_is_left_and_taken_again() {
    let world = World::start(9).await;
    let (relay, nodes) = behind_relay(&world).await;
    world.compare(&all(&nodes)).await;
    assert!(nodes[0].is_feed(), "all nodes follow the preferred feed");
    relay.freeze();
    let frozen = Instant::now();
    world.write(200);
    world.compare(&all(&nodes)).await;
    let gap = frozen.elapsed();
    assert!(gap < Duration::from_secs(10), "failover is faster than the connection's pings: {gap:?}");
    assert!(nodes[1].is_feed(), "the next in order");
    relay.thaw();
    until("both are handed over", || {
        world.write(1);
        nodes[1..].iter().all(|node| node.metrics.follow.hand_overs.get() == 1)
    })
    .await;
    world.write(100);
    world.compare(&all(&nodes)).await;
    assert_eq!(lists(&nodes), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_upstream_is_a_new_history_on_every_node() {
    let world = World::start(10).await;
    let nodes = shards(&world, 3).await;
    world.sim.back_up();
    world.write(200);
    world.compare(&all(&nodes)).await;
    world.sim.restore();
    for node in &nodes {
        let pods = node.pods().await;
        until("a new history starts", || {
            pods.cell.history_and_window().is_some_and(|(history, _)| history == History::new(1))
        })
        .await;
    }
    world.write(50);
    world.compare(&all(&nodes)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_feed_stops_without_subscribers_and_restarts_on_demand() {
    let world = World::start(8).await;
    let node = world.node(World::ports(1).remove(0), World::config(SlotSet::ALL, &[])).await;
    let feeds = node.short_lived_feeds();
    let subscribe = async || feeds.subscribe(&pods(), ResumePosition::nothing(History::FIRST)).await.unwrap();
    let (one, two) = tokio::join!(subscribe(), subscribe());
    assert!(Arc::ptr_eq(one.feed(), two.feed()), "single flight");
    drop(one);
    let feed = two.feed().clone();
    until("the feed has listed", || feed.handle.position().is_some()).await;
    assert_eq!(feeds.len(), 1);
    drop(two);
    until("it has ended", || feeds.is_empty()).await;
    assert!(feeds.running(&pods()).is_none());
    let again = subscribe().await;
    assert!(!Arc::ptr_eq(again.feed(), &feed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resource_that_upstream_does_not_serve_is_refused_by_every_node() {
    let world = World::start(7).await;
    let nodes = shards(&world, 2).await;
    let unknown = MirrorId::json("", "v1", "widgets");
    for node in &nodes {
        let attached = timeout(TIMEOUT, node.host.attach(&unknown)).await.expect("the node responds in time");
        assert_eq!(attached.map(|_| ()), Err(UnmirroredReason::NotServed));
        let secrets = MirrorId::json("", "v1", "secrets");
        assert_eq!(node.host.attach(&secrets).await.map(|_| ()), Err(UnmirroredReason::Forbidden));
        assert!(node.host.hosted(&unknown).is_none());
        assert_eq!(node.host.all().len(), 1, "pods");
    }
    assert!(nodes[0].host.feeds().running(&pods()).is_some());
}
