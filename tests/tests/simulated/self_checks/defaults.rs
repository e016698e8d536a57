//! A feature gate adds a default to built-in objects, without an event or a new release.

use std::time::Duration;

use tokio::time::sleep;
use weir_core::interest::Scope;
use weir_proxy::Feed;
use weir_shard_node::Detail;
use weir_sim::{Node, RequestFilter};

use super::failures;
use crate::restores::create_nodes;
use crate::upgrades::wait_for_head;
use crate::world::{Topology, World};

const NODES: &str = "/api/v1/nodes?resourceVersion=0";
/// The latest time of a sample after a new connection, and so after a mirror's start.
const SAMPLE_MINUTES: u64 = 8;

/// Starts a world with more Nodes than a sample has.
async fn start(topology: Topology) -> World {
    World::with(1_028, |settings| {
        settings.topology = topology;
        settings.mirrors = vec!["nodes", "configmaps"];
        settings.before = |sim| sim.with(|cluster| create_nodes(cluster, "filler", 210));
    })
    .await
}

/// Adds a default to Nodes while the feeds are at upstream's revision, so that they resume without a list.
async fn add_default(world: &World, name: &str) {
    let [nodes, maps] = ["nodes", "configmaps"].map(|name| world.collection(name));
    for collection in [&nodes, &maps] {
        // The next periodic bookmark may be a minute away.
        world.mirror(collection).feed().newest(true).await;
    }
    wait_for_head(world, [&nodes, &maps]).await;
    world.sim.add_default(nodes.id, &["spec", name], Node::from("on"));
    sleep(Duration::from_secs(2)).await;
}

/// Waits while a write every 10 s advances upstream's revision.
async fn pass_minutes(world: &World, minutes: u64) {
    for _ in 0..minutes * 6 {
        world.patch("team-0", "settings-0", &format!(r#"{{"data":{{"n":"{}"}}}}"#, world.head()));
        sleep(Duration::from_secs(10)).await;
    }
}

async fn count_defaults(world: &World, name: &str) -> usize {
    world.get_when_mirrored(NODES).await.text().matches(&format!(r#""{name}":"on""#)).count()
}

fn samples_since(world: &World, resource: &str, mark: usize) -> usize {
    let sample = format!("/{resource}?limit=200");
    world.since(mark).iter().filter(|line| line.uri.ends_with(&sample)).count()
}

/// The samples of Nodes, and the lists of whole Nodes.
fn cost_since(world: &World, mark: usize) -> (usize, usize) {
    (samples_since(world, "nodes", mark), world.feed_lists(&world.collection("nodes"), mark).len())
}

#[tokio::test(start_paused = true)]
async fn a_default_is_loaded_within_ten_minutes_of_a_new_connection() {
    for topology in Topology::BOTH {
        let world = start(topology).await;
        pass_minutes(&world, SAMPLE_MINUTES).await;
        let path = format!("/api/v1/configmaps?watch=1&resourceVersion={}", world.head());
        let mut other = world.client.watch(&path).await.assert_mirrored();
        let mark = world.mark();
        add_default(&world, "first").await;
        assert_eq!(count_defaults(&world, "first").await, 0, "{topology:?}");
        world.go_away();
        pass_minutes(&world, 10).await;
        assert!(count_defaults(&world, "first").await > 210, "{topology:?}");
        assert_eq!(cost_since(&world, mark).1, 2, "{topology:?}: the comparison and the relist");
        assert_eq!(failures(&world, "nodes"), 0);
        let written = world.create("team-0", "last");
        while other.change().await.version.rv != written {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_default_is_loaded_an_hour_after_the_first() {
    let world = start(Topology::OneProcess).await;
    add_default(&world, "first").await;
    pass_minutes(&world, SAMPLE_MINUTES + 1).await;
    assert!(count_defaults(&world, "first").await > 210);
    let mark = world.mark();
    add_default(&world, "second").await;
    world.go_away();
    pass_minutes(&world, 55).await;
    assert_eq!((cost_since(&world, mark).1, count_defaults(&world, "second").await), (0, 0));
    pass_minutes(&world, 5 + SAMPLE_MINUTES).await;
    assert!(count_defaults(&world, "second").await > 210);
}

#[tokio::test(start_paused = true)]
async fn a_lasting_connection_costs_one_sample_in_about_an_hour() {
    let world = start(Topology::OneProcess).await;
    let mark = world.mark();
    pass_minutes(&world, 49).await;
    assert_eq!(cost_since(&world, mark), (1, 0));
    pass_minutes(&world, 43).await;
    assert_eq!(cost_since(&world, mark), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn connections_that_keep_breaking_cost_one_sample_in_five_minutes_and_no_list() {
    let world = start(Topology::OneProcess).await;
    let mark = world.mark();
    for minute in 1..=25 {
        world.go_away();
        pass_minutes(&world, 1).await;
        assert!(cost_since(&world, mark).0 <= minute / 5, "{minute}");
    }
    assert!(matches!(cost_since(&world, mark), (3.., 0)), "{:?}", cost_since(&world, mark));
    world.client.get(NODES).await.assert_mirrored();
}

#[tokio::test(start_paused = true)]
async fn a_feed_takes_one_sample_in_five_minutes_however_many_proxies_ask() {
    let world = start(Topology::OneProcess).await;
    let mirror = world.mirror(&world.collection("nodes"));
    let Feed::Local(feed) = mirror.feed() else { panic!("one process has its own feeds") };
    let mark = world.mark();
    for _ in 0..11 * 6 {
        feed.scope(Scope::default(), Detail::Bytes, None).await;
        sleep(Duration::from_secs(10)).await;
    }
    assert_eq!(cost_since(&world, mark), (3, 0));
}

#[tokio::test(start_paused = true)]
async fn mirrors_do_not_sample_at_once() {
    // Two mirrors may meet by chance, but not three times.
    let world = start(Topology::OneProcess).await;
    let mark = world.mark();
    let are_apart = || samples_since(&world, "nodes", mark) != samples_since(&world, "configmaps", mark);
    for second in 0..3 * SAMPLE_MINUTES * 60 {
        if second % 60 == 0 {
            world.go_away();
        }
        sleep(Duration::from_secs(1)).await;
        if are_apart() {
            return;
        }
    }
    panic!("both mirrors took each sample in the same second");
}

#[tokio::test(start_paused = true)]
async fn clients_notice_no_sample_that_is_slow_and_it_is_repeated() {
    let world = start(Topology::OneProcess).await;
    let nodes = world.collection("nodes");
    let path = format!("/api/v1/nodes?watch=1&resourceVersion={}", world.head());
    let mut watch = world.client.watch(&path).await.assert_mirrored();
    let instance = world.sim.instance(world.feed_instance(&nodes).await);
    let mark = world.mark();
    let lists = RequestFilter::both("list", nodes.id);
    instance.throttle_only(lists.clone(), Some(100));
    pass_minutes(&world, SAMPLE_MINUTES + 1).await;
    assert_eq!(cost_since(&world, mark), (1, 0));
    instance.throttle_only(lists, None);
    let written = world.touch_node();
    assert_eq!(watch.change().await.version.rv, written);
    world.client.get(NODES).await.assert_mirrored();
    pass_minutes(&world, SAMPLE_MINUTES).await;
    assert_eq!((cost_since(&world, mark), failures(&world, "nodes")), ((2, 0), 0));
}

#[tokio::test(start_paused = true)]
async fn shard_nodes_wait_for_a_slow_sample_and_a_slow_comparison() {
    let world = start(Topology::Nodes).await;
    let nodes = world.collection("nodes");
    add_default(&world, "first").await;
    let size = world.upstream(0).get("/api/v1/nodes?limit=200").await.text().len();
    let instance = world.sim.instance(world.feed_instance(&nodes).await);
    instance.throttle_only(RequestFilter::both("list", nodes.id), Some(u32::try_from(size / 10).unwrap()));
    pass_minutes(&world, 10).await;
    assert!(count_defaults(&world, "first").await > 210);
}

#[tokio::test(start_paused = true)]
async fn two_rejected_samples_of_a_busy_mirror_cost_no_list() {
    let world = start(Topology::OneProcess).await;
    let nodes = world.collection("nodes");
    let instance = world.sim.instance(world.feed_instance(&nodes).await);
    let mark = world.mark();
    instance.refuse(RequestFilter::both("list", nodes.id), 2, 500);
    // The writes keep the feed from sending a probe of its own between the samples.
    for _ in 0..(2 * SAMPLE_MINUTES + 1) * 30 {
        world.touch_node();
        sleep(Duration::from_secs(2)).await;
    }
    let requests = world.since(mark);
    let is_list = |uri: &str| uri.starts_with("/api/v1/nodes") && !uri.contains("watch=");
    let lists = requests.iter().filter(|line| is_list(&line.uri)).count();
    assert!(lists >= 2 && lists == samples_since(&world, "nodes", mark), "{requests:#?}");
}

#[tokio::test(start_paused = true)]
async fn clients_notice_no_sample_that_is_rejected() {
    for code in [429, 500] {
        let world = start(Topology::OneProcess).await;
        let nodes = world.collection("nodes");
        let path = format!("/api/v1/nodes?watch=1&resourceVersion={}", world.head());
        let mut watch = world.client.watch(&path).await.assert_mirrored();
        let mirror = world.mirror(&nodes);
        let Feed::Local(feed) = mirror.feed() else { panic!("one process has its own feeds") };
        let instance = world.sim.instance(world.feed_instance(&nodes).await);
        let mark = world.mark();
        instance.refuse(RequestFilter::both("list", nodes.id), 1, code);
        assert_eq!(feed.scope(Scope::default(), Detail::Bytes, None).await, None);
        sleep(Duration::from_secs(35)).await;
        let written = world.touch_node();
        assert_eq!(watch.change().await.version.rv, written, "{code}");
        world.client.get(NODES).await.assert_mirrored();
        assert_eq!((cost_since(&world, mark), failures(&world, "nodes")), ((1, 0), 0), "{code}");
    }
}
