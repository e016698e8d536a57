//! Events that expire in one revision.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use weir_core::ResourceVersion;
use weir_sim::RequestFilter;
use weir_tests::checker::{Item, Watch};

use super::{EVENTS, MANY, items, loads, report_to, start};
use crate::nodes::restarts::feed_node;
use crate::oracle::Selection;
use crate::stream::WatchStream;
use crate::world::{Topology, World};

fn expire(world: &World, count: usize) {
    let events = world.sim.resource("events").unwrap();
    world.sim.with(|cluster| cluster.expire(events, count));
}

async fn watch(world: &World, after: ResourceVersion) -> WatchStream {
    world.client.watch(&format!("/api/v1/events?watch=1&resourceVersion={after}")).await.assert_mirrored()
}

/// Reads so many changes, and asserts that they are all of upstream's since `after`, in its order.
async fn assert_changes(world: &World, stream: &mut WatchStream, after: ResourceVersion, count: usize) {
    let mut observed = Watch { complete_to: world.head(), ..Watch::starting_at(after) };
    for _ in 0..count {
        observed.items.push(Item::Event(stream.change().await));
    }
    let events = world.collection("events");
    events.oracle(&world.sim).check_watch(&Selection::all(&events), &observed);
}

fn counts(world: &World, mark: usize) -> usize {
    world.since(mark).iter().filter(|line| line.uri.contains("/api/v1/events?limit=1&")).count()
}

#[tokio::test(start_paused = true)]
async fn all_arrive_although_nothing_is_written_afterwards() {
    for topology in Topology::BOTH {
        let world = start(1311, topology, |_| {}).await;
        let first = world.head();
        let mut open = watch(&world, first).await;
        // The last revisions leave one Event and none, for which a list has no `remainingItemCount`.
        for count in [MANY - 3, 2, 1] {
            let before = world.head();
            expire(&world, count);
            assert_changes(&world, &mut open, before, count).await;
        }
        drop(open);
        sleep(Duration::from_secs(60)).await;
        assert_changes(&world, &mut watch(&world, first).await, first, MANY).await;
        assert_eq!(
            items(&world.client.get(&format!("{EVENTS}?resourceVersion=0")).await.assert_mirrored()),
            0
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_event_saves_the_count() {
    let world = start(1312, Topology::OneProcess, |_| {}).await;
    sleep(Duration::from_secs(1)).await;
    let (before, mark) = (world.head(), world.mark());
    let mut open = watch(&world, before).await;
    expire(&world, 100);
    sleep(Duration::from_millis(100)).await;
    report_to(&world.sim, 1);
    assert_changes(&world, &mut open, before, 101).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(counts(&world, mark), 0);
}

#[tokio::test(start_paused = true)]
async fn single_deletions_are_counted_only_for_a_read_that_waits() {
    let world = start(1317, Topology::OneProcess, |settings| settings.direct_reads = 0).await;
    sleep(Duration::from_secs(1)).await;
    let mark = world.mark();
    for _ in 0..20 {
        expire(&world, 1);
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(counts(&world, mark), 0);
    let sent = Instant::now();
    assert_eq!(items(&world.client.get(EVENTS).await.assert_mirrored()), MANY - 20);
    assert_eq!((counts(&world, mark), sent.elapsed().as_millis() / 100), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn all_arrive_although_etcd_is_compacted_at_once() {
    for is_compacted_beyond in [false, true] {
        let world = start(1318, Topology::OneProcess, |_| {}).await;
        report_to(&world.sim, 1);
        expire(&world, 7);
        sleep(Duration::from_secs(5)).await;
        let (before, mark) = (world.head(), world.mark());
        let mut open = watch(&world, before).await;
        expire(&world, 200);
        if is_compacted_beyond {
            world.touch_node();
        }
        sleep(Duration::from_millis(50)).await;
        world.sim.compact();
        for _ in 0..200 {
            assert_eq!(open.change().await.version.rv, before.next());
        }
        assert_eq!(loads(&world, mark), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_within_a_revision_does_not_end_it() {
    let world = start(1313, Topology::OneProcess, |_| {}).await;
    let events = world.sim.resource("events").unwrap();
    for instance in (0..2).map(|index| world.sim.instance(index)) {
        // About two seconds for each write of 64 events.
        instance.throttle_only(RequestFilter::both("watch", events), Some(140_000));
        instance.end_streams();
    }
    sleep(Duration::from_secs(5)).await;
    let (before, mark) = (world.head(), world.mark());
    let mut open = watch(&world, before).await;
    expire(&world, MANY);
    assert_changes(&world, &mut open, before, MANY).await;
    assert_eq!(counts(&world, mark), 2);
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_breaks_within_a_revision_gets_it_again() {
    for topology in Topology::BOTH {
        let world = start(1314, topology, |_| {}).await;
        let (events, mark) = (world.collection("events"), world.mark());
        for instance in (0..2).map(|index| world.sim.instance(index)) {
            instance.cut_after(world.sim.resource("events").unwrap(), 70);
            instance.end_streams();
        }
        world.feed_instance_since(&events, mark).await;
        let (before, mark) = (world.head(), world.mark());
        let mut open = watch(&world, before).await;
        expire(&world, 200);
        assert_changes(&world, &mut open, before, 200).await;
        world.feed_instance_since(&events, mark).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_count_delays_the_deletions_and_loses_none() {
    for code in [429, 500, 403] {
        let world = start(1315, Topology::OneProcess, |_| {}).await;
        let before = world.head();
        let mut open = watch(&world, before).await;
        let lists = RequestFilter::both("list", world.sim.resource("events").unwrap());
        (0..2).for_each(|instance| world.sim.instance(instance).refuse(lists.clone(), 2, code));
        expire(&world, 200);
        assert_changes(&world, &mut open, before, 200).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_feeds_node_dies_while_it_holds_a_revision() {
    let world = start(1316, Topology::Nodes, |_| {}).await;
    let before = world.head();
    let mut open = watch(&world, before).await;
    let node = feed_node(&world, &world.collection("events"));
    expire(&world, 200);
    sleep(Duration::from_millis(100)).await;
    world.fleet().kill(node).await;
    assert_changes(&world, &mut open, before, 200).await;
}
