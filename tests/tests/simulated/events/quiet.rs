//! A mirror that gets no bookmarks, while etcd compacts its position.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{EVENTS, MANY, items, loads, report_to, scanned, start};
use crate::nodes::restarts::feed_node;
use crate::stream::Event;
use crate::world::{Topology, World};

/// Passes the time, while another resource is written and etcd compacts every five minutes.
async fn pass_minutes(world: &World, minutes: u64) {
    for minute in 0..minutes {
        world.touch_node();
        // The simulator ends a watch that has not yet seen the compacted revision.
        sleep(Duration::from_secs(60)).await;
        if minute % 5 == 0 {
            world.sim.compact();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn it_lists_again_only_when_its_watch_is_renewed() {
    let world = start(1321, Topology::OneProcess, |_| {}).await;
    assert_eq!(loads(&world, 0), 1);
    let path = format!("{EVENTS}?watch=1&timeoutSeconds=7200&resourceVersion={}", world.head());
    let mut watch = world.client.watch(&path).await.assert_mirrored();
    pass_minutes(&world, 29).await;
    assert_eq!(loads(&world, 0), 1);
    pass_minutes(&world, 32).await;
    assert!((2..=3).contains(&loads(&world, 0)), "{}", loads(&world, 0));
    // As directly, the client finds its own revision compacted when it resumes.
    assert_eq!(watch.next().await, Event::End);
    report_to(&world.sim, 1);
    world.wait_for_sync(&world.collection("events")).await;
    world.client.get(&format!("{EVENTS}?resourceVersion=0")).await.assert_mirrored();
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_has_silently_stopped_is_noticed_at_the_next_event() {
    let world = start(1322, Topology::OneProcess, |_| {}).await;
    pass_minutes(&world, 14).await;
    (0..2).for_each(|instance| world.sim.instance(instance).hang_open_watches());
    let (missed, hung) = (report_to(&world.sim, 1), Instant::now());
    let mirror = world.mirror(&world.collection("events"));
    while mirror.newest() < Some(missed) {
        assert!(hung.elapsed().as_secs() < 180);
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_has_lost_all_replicas_serves_again_without_a_new_event() {
    for minutes in [0, 6] {
        let world = start(1323, Topology::Nodes, |_| {}).await;
        pass_minutes(&world, minutes).await;
        world.touch_node();
        let (fleet, feed) = (world.fleet(), feed_node(&world, &world.collection("events")));
        let lost = (0..2).map(|shard| fleet.of_shard(shard)).find(|nodes| !nodes.contains(&feed)).unwrap();
        for node in &lost {
            fleet.kill(*node).await;
        }
        for node in &lost {
            fleet.revive(*node).await;
        }
        fleet.ready().await;
        sleep(Duration::from_secs(20)).await;
        let list = world.client.get(&format!("{EVENTS}?resourceVersion=0")).await.assert_mirrored();
        assert_eq!(items(&list), MANY, "after {minutes} minutes");
        let mark = world.mark();
        pass_minutes(&world, 12).await;
        assert_eq!(loads(&world, mark), 0, "after {minutes} minutes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_goaway_ends_no_watch_and_causes_no_list() {
    for topology in Topology::BOTH {
        let world = start(1324, topology, |_| {}).await;
        let (path, mark) = (format!("{EVENTS}?watch=1&resourceVersion={}", world.head()), world.mark());
        let mut watch = world.client.watch(&path).await.assert_mirrored();
        for _ in 0..2 {
            pass_minutes(&world, 2).await;
            world.go_away();
            pass_minutes(&world, 2).await;
        }
        // The count for this revision needs the new connection.
        world.sim.with(|cluster| cluster.expire(cluster.resource("events").unwrap(), 1));
        assert_eq!(watch.change().await.version.rv, world.head());
        assert_eq!(loads(&world, mark), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_has_a_revision_that_the_apiserver_can_still_watch() {
    for topology in Topology::BOTH {
        let world = start(1325, topology, |_| {}).await;
        let first = world.head();
        let not_older = format!("resourceVersionMatch=NotOlderThan&resourceVersion={first}");
        for query in ["resourceVersion=0", &not_older, "resourceVersion=0&limit=2"].repeat(3) {
            world.touch_node();
            sleep(Duration::from_secs(3)).await;
            world.sim.compact();
            let list = world.client.get(&format!("{EVENTS}?{query}")).await;
            assert_eq!(list.json()["metadata"]["resourceVersion"], world.head().to_string(), "{query}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lists_cost_no_scan_until_the_compaction_and_share_one_comparison_after_it() {
    let world = start(1326, Topology::OneProcess, |_| {}).await;
    // It takes three reads to be a poller.
    for scans in [0, 3] {
        let before = scanned(&world);
        for _ in 0..30 {
            world.touch_node();
            sleep(Duration::from_secs(1)).await;
            assert_eq!(items(&world.client.get(&format!("{EVENTS}?resourceVersion=0")).await), MANY);
        }
        assert_eq!((scanned(&world) - before) / MANY, scans);
        world.sim.compact();
    }
}
