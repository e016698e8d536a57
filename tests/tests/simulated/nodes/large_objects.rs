//! Lists of large objects are exact however little memory they may reserve, and outlast a pause of their shard.

use futures_util::future::join_all;
use weir_proxy::Pass;

use crate::world::{Settings, World};

const MAPS: &str = "/api/v1/configmaps?resourceVersion=1&resourceVersionMatch=NotOlderThan";

/// Starts a proxy without local replicas, whose lists may reserve `bytes`, and creates 12 MB of config maps.
async fn start(seed: u64, bytes: u64, change: fn(&mut Settings)) -> World {
    let world = World::over_nodes(seed, |settings| {
        settings.fleet.replica_bytes = Some(0);
        settings.limits.per_client.bytes = bytes;
        change(settings);
    })
    .await;
    let patch = format!(r#"{{"data":{{"text":"{}"}}}}"#, "x".repeat(300_000));
    for number in 0..40 {
        let name = format!("a-large-{number}");
        world.create("team-0", &name);
        world.patch("team-0", &name, &patch);
    }
    world.wait_for_sync(&world.collection("configmaps")).await;
    world
}

#[tokio::test(start_paused = true)]
async fn lists_and_pages_of_large_objects_take_turns_and_are_exact() {
    let world = start(811, 4 << 20, |_| {}).await;
    for query in ["", "&limit=500", "&limit=30"] {
        let path = format!("{MAPS}{query}");
        let expected = world.upstream(0).get(&path).await.json();
        for list in join_all((0..3).map(|_| world.client.get(&path))).await {
            assert!(list.assert_mirrored().json()["items"] == expected["items"], "{query}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_in_flight_waits_for_a_shard_whose_nodes_pause() {
    let world = start(812, 512 << 20, |_| {}).await;
    let expected = world.upstream(0).get(MAPS).await.json();
    let list = world.client.with_small_window().open(MAPS).await;
    let mut hanging = Vec::new();
    for index in world.fleet().of_shard(1) {
        hanging.push(world.fleet().hang(index));
    }
    let resume = async {
        let new_list = world.client.get("/api/v1/pods?resourceVersion=0").await;
        assert_eq!(new_list.answered_by(), "passed; mirror is loading");
        assert!(world.passed_for(Pass::MissingShard) > 0);
        drop(hanging);
    };
    let (list, ()) = tokio::join!(list.buffer(), resume);
    assert!(list.assert_mirrored().json()["items"] == expected["items"]);
}

#[tokio::test(start_paused = true)]
async fn a_list_behind_a_frozen_reader_is_passed_unless_it_needs_the_mirror() {
    let world = start(813, 1 << 20, |_| {}).await;
    let frozen = world.client.with_small_window();
    let informer = frozen.watch("/api/v1/configmaps?watch=1&resourceVersion=0").await.assert_mirrored();
    let sharded = format!(
        "{MAPS}&shardSelector=shardRange(object.metadata.uid,'0x0000000000000000','0x8000000000000000')"
    );
    let plain = async {
        let list = world.client.open(MAPS).await;
        assert_eq!((list.code, world.passed_for(Pass::NoListMemory)), (200, 1));
        drop(informer);
        frozen.disconnect();
    };
    tokio::join!(world.client.get(&sharded), plain).0.assert_mirrored();
}
