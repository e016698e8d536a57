//! Shard nodes that crash and restart empty. While a replica survives, clients are unaffected. Otherwise the
//! mirror is relisted once, and no client gets a partial result meanwhile.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use weir_core::{MirrorId, ResourceVersion, rendezvous};
use weir_peer::members::NodeAddress;
use weir_proxy::MirrorState;
use weir_sim::Release;
use weir_tests::checker::ObservedList;

use crate::client::BufferedResponse;
use crate::faults::{assert_no_disruption, finish, watchers};
use crate::oracle::{Collection, Selection};
use crate::upgrades::{self, wait_for_feed_instance, wait_for_head};
use crate::world::World;

/// The node that runs a collection's feed.
pub(crate) fn feed_node(world: &World, collection: &Collection) -> usize {
    let addresses: Vec<_> = (0..world.fleet().len()).map(|index| world.fleet().address(index)).collect();
    let order = rendezvous::order(addresses.iter().map(NodeAddress::as_str), &collection.mirror_id());
    addresses.iter().position(|address| address.as_str() == order[0]).unwrap()
}

/// Waits until the proxy has lost `lost` sessions in total and has a session with every node again.
async fn wait_for_reconnect(world: &World, lost: u64) {
    let peers = &world.fleet().peers;
    world.until("the sessions end", || peers.sessions_lost() >= lost).await;
    world.until("all nodes are back", || peers.sessions_up() == world.fleet().len()).await;
}

/// Queries that return a whole collection in one response.
const LIST_QUERIES: [&str; 5] = [
    "",
    "resourceVersion=0",
    "limit=500",
    "limit=500&resourceVersion=0",
    "resourceVersionMatch=NotOlderThan&resourceVersion=1",
];

/// Asserts that a response is a complete list, or a 429 with `Retry-After`.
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
async fn rf03_nodes_crashing_one_by_one_do_not_disrupt_clients() {
    let world = World::over_nodes(201, |_| {}).await;
    let pods = world.collection("pods");
    world.churn(50);
    world.wait_for_sync(&pods).await;
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    let churn = world.start_churn(Duration::from_millis(10));
    for index in 0..world.fleet().len() {
        let lost = world.fleet().peers.sessions_lost();
        world.fleet().kill(index).await;
        world.churn(20);
        world.wait_for_sync(&pods).await;
        world.fleet().revive(index).await;
        world.fleet().ready().await;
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

#[tokio::test(start_paused = true)]
async fn rf03_a_rolling_restart_causes_no_relist() {
    let world = World::over_nodes(202, |_| {}).await;
    let pods = world.collection("pods");
    world.wait_for_sync(&pods).await;
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    let churn = world.start_churn(Duration::from_millis(10));
    for _ in 0..2 {
        for index in 0..world.fleet().len() {
            let lost = world.fleet().peers.sessions_lost();
            world.fleet().stop(index).await;
            world.fleet().revive(index).await;
            world.fleet().ready().await;
            wait_for_reconnect(&world, lost + 1).await;
        }
    }
    churn.stop(&world).await;
    let observed = finish(&world, &pods, watchers).await;
    assert_no_disruption(&world, &pods, &observed, mark);
}

/// A rollout or an eviction stops the replica as soon as the node is ready.
#[tokio::test(start_paused = true)]
async fn rf03_a_node_is_not_ready_during_a_long_copy_of_its_replica() {
    let world = World::over_nodes(247, |settings| {
        settings.mirrors = Vec::new();
        settings.shards = 1;
        settings.fleet.relayed = Some(0);
    })
    .await;
    let (fleet, maps) = (world.fleet(), world.collection("configmaps"));
    let large = format!(r#"{{"data":{{"n":"{}"}}}}"#, "x".repeat(100_000));
    for name in (0..40).map(|number| format!("large-{number}")) {
        world.create("team-0", &name);
        world.patch("team-0", &name, &large);
    }
    let path = Selection::all(&maps).path("resourceVersion=0&fieldSelector=metadata.name%3Dlarge-0");
    world.get_when_mirrored(&path).await;
    let has_content =
        |node| fleet.host(node).hosted(&maps.mirror_id()).is_some_and(|one| one.cell.window().is_some());
    world.until("both replicas have loaded", || has_content(0) && has_content(1)).await;

    let mark = world.mark();
    fleet.stop(0).await;
    fleet.relays.throttle(250_000);
    let revived = Instant::now();
    fleet.revive(0).await;
    fleet.ready().await;
    assert!(has_content(0), "ready after {:?}, without the mirror", revived.elapsed());
    assert!(revived.elapsed() > Duration::from_secs(15), "the copy took only {:?}", revived.elapsed());
    fleet.stop(1).await;
    world.get_when_mirrored(&path).await;
    assert_eq!(world.feed_lists(&maps, mark), [], "a feed relisted");
}

#[tokio::test(start_paused = true)]
async fn a_node_is_not_ready_without_the_mirror_of_a_paused_replica_or_in_a_long_outage() {
    let world =
        World::over_nodes(248, |settings| (settings.mirrors, settings.shards) = (Vec::new(), 1)).await;
    let (fleet, maps) = (world.fleet(), world.collection("configmaps"));
    world.get_when_mirrored(&Selection::all(&maps).path("resourceVersion=0")).await;
    let has_content =
        |node| fleet.host(node).hosted(&maps.mirror_id()).is_some_and(|one| one.cell.window().is_some());
    world.until("both replicas have loaded", || has_content(0) && has_content(1)).await;

    fleet.stop(0).await;
    let pause = fleet.hang(1);
    fleet.revive(0).await;
    sleep(Duration::from_secs(4)).await;
    assert!(fleet.is_loading(), "ready while the replica pauses");
    drop(pause);
    fleet.ready().await;
    assert!(has_content(0));

    fleet.stop(0).await;
    (0..2).for_each(|instance| world.kill(instance));
    fleet.revive(0).await;
    sleep(Duration::from_secs(300)).await;
    assert!(has_content(1) && (fleet.is_loading() || has_content(0)), "ready without the replica's mirror");
}

#[tokio::test(start_paused = true)]
async fn another_node_takes_over_a_feed_that_crashes_with_batches_in_flight() {
    let world = World::over_nodes(203, |_| {}).await;
    let pods = world.collection("pods");
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    for _ in 0..3 {
        let feed = feed_node(&world, &pods);
        let lost = world.fleet().peers.sessions_lost();
        world.churn(300);
        world.fleet().kill(feed).await;
        world.churn(50);
        world.wait_for_sync(&pods).await;
        world.fleet().revive(feed).await;
        world.fleet().ready().await;
        wait_for_reconnect(&world, lost + 1).await;
    }
    let observed = finish(&world, &pods, watchers).await;
    assert_no_disruption(&world, &pods, &observed, mark);
}

#[tokio::test(start_paused = true)]
async fn ds05_an_unavailable_shard_never_yields_a_partial_list() {
    let world = World::over_nodes(204, |_| {}).await;
    let pods = world.collection("pods");
    world.churn(30);
    world.wait_for_sync(&pods).await;
    let watchers = watchers(&world, &pods).await;
    let killed = world.fleet().of_shard(0);
    join_all(killed.iter().map(|index| world.fleet().kill(*index))).await;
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
    assert_eq!(world.fleet().peers.unavailable_shards(), [0]);
    assert!(passed > 0, "no list passed through while the shard was unavailable");
    let query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=0\
                 &allowWatchBookmarks=true";
    let stream = world.client.watch(&Selection::all(&pods).path(query)).await;
    assert_eq!(stream.answered_by(), "passed; mirror is loading");
    drop(stream);
    let mark = world.mark();
    for index in killed {
        world.fleet().revive(index).await;
    }
    world.fleet().ready().await;
    world.until("the shard is available", || world.fleet().peers.unavailable_shards().is_empty()).await;
    world.get_when_mirrored(&Selection::all(&pods).path("resourceVersion=0")).await;
    world.churn(10);
    for observed in finish(&world, &pods, watchers).await {
        assert!(
            (1..=2).contains(&observed.rounds.len()),
            "expected at most one relist: {}",
            observed.rounds.len()
        );
    }
    assert!(world.feed_lists(&pods, mark).len() <= 1, "{:#?}", world.feed_lists(&pods, mark));
}

#[tokio::test(start_paused = true)]
async fn the_mirrors_of_a_sibling_load_once_every_shard_has_a_node() {
    let world = World::over_nodes(229, |settings| settings.mirrors = Vec::new()).await;
    let killed = world.fleet().of_shard(0);
    join_all(killed.iter().map(|index| world.fleet().kill(*index))).await;
    world.until("the shard is unavailable", || world.mirrors.has_unavailable_shard()).await;
    let ids = [MirrorId::json("", "v1", "pods")];
    let mut load = Box::pin(world.mirrors.load_on_demand(&ids));
    assert!(load.as_mut().now_or_never().is_none());
    assert!(world.mirrors.state(&ids[0]).is_none(), "it would become stale, and so end the wait");
    for index in killed {
        world.fleet().revive(index).await;
    }
    load.await;
    assert!(matches!(*world.mirrors.state(&ids[0]).unwrap().borrow(), MirrorState::Ready(_)));
}

#[tokio::test(start_paused = true)]
async fn each_mirror_is_listed_once_after_all_nodes_crash() {
    let world = World::over_nodes(205, |_| {}).await;
    let pods = world.collection("pods");
    let watchers = watchers(&world, &pods).await;
    for _ in 0..2 {
        let mark = world.mark();
        join_all((0..world.fleet().len()).map(|index| world.fleet().kill(index))).await;
        world.churn(30);
        for index in 0..world.fleet().len() {
            world.fleet().revive(index).await;
        }
        world.fleet().ready().await;
        world.wait_for_sync(&pods).await;
        for name in ["pods", "configmaps", "nodes", "gauges.metering.weir.test"] {
            let lists = world.feed_lists(&world.collection(name), mark);
            assert_eq!(lists.len(), 1, "{name}: {lists:#?}");
        }
    }
    for observed in finish(&world, &pods, watchers).await {
        assert!(
            observed.rounds.len() <= 3,
            "expected at most one relist per crash: {}",
            observed.rounds.len()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn feed_failover_during_an_upgrade_stays_on_the_same_release() {
    let world = World::over_nodes(209, upgrades::before_upgrade).await;
    let pods = world.collection("pods").ignoring_release();
    // All feeds of a mirror start at the same instance.
    let first = world.feed_instance(&pods).await;
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    world.sim.instance(first).become_release(Release::V1_37);
    wait_for_feed_instance(&world, &pods, 1 - first).await;
    wait_for_head(&world, [&pods, &pods]).await;
    for _ in 0..2 {
        let feed = feed_node(&world, &pods);
        let lost = world.fleet().peers.sessions_lost();
        world.fleet().kill(feed).await;
        world.churn(30);
        world.wait_for_sync(&pods).await;
        assert_eq!(world.feed_instance(&pods).await, 1 - first);
        world.fleet().revive(feed).await;
        world.fleet().ready().await;
        wait_for_reconnect(&world, lost + 1).await;
    }
    let observed = finish(&world, &pods, watchers).await;
    assert_no_disruption(&world, &pods, &observed, mark);
}
