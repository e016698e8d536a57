//! A feature gate adds a default to built-in objects, without an event or a new release.

use std::time::Duration;

use tokio::time::sleep;
use weir_sim::{Node, RequestFilter};

use super::{count, failures};
use crate::restores::create_nodes;
use crate::upgrades::wait_for_head;
use crate::world::{Topology, World};

const INTERVAL: Duration = Duration::from_secs(20);
const NODES: &str = "/api/v1/nodes?resourceVersion=0";

/// Starts a world with more Nodes than a sample has.
async fn start(topology: Topology) -> World {
    World::with(1_028, |settings| {
        settings.topology = topology;
        settings.check_interval = INTERVAL;
        settings.mirrors = vec!["nodes", "configmaps"];
        settings.sim.timing.bookmark_period = Duration::from_secs(1);
        settings.before = |sim| sim.with(|cluster| create_nodes(cluster, "filler", 210));
    })
    .await
}

/// Adds a default while the feeds are at upstream's revision, so that they resume without a list.
async fn add_default(world: &World, resource: &str, name: &str) {
    let [nodes, maps] = ["nodes", "configmaps"].map(|name| world.collection(name));
    wait_for_head(world, [&nodes, &maps]).await;
    world.sim.add_default(world.collection(resource).id, &["spec", name], Node::from("on"));
    sleep(Duration::from_secs(2)).await;
}

/// Waits for further checks, while a write now and then advances upstream's revision.
async fn pass_checks(world: &World, resource: &str, checks: u64) {
    let target = count(world, "self_checks", resource) + checks;
    for _ in 0..checks * INTERVAL.as_secs() {
        world.patch("team-0", "settings-0", &format!(r#"{{"data":{{"n":"{}"}}}}"#, world.head()));
        sleep(Duration::from_secs(2)).await;
        if count(world, "self_checks", resource) >= target {
            return;
        }
    }
    panic!("the checks of {resource} have stopped");
}

async fn count_defaults(world: &World, path: &str, name: &str) -> usize {
    world.get_when_mirrored(path).await.text().matches(&format!(r#""{name}":"on""#)).count()
}

fn samples_since(world: &World, mark: usize) -> usize {
    world.since(mark).iter().filter(|line| line.uri.ends_with("/nodes?limit=200")).count()
}

#[tokio::test(start_paused = true)]
async fn a_default_is_loaded_after_two_checks_and_a_second_one_not_on_the_same_day() {
    for topology in Topology::BOTH {
        let world = start(topology).await;
        let nodes = world.collection("nodes");
        let path = format!("/api/v1/configmaps?watch=1&resourceVersion={}", world.head());
        let mut other = world.client.watch(&path).await.assert_mirrored();
        let mark = world.mark();
        add_default(&world, "nodes", "first").await;
        pass_checks(&world, "nodes", 1).await;
        assert_eq!(
            (samples_since(&world, mark), world.feed_lists(&nodes, mark).len()),
            (1, 0),
            "{topology:?}"
        );
        assert_eq!(count_defaults(&world, NODES, "first").await, 0, "{topology:?}");
        pass_checks(&world, "nodes", 2).await;
        assert!(count_defaults(&world, NODES, "first").await > 210, "{topology:?}");

        let mark = world.mark();
        add_default(&world, "nodes", "second").await;
        pass_checks(&world, "nodes", 5).await;
        assert_eq!(world.feed_lists(&nodes, mark), [], "{topology:?}");
        assert_eq!(failures(&world, "nodes"), 0);
        let written = world.create("team-0", "last");
        while other.change().await.version.rv != written {}
    }
}

#[tokio::test(start_paused = true)]
async fn equal_bytes_cost_one_sample_a_check_and_no_list() {
    let world = start(Topology::OneProcess).await;
    let mark = world.mark();
    pass_checks(&world, "nodes", 4).await;
    assert_eq!(samples_since(&world, mark), 4);
    assert_eq!(world.feed_lists(&world.collection("nodes"), mark), []);
}

#[tokio::test(start_paused = true)]
async fn clients_notice_no_sample_that_is_slow_or_rejected() {
    for rejection in [None, Some(429), Some(500)] {
        let world = start(Topology::OneProcess).await;
        let nodes = world.collection("nodes");
        let path = format!("/api/v1/nodes?watch=1&resourceVersion={}", world.head());
        let mut watch = world.client.watch(&path).await.assert_mirrored();
        let instance = world.sim.instance(world.feed_instance(&nodes).await);
        let mark = world.mark();
        // The sample follows the list of the metadata, which is slowed so that the fault can come between them.
        let lists = RequestFilter::both("list", nodes.id);
        let slow_down = |bytes_per_second| instance.throttle_only(lists.clone(), Some(bytes_per_second));
        slow_down(20_000);
        let is_metadata = |uri: &str| uri.contains("/nodes?limit=") && !uri.contains("fieldSelector");
        let is_listed = || world.since(mark).iter().any(|line| is_metadata(&line.uri));
        world.until_within(2 * INTERVAL, "the metadata is listed", is_listed).await;
        assert_eq!(samples_since(&world, mark), 0);
        match rejection {
            None => slow_down(100),
            // A probe of the revision may come first.
            Some(code) => instance.refuse(lists.clone(), 2, code),
        }
        world.until_within(2 * INTERVAL, "the sample is listed", || samples_since(&world, mark) > 0).await;
        slow_down(1_000_000);
        sleep(Duration::from_secs(35)).await;
        let sample = world.since(mark).into_iter().find(|line| line.uri.ends_with("/nodes?limit=200"));
        assert_eq!(sample.unwrap().code, rejection.unwrap_or(200));
        let written = world.touch_node();
        assert_eq!(watch.change().await.version.rv, written, "{rejection:?}");
        world.client.get(NODES).await.assert_mirrored();
        assert_eq!(
            (world.feed_lists(&nodes, mark).len(), failures(&world, "nodes")),
            (0, 0),
            "{rejection:?}"
        );
    }
}
