//! Nodes that end abruptly and come back with nothing: what one had, its replica has, and clients notice nothing; what none
//! has, upstream is asked for once, and until then nobody is given a part for the whole.

use std::time::Duration;

use futures_util::future::join_all;
use weir_core::{ResourceVersion, rendezvous};
use weir_daemon::members::NodeAddress;
use weir_sim::Release;
use weir_tests::checker::ObservedList;

use crate::client::BufferedResponse;
use crate::faults::{assert_no_disruption, finish, watchers};
use crate::oracle::{Collection, Selection};
use crate::upgrades::{self, wait_for_feed_instance, wait_for_head};
use crate::world::World;

/// The node that everybody takes for the feed of a collection.
pub(crate) fn feed_node(world: &World, collection: &Collection) -> usize {
    let addresses: Vec<_> = (0..world.fleet.len()).map(|index| world.fleet.address(index)).collect();
    let order = rendezvous::order(addresses.iter().map(NodeAddress::as_str), &collection.mirror_id());
    addresses.iter().position(|address| address.as_str() == order[0]).unwrap()
}

/// Waits until the proxy has lost so many sessions in all, and has one with every node.
async fn wait_for_reconnect(world: &World, lost: u64) {
    let peers = &world.fleet.peers;
    world.until("the sessions end", || peers.sessions_lost() >= lost).await;
    world.until("all nodes are back", || peers.sessions_up() == world.fleet.len()).await;
}

/// Ways to ask for the whole of a collection at once.
const LIST_QUERIES: [&str; 5] = [
    "",
    "resourceVersion=0",
    "limit=500",
    "limit=500&resourceVersion=0",
    "resourceVersionMatch=NotOlderThan&resourceVersion=1",
];

/// A list that is whole, or a refusal by which a client knows to come again.
fn assert_complete_or_429(
    world: &World,
    collection: &Collection,
    at_least: ResourceVersion,
    response: &BufferedResponse,
) {
    match response.code {
        200 => {
            let (meta, items) = collection.items(response);
            let listing =
                ObservedList { at: meta.at(), items, not_older_than: at_least, ..ObservedList::default() };
            collection.oracle(&world.sim).check_list(&Selection::all(collection), &listing);
        }
        429 => assert!(response.headers.contains_key("retry-after"), "{:?}", response.headers),
        other => panic!("{other}: {}", response.text()),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rf03_nodes_that_die_one_by_one_and_come_back_empty_cost_nobody_anything() {
    let world = World::start(201).await;
    let pods = world.collection("pods");
    world.churn(50);
    world.wait_for_sync(&pods).await;
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    let churn = world.start_churn(Duration::from_millis(10));
    for index in 0..world.fleet.len() {
        let lost = world.fleet.peers.sessions_lost();
        world.fleet.kill(index).await;
        world.churn(20);
        world.wait_for_sync(&pods).await;
        world.fleet.revive(index).await;
        world.fleet.ready().await;
        wait_for_reconnect(&world, lost + 1).await;
        world.churn(10);
        world.wait_for_sync(&pods).await;
    }
    churn.stop(&world).await;
    let observed = finish(&world, &pods, watchers).await;
    assert_no_disruption(&world, &pods, &observed, mark);
    for name in ["configmaps", "nodes", "gauges.metering.weir.test"] {
        assert_eq!(world.feed_lists(&world.collection(name), mark), [], "{name} was copied, not listed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rf03_a_rolling_restart_of_all_nodes_is_no_list_and_no_reset() {
    let world = World::start(202).await;
    let pods = world.collection("pods");
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    let churn = world.start_churn(Duration::from_millis(10));
    for _ in 0..2 {
        for index in 0..world.fleet.len() {
            let lost = world.fleet.peers.sessions_lost();
            world.fleet.stop(index).await;
            world.fleet.revive(index).await;
            world.fleet.ready().await;
            wait_for_reconnect(&world, lost + 1).await;
        }
    }
    churn.stop(&world).await;
    let observed = finish(&world, &pods, watchers).await;
    assert_no_disruption(&world, &pods, &observed, mark);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_feed_that_dies_with_batches_on_their_way_is_followed_by_another_one() {
    let world = World::start(203).await;
    let pods = world.collection("pods");
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    for _ in 0..3 {
        let feed = feed_node(&world, &pods);
        let lost = world.fleet.peers.sessions_lost();
        world.churn(300);
        world.fleet.kill(feed).await;
        world.churn(50);
        world.wait_for_sync(&pods).await;
        world.fleet.revive(feed).await;
        world.fleet.ready().await;
        wait_for_reconnect(&world, lost + 1).await;
    }
    let observed = finish(&world, &pods, watchers).await;
    assert_no_disruption(&world, &pods, &observed, mark);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ds05_without_a_node_for_a_shard_nobody_is_given_a_part_for_the_whole() {
    let world = World::start(204).await;
    let pods = world.collection("pods");
    world.churn(30);
    world.wait_for_sync(&pods).await;
    let watchers = watchers(&world, &pods).await;
    let killed = world.fleet.of_shard(0);
    join_all(killed.iter().map(|index| world.fleet.kill(*index))).await;
    let mut passed = 0;
    for round in 0..12 {
        world.churn(3);
        let head = world.head();
        for query in LIST_QUERIES {
            let not_older_than = if query.contains("=0") { ResourceVersion::ZERO } else { head };
            let list = world.client.get(&Selection::all(&pods).path(query)).await;
            assert_complete_or_429(&world, &pods, not_older_than.min(head), &list);
            passed += usize::from(list.answered_by() == "passed; mirror is loading" && round > 0);
        }
    }
    assert_eq!(world.fleet.peers.unavailable_shards(), [0]);
    assert!(passed > 0, "the hole was seen by nobody");
    let query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=0\
                 &allowWatchBookmarks=true";
    let stream = world.client.watch(&Selection::all(&pods).path(query)).await;
    assert_eq!(stream.answered_by(), "passed; mirror is loading");
    drop(stream);
    let mark = world.mark();
    for index in killed {
        world.fleet.revive(index).await;
    }
    world.fleet.ready().await;
    world.until("the hole is gone", || world.fleet.peers.unavailable_shards().is_empty()).await;
    world.get_when_mirrored(&Selection::all(&pods).path("resourceVersion=0")).await;
    world.churn(10);
    for observed in finish(&world, &pods, watchers).await {
        assert!(
            (1..=2).contains(&observed.rounds.len()),
            "one new list for what nobody had: {}",
            observed.rounds.len()
        );
    }
    assert!(world.feed_lists(&pods, mark).len() <= 1, "{:#?}", world.feed_lists(&pods, mark));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_the_death_of_all_nodes_upstream_lists_each_mirror_once() {
    let world = World::start(205).await;
    let pods = world.collection("pods");
    let watchers = watchers(&world, &pods).await;
    for _ in 0..2 {
        let mark = world.mark();
        join_all((0..world.fleet.len()).map(|index| world.fleet.kill(index))).await;
        world.churn(30);
        for index in 0..world.fleet.len() {
            world.fleet.revive(index).await;
        }
        world.fleet.ready().await;
        world.wait_for_sync(&pods).await;
        for name in ["pods", "configmaps", "nodes", "gauges.metering.weir.test"] {
            let lists = world.feed_lists(&world.collection(name), mark);
            assert_eq!(lists.len(), 1, "{name}: {lists:#?}");
        }
    }
    for observed in finish(&world, &pods, watchers).await {
        assert!(observed.rounds.len() <= 3, "one new list for each time: {}", observed.rounds.len());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_feed_that_is_taken_over_while_two_releases_serve_stays_with_the_one_that_wrote_the_mirror() {
    let world = upgrades::start(209).await;
    let pods = world.collection("pods").ignoring_release();
    // All feeds of a mirror begin at the same instance.
    let first = world.feed_instance(&pods).await;
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    world.sim.instance(first).become_release(Release::V1_37);
    wait_for_feed_instance(&world, &pods, 1 - first).await;
    wait_for_head(&world, [&pods, &pods]).await;
    for _ in 0..2 {
        let feed = feed_node(&world, &pods);
        let lost = world.fleet.peers.sessions_lost();
        world.fleet.kill(feed).await;
        world.churn(30);
        world.wait_for_sync(&pods).await;
        assert_eq!(world.feed_instance(&pods).await, 1 - first);
        world.fleet.revive(feed).await;
        world.fleet.ready().await;
        wait_for_reconnect(&world, lost + 1).await;
    }
    let observed = finish(&world, &pods, watchers).await;
    assert_no_disruption(&world, &pods, &observed, mark);
}
