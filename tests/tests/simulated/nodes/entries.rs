//! A compressed list reads entries first, so its objects may come from another replica, or from none.

use std::io::Read;

use flate2::bufread::GzDecoder;

use crate::oracle::Selection;
use crate::world::World;

#[tokio::test(start_paused = true)]
async fn a_compressed_list_survives_the_loss_of_a_replica_and_is_never_short() {
    let world = World::over_nodes(240, |settings| {
        settings.mirrors = vec!["configmaps"];
        settings.fleet.replica_bytes = Some(0);
    })
    .await;
    // 9 MB that compress badly: several fetches, and more than the proxy buffers for a client.
    let text: String = (0..2_000).map(|_| format!("{:015x}", rand::random::<u64>() >> 4)).collect();
    for number in 0..300 {
        let name = format!("large-{number}");
        world.create("team-0", &name);
        world.patch("team-0", &name, &format!(r#"{{"data":{{"text":"{text}"}}}}"#));
    }
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    let at = world.mirror(&maps).window().unwrap().frontier;
    let has_all = |link: &weir_proxy::Link| link.status().is_some_and(|status| status.window.frontier >= at);
    world
        .until("all replicas have the objects", || world.mirror(&maps).shards().links().values().all(has_all))
        .await;
    let path = Selection::all(&maps).path(&format!("resourceVersionMatch=Exact&resourceVersion={at}"));
    let plain = world.get_when_mirrored(&path).await.body;
    let page_path = format!("{path}&limit=150");
    let plain_page = world.get_when_mirrored(&page_path).await.body;
    let open = async |path: &str| {
        world.mirrors.segment_cache().clear();
        world.client.with_header("accept-encoding", "gzip").with_small_window().open(path).await
    };
    let decoded = |body: &[u8]| {
        let mut decoded = Vec::new();
        GzDecoder::new(body).read_to_end(&mut decoded).unwrap();
        decoded
    };

    // These miss the same segments at the same time.
    let together = (0..3).map(|_| async { open(&path).await.buffer().await.assert_mirrored() });
    for list in futures_util::future::join_all(together).await {
        assert!(decoded(&list.body) == plain);
    }

    let list = open(&path).await;
    for shard in 0..world.fleet().peers.shards() {
        world.fleet().kill(world.fleet().of_shard(shard)[0]).await;
    }
    assert!(decoded(&list.buffer().await.assert_mirrored().body) == plain);

    let page = open(&page_path).await;
    let list = open(&path).await;
    world.fleet().kill(world.fleet().of_shard(0)[1]).await;
    assert!(list.try_buffer().await.is_none(), "a list without a shard is aborted");
    assert!(
        decoded(&page.buffer().await.assert_mirrored().body) == plain_page,
        "a page within its allowance is read first"
    );
}
