//! Tests of eviction at the memory limit in a proxy with local shards, and of its effect on clients. The tests
//! trigger each check; the shard-node crate tests the periodic one.

use weir_proxy::{Pass, Refusal};
use weir_shard_node::MemoryHolder;
use weir_sim::RequestLine;

use crate::oracle::{Collection, Selection};
use crate::stream::Event;
use crate::world::{Topology, World};

fn used_bytes(world: &World) -> usize {
    world.mirrors.cells().iter().map(|cell| cell.stats().accounted()).sum()
}

fn has_mirror(world: &World, collection: &Collection) -> bool {
    world.mirrors.state(&collection.mirror_id()).is_some()
}

#[tokio::test(start_paused = true)]
async fn windows_shrink_at_the_limit_without_losing_events_of_open_watches() {
    let world = World::start(141).await;
    let maps = world.collection("configmaps");
    let mut watch = world
        .client
        .watch(&Selection::all(&maps).path(&format!("watch=1&resourceVersion={}", world.head())))
        .await;
    let below = world.create("team-0", "first");
    world.churn(400);
    // The limit applies to all mirrors, so none may still be growing.
    for resource in ["configmaps", "pods", "nodes", "gauges.metering.weir.test"] {
        world.wait_for_sync(&world.collection(resource)).await;
    }
    let before = used_bytes(&world);
    world.check_memory(before - 1, 400);
    let after = used_bytes(&world);
    assert!(after < before && after > before / 2, "expected a partial eviction: {before} to {after}");
    let log_bytes: usize = world.mirrors.cells().iter().map(|cell| cell.stats().log_bytes).sum();
    world.check_memory(after - log_bytes, 400);
    let floor = world.mirror(&maps).window().unwrap().floor;
    assert!(floor > below, "windows are short now");
    assert_eq!(watch.change().await.version.rv, below, "an open watch must keep its events");
}

#[tokio::test(start_paused = true)]
async fn cached_list_bodies_are_evicted_first() {
    let world = World::with(144, |settings| settings.shape.config_maps = 1_000).await;
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    let client = world.client.with_header("accept-encoding", "gzip");
    let path = Selection::all(&maps).path("resourceVersion=0");
    let shared = async || {
        drop(client.get(&path).await.assert_mirrored());
        assert!(world.mirrors.segment_cache().bytes() > 1_000, "no segment was cached");
    };
    shared().await;
    let (mirrored, cached) = (used_bytes(&world), world.mirrors.segment_cache().bytes());
    world.check_memory(mirrored + cached - 1, 400);
    assert!((1..cached).contains(&world.mirrors.segment_cache().bytes()), "only a part goes");
    world.check_memory(mirrored, 400);
    assert_eq!(
        (world.mirrors.segment_cache().bytes(), used_bytes(&world)),
        (0, mirrored),
        "windows stay as they are"
    );
    shared().await;
}

#[tokio::test(start_paused = true)]
async fn idle_mirrors_stop_at_the_limit() {
    let world = World::with(142, |settings| settings.mirrors = Vec::new()).await;
    let (pods, maps) = (world.collection("pods"), world.collection("configmaps"));
    let path = |collection: &Collection| Selection::all(collection).path("watch=1&resourceVersion=0");
    let mut watch = world.client.watch(&path(&maps)).await.assert_mirrored();
    drop(world.client.watch(&path(&pods)).await.assert_mirrored());
    world.until("the watch of pods is closed", || world.interests(&pods) == 0).await;
    let whole = used_bytes(&world);
    world
        .until("the mirror of pods ends", || {
            world.check_memory(whole - 1, 0);
            !has_mirror(&world, &pods)
        })
        .await;
    assert!(has_mirror(&world, &maps), "a mirror in use must keep running");
    let written = world.create("team-0", "later");
    while watch.change().await.version.rv != written {}
}

#[tokio::test(start_paused = true)]
async fn only_the_mirror_that_outgrows_the_limit_passes_through() {
    let world = World::with(145, |settings| {
        settings.fallback_watches = 240;
    })
    .await;
    let maps = world.collection("configmaps");
    let limit = used_bytes(&world) + 100_000;
    let from_now = format!("watch=1&resourceVersion={}", world.head());
    let mut watch = world.client.watch(&Selection::all(&maps).path(&from_now)).await.assert_mirrored();
    world.enlarge_config_maps();
    // The check empties the windows first, so a watch that lags would fall below the floor and get 410.
    let written = world.create("team-0", "last");
    while watch.change().await.version.rv != written {}
    world.wait_for_sync(&maps).await;
    let mark = world.mark();
    world.check_memory(limit, 0);
    assert!(!watch.read_to_end().await.iter().any(Event::is_expired), "its client resumes upstream");
    world.assert_only_config_maps_pass_through().await;
    assert_eq!(world.feed_lists(&maps, mark), []);
    // More watches than the fallback limiter has permits. From the earlier revision, each would get 2 MB of events.
    let from_now = format!("watch=1&resourceVersion={}", world.head());
    let path = Selection::all(&maps).path(&from_now);
    let mark = world.mark();
    let responses = futures_util::future::join_all((0..250).map(|_| world.client.open(&path))).await;
    let rejected = responses.iter().filter(|response| response.code == 429).count();
    let is_passed = |line: &&RequestLine| line.uri.ends_with(&from_now);
    let passed = world.since(mark).iter().filter(is_passed).count();
    assert!((1..=240).contains(&passed) && passed + rejected == 250, "{passed} passed, {rejected} rejected");
}

#[tokio::test(start_paused = true)]
async fn a_mirror_that_does_not_fit_is_abandoned_while_it_loads() {
    let world = World::with(146, |settings| {
        settings.mirrors = Vec::new();
    })
    .await;
    let _in_use = world.client.watch("/api/v1/pods?watch=1&resourceVersion=0").await.assert_mirrored();
    let limit = used_bytes(&world) + 100_000;
    world.abandon_config_maps_while_they_load(|| world.check_memory(limit, 0)).await;
    let mark = world.mark();
    world.assert_only_config_maps_pass_through().await;
    assert_eq!(world.feed_lists(&world.collection("configmaps"), mark), []);
}

#[tokio::test(start_paused = true)]
async fn the_mirror_in_less_demand_goes_although_it_is_smaller() {
    let world = World::with(147, |settings| settings.mirrors = Vec::new()).await;
    let _watches = world.watch_pods_once_and_config_maps_often().await;
    // A tenant's shard selector gives its mirror no precedence.
    let selector = "shardRange(object.metadata.uid,'0x0000000000000000','0x8000000000000000')";
    let tenant = format!("/api/v1/namespaces/team-0/pods?watch=1&resourceVersion=0&shardSelector={selector}");
    let _sharded = world.client.watch(&tenant).await.assert_mirrored();
    let log_bytes: usize = world.mirrors.cells().iter().map(|cell| cell.stats().log_bytes).sum();
    world.check_memory(used_bytes(&world) - log_bytes - 1, 0);
    assert_eq!(["pods", "configmaps"].map(|name| has_mirror(&world, &world.collection(name))), [false, true]);
}

#[tokio::test(start_paused = true)]
async fn a_mirror_that_fits_once_but_not_twice_comes_back_after_a_restart_of_the_apiservers() {
    for topology in Topology::BOTH {
        let world = World::with(148, |settings| {
            (settings.mirrors, settings.topology) = (vec!["configmaps"], topology);
        })
        .await;
        world.enlarge_config_maps();
        world.wait_for_sync(&world.collection("configmaps")).await;
        // Without the changes in its window, the mirror has 2 MB.
        let limiters = world.memory_limiters(if topology == Topology::Nodes { 2_300_000 } else { 3_500_000 });
        limiters.check();
        world.throttle_lists_of_config_maps(Some(2_000_000));
        world.restart_apiservers();
        world.until("the old content is dropped", || limiters.check() > 0).await;
        world.throttle_lists_of_config_maps(None);
        let written = world.create("team-1", "later");
        world
            .get_when_mirrored(&format!("/api/v1/namespaces/team-1/configmaps?resourceVersion={written}"))
            .await;
        assert_eq!(world.passed_for(Pass::Refused(Refusal::MemoryLimit)), 0, "{topology:?}");
    }
}
