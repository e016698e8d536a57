//! Shard nodes that hang or lag. The proxy fails over from a hung node when its replica is heard, and
//! from a lagging node when its replica is ahead.

use std::time::Duration;

use weir_shard_node::FollowTimeouts;
use weir_tests::checker::ObservedList;

use crate::faults::{finish, watchers};
use crate::oracle::{Collection, Selection};
use crate::watcher::WatcherLog;
use crate::world::{Settings, World};

/// Checks that a consistent list includes every earlier write.
async fn check_consistent_list(world: &World, collection: &Collection) {
    let head = world.head();
    let list = world.client.get(&Selection::all(collection).path("")).await.assert_consistent();
    let (meta, items) = collection.items(&list);
    let listing = ObservedList { at: meta.at(), items, not_older_than: head, ..ObservedList::default() };
    collection.oracle(&world.sim).check_list(&Selection::all(collection), &listing);
}

/// Asserts that no watcher was disrupted and no feed relisted. Consistent lists may have passed through.
fn assert_no_relist(world: &World, collection: &Collection, mark: usize, observed: &[WatcherLog]) {
    for observed in observed {
        assert_eq!(
            (observed.rounds.len(), observed.breaks, observed.refusals),
            (1, 0, 0),
            "a watcher was disrupted"
        );
    }
    assert_eq!(world.feed_lists(collection, mark), [], "a feed relisted");
}

#[tokio::test(start_paused = true)]
async fn failover_from_a_hung_node_does_not_disrupt_clients() {
    let world = World::over_nodes(211, |settings| settings.direct_reads = 0).await;
    let pods = world.collection("pods");
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    let churn = world.start_churn(Duration::from_millis(10));
    for index in 0..world.fleet().len() {
        let lost = world.fleet().peers.sessions_lost();
        let hanging = world.fleet().hang(index);
        world.until("the proxy fails over", || world.fleet().peers.sessions_lost() > lost).await;
        world.wait_for_sync(&pods).await;
        check_consistent_list(&world, &pods).await;
        drop(hanging);
        let peers = &world.fleet().peers;
        world.until("the node is back", || peers.sessions_up() == world.fleet().len()).await;
    }
    churn.stop(&world).await;
    let observed = finish(&world, &pods, watchers).await;
    assert_no_relist(&world, &pods, mark, &observed);
}

#[tokio::test(start_paused = true)]
async fn reads_pass_through_while_both_replicas_hang_and_watches_survive() {
    let world = World::over_nodes(212, |settings| settings.fleet.replica_bytes = Some(0)).await;
    let pods = world.collection("pods");
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    let mut hanging = Vec::new();
    for index in world.fleet().of_shard(1) {
        hanging.push(world.fleet().hang(index));
    }
    world.churn(20);
    let list = world.client.get(&Selection::all(&pods).path("resourceVersion=0")).await;
    assert_eq!((list.code, list.answered_by()), (200, "passed; mirror is loading"));
    assert!(world.fleet().peers.unavailable_shards().is_empty(), "the shard keeps a session");
    drop(hanging);
    world.churn(20);
    world.wait_for_sync(&pods).await;
    let observed = finish(&world, &pods, watchers).await;
    for observed in &observed {
        assert_eq!((observed.rounds.len(), observed.breaks), (1, 0), "a watcher was disrupted");
    }
    assert_eq!(world.feed_lists(&pods, mark), [], "a feed relisted");
}

/// Routes node 0's peer connections through relays, and keeps it from leaving a silent or lagging feed.
fn relayed(settings: &mut Settings) {
    settings.fleet.relayed = Some(0);
    settings.direct_reads = 0;
    // A local replica would hide the lag.
    settings.fleet.replica_bytes = Some(0);
    let long = Duration::from_secs(600);
    settings.fleet.limits = FollowTimeouts { silent: long, behind: long, ..FollowTimeouts::default() };
}

/// Kills node 0's replica, so that the proxy follows node 0. Returns the replica's index.
async fn fail_over_to_node_0(world: &World) -> usize {
    let other = world.fleet().of_shard(0)[1];
    world.fleet().kill(other).await;
    let peers = &world.fleet().peers;
    world.until("the replica's session ends", || peers.sessions_up() == world.fleet().len() - 1).await;
    other
}

#[tokio::test(start_paused = true)]
async fn the_proxy_fails_over_from_a_lagging_node_to_its_replica() {
    let world = World::over_nodes(213, relayed).await;
    let pods = world.collection("pods");
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    let other = fail_over_to_node_0(&world).await;
    world.churn(20);
    world.wait_for_sync(&pods).await;
    world.fleet().revive(other).await;
    world.fleet().ready().await;
    let failovers = world.mirror(&pods).fanout().failovers();
    world.fleet().relays.cut();
    let churn = world.start_churn(Duration::from_millis(10));
    for _ in 0..5 {
        check_consistent_list(&world, &pods).await;
    }
    world.until("the proxy fails over", || world.mirror(&pods).fanout().failovers() > failovers).await;
    for _ in 0..5 {
        check_consistent_list(&world, &pods).await;
    }
    churn.stop(&world).await;
    world.wait_for_sync(&pods).await;
    world.fleet().relays.heal();
    let observed = finish(&world, &pods, watchers).await;
    assert_no_relist(&world, &pods, mark, &observed);
}

#[tokio::test(start_paused = true)]
async fn rf08_a_revision_ahead_of_the_only_node_is_served_once_it_arrives() {
    let world = World::over_nodes(214, relayed).await;
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    fail_over_to_node_0(&world).await;
    world.fleet().relays.cut();
    let written = world.create("team-0", "late");
    let selection = Selection::all(&maps);
    let late = selection.path(&format!("resourceVersion={written}&resourceVersionMatch=NotOlderThan"));
    let response = world.client.get(&late).await;
    let is_late = response.code == 504 || response.answered_by().starts_with("passed");
    assert!(is_late, "{} {}", response.code, response.answered_by());
    let mut stream = world.client.watch(&selection.path(&format!("watch=1&resourceVersion={written}"))).await;
    check_consistent_list(&world, &maps).await;
    world.fleet().relays.heal();
    world.wait_for_sync(&maps).await;
    let next = world.patch("team-0", "late", r#"{"data":{"n":"1"}}"#);
    assert_eq!(stream.change().await.version.rv, next, "expected only the next event");
    let list = world.client.get(&late).await.assert_mirrored();
    assert!(maps.items(&list).0.at() >= written);
}
