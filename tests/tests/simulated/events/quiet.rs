//! A mirror that gets no bookmarks, while etcd compacts its position.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{EVENTS, MANY, items, report_to, start};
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

fn lists(world: &World, mark: usize) -> usize {
    world.since(mark).iter().filter(|line| line.uri.ends_with("/api/v1/events?limit=500")).count()
}

#[tokio::test(start_paused = true)]
async fn it_lists_again_only_when_its_watch_is_renewed() {
    let world = start(1321, Topology::OneProcess, |_| {}).await;
    assert_eq!(lists(&world, 0), 1);
    let path = format!("{EVENTS}?watch=1&timeoutSeconds=7200&resourceVersion={}", world.head());
    let mut watch = world.client.watch(&path).await.assert_mirrored();
    pass_minutes(&world, 29).await;
    assert_eq!(lists(&world, 0), 1);
    pass_minutes(&world, 32).await;
    assert!((2..=3).contains(&lists(&world, 0)), "{}", lists(&world, 0));
    // As directly, the client finds its own revision compacted when it resumes.
    assert_eq!(watch.next().await, Event::End);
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
        assert_eq!(lists(&world, mark), 0, "after {minutes} minutes");
    }
}
