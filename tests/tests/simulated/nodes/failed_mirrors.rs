//! A resource that cannot be listed or does not fit in memory is passed through until it can be mirrored.
//! Other mirrors are unaffected.

use weir_shard_node::{MemoryHolder, MemoryLimiter, MemoryLimits, MemoryMetrics};
use weir_sim::RequestFilter;

use crate::oracle::Selection;
use crate::world::World;

#[tokio::test(start_paused = true)]
async fn rf05_a_resource_that_cannot_be_listed_does_not_block_other_mirrors() {
    let world = World::over_nodes(231, |settings| {
        settings.mirrors = Vec::new();
        settings.before = |sim| {
            let maps = sim.resource("configmaps").unwrap();
            for instance in [0, 1] {
                sim.instance(instance).refuse(RequestFilter::both("list", maps), 3, 500);
            }
        };
    })
    .await;
    let path = Selection::all(&world.collection("configmaps")).path("resourceVersion=0");
    let broken = world.client.get(&path).await;
    assert!(broken.code == 500 && broken.answered_by().starts_with("passed; "), "{}", broken.answered_by());
    for name in ["pods", "nodes"] {
        let collection = world.collection(name);
        let path = Selection::all(&collection).path("resourceVersion=0");
        world.get_when_mirrored(&path).await;
        world.churn(10);
        world.wait_for_sync(&collection).await;
        world.client.get(&path).await.assert_mirrored();
    }
    // The mirror loads as soon as upstream recovers.
    world.get_when_mirrored(&path).await;
}

#[tokio::test(start_paused = true)]
async fn full_nodes_keep_their_mirrors_and_new_resources_pass_through() {
    let world = World::over_nodes(232, |settings| {
        settings.mirrors = Vec::new();
        // Enough to populate every shard.
        settings.shape.config_maps = 200;
    })
    .await;
    let (maps, pods) = (world.collection("configmaps"), world.collection("pods"));
    world.get_when_mirrored(&Selection::all(&maps).path("resourceVersion=0")).await;
    let replicas = world.fleet().of_shard(0);
    let is_serving = |node: &usize| {
        let hosted = world.fleet().host(*node).hosted(&maps.mirror_id());
        hosted.is_some_and(|hosted| hosted.cell.window().is_some() && hosted.cell.sessions() > 0)
    };
    world.until("both replicas carry config maps", || replicas.iter().all(is_serving)).await;
    let check = |node: usize, limit: usize| {
        let host = world.fleet().host(node);
        MemoryLimiter::new(
            without_ceiling(limit),
            host.clone(),
            host.started(),
            host.memory_pressure().clone(),
            MemoryMetrics::default(),
        )
        .check();
    };
    for node in &replicas {
        world.exhaust_memory(Some(world.fleet().host(*node).memory_pressure()));
    }
    let watch = world.client.watch(&Selection::all(&pods).path("watch=1&resourceVersion=0")).await;
    assert_eq!(watch.answered_by(), "passed; not mirrored");
    world.client.get(&Selection::all(&maps).path("resourceVersion=0")).await.assert_mirrored();
    check(replicas[0], 1 << 30);
    world.get_when_mirrored(&Selection::all(&pods).path("resourceVersion=0")).await;
    assert!(!world.fleet().host(replicas[1]).is_started(&pods.mirror_id()));
    let mirror = world.mirror(&pods);
    world.fleet().kill(replicas[0]).await;
    world.until("the mirror stops when only a full node is left", || mirror.has_ended()).await;
}

#[tokio::test(start_paused = true)]
async fn a_mirror_that_does_not_fit_on_the_nodes_is_abandoned_while_it_loads() {
    let world = World::over_nodes(233, |settings| {
        settings.mirrors = Vec::new();
    })
    .await;
    let _in_use = world.client.watch("/api/v1/pods?watch=1&resourceVersion=0").await.assert_mirrored();
    let is_loaded = |node| world.fleet().host(node).cells().iter().any(|cell| cell.window().is_some());
    world.until("every node holds the pods", || (0..world.fleet().len()).all(is_loaded)).await;
    let limiters: Vec<_> = (0..world.fleet().len())
        .map(|node| {
            let host = world.fleet().host(node);
            let used_bytes: usize = host.cells().iter().map(|cell| cell.stats().accounted()).sum();
            let memory_pressure = host.memory_pressure().clone();
            MemoryLimiter::new(
                without_ceiling(used_bytes + 100_000),
                host.clone(),
                host.started(),
                memory_pressure,
                MemoryMetrics::default(),
            )
        })
        .collect();
    world.abandon_config_maps_while_they_load(|| limiters.iter().for_each(MemoryLimiter::check)).await;
    let mark = world.mark();
    world.assert_only_config_maps_pass_through().await;
    assert_eq!(world.feed_lists(&world.collection("configmaps"), mark), []);
}

#[tokio::test(start_paused = true)]
async fn every_node_gives_up_the_mirror_that_is_in_less_demand_at_the_proxy() {
    let world = World::over_nodes(234, |settings| settings.mirrors = Vec::new()).await;
    let _watches = world.watch_pods_once_and_config_maps_often().await;
    let ids = ["pods", "configmaps"].map(|name| world.collection(name).mirror_id());
    for node in 0..world.fleet().len() {
        let host = world.fleet().host(node);
        let is_informed = || {
            host.cells().iter().filter(|cell| cell.window().is_some()).count() == 2
                && format!("{:?}", host.footprints()).contains("readers: 8")
        };
        world.until("the node has both mirrors, and knows their demand", is_informed).await;
    }
    // One replica of each shard, so that the proxy keeps its sessions.
    for shard in 0..world.fleet().peers.shards() {
        let host = world.fleet().host(world.fleet().of_shard(shard)[0]);
        let limit = host.cells().iter().map(|cell| cell.stats().accounted()).sum::<usize>() - 1;
        let pressure = host.memory_pressure().clone();
        MemoryLimiter::new(
            without_ceiling(limit),
            host.clone(),
            host.started(),
            pressure,
            MemoryMetrics::default(),
        )
        .check();
        assert_eq!(ids.each_ref().map(|id| host.is_started(id)), [false, true], "shard {shard}");
    }
}

/// Limits only the memory that mirrors account for.
fn without_ceiling(limit: usize) -> MemoryLimits {
    MemoryLimits { limit, ceiling: usize::MAX, in_use: || 0 }
}
