//! Compressed lists are made of cached segments, which must never outlive their objects.

use std::io::Read;

use flate2::bufread::GzDecoder;
use weir_sim::Fault;

use crate::client::header;
use crate::oracle::Selection;
use crate::world::World;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decoded_lists_equal_plain_ones_across_writes_evictions_and_restores() {
    let world = World::with(145, |settings| settings.shape.config_maps = 1_000).await;
    let maps = world.collection("configmaps");
    let all = Selection::all(&maps);
    let compressing = world.client.with_header("accept-encoding", "gzip");
    let mut compressed = 0;
    world.sim.back_up();
    for round in 0..9 {
        world.churn(30);
        world.wait_for_sync(&maps).await;
        match round % 3 {
            1 => assert!(world.mirrors.segment_cache().clear() > 0, "no segment was cached"),
            2 => {
                let history = world.mirror(&maps).shards().history();
                // The new history uses the same revisions for other changes.
                world.apply_then_churn(|cluster| cluster.inject(Fault::Restore), 100);
                let is_restored = || world.mirror(&maps).shards().history() > history;
                world.until("the mirror has a new history", is_restored).await;
                world.wait_for_sync(&maps).await;
            }
            _ => {}
        }
        let at = maps.items(&world.get_when_mirrored(&all.path("resourceVersion=0")).await).0.at();
        for selection in [all.clone(), all.clone().not_tier("front")] {
            for limit in [0, 700] {
                let path =
                    selection.path(&format!("limit={limit}&resourceVersionMatch=Exact&resourceVersion={at}"));
                let plain = world.get_when_mirrored(&path).await;
                let response = world.get_when_mirrored_as(&compressing, &path).await;
                if header(&response.headers, "content-encoding") == "gzip" {
                    let mut decoded = Vec::new();
                    GzDecoder::new(&*response.body).read_to_end(&mut decoded).unwrap();
                    assert!(decoded == plain.body, "round {round}: {path}");
                    compressed += 1;
                }
            }
        }
    }
    assert!(compressed >= 18, "only {compressed} lists were large enough");
}

#[tokio::test(start_paused = true)]
async fn a_watch_with_a_shard_selector_is_compressed_and_one_behind_a_prefix_is_not() {
    const HALF: &str =
        "shardSelector=shardRange(object.metadata.uid,%270x0000000000000000%27,%270x8000000000000000%27)";
    let world = World::start(146).await;
    let compressing = world.client.with_header("accept-encoding", "gzip");
    for has_initial_events in [true, false] {
        world.wait_for_sync(&world.collection("pods")).await;
        let from = if has_initial_events { "0".to_owned() } else { world.head().to_string() };
        let path = format!("/api/v1/pods?watch=1&timeoutSeconds=5&resourceVersion={from}");
        let sharded = format!("{path}&{HALF}");
        let compressed = compressing.open(&sharded).await;
        world.churn(100);
        let compressed = compressed.buffer().await.assert_mirrored();
        assert_eq!(header(&compressed.headers, "content-encoding"), "gzip");
        let mut decoded = Vec::new();
        GzDecoder::new(&*compressed.body).read_to_end(&mut decoded).unwrap();
        assert!(compressed.body.len() < decoded.len() / 2, "{} of {}", compressed.body.len(), decoded.len());
        if !has_initial_events {
            assert!(decoded == world.client.get(&sharded).await.assert_mirrored().body, "the events differ");
        }
        for path in [path.clone(), format!("/shards/pods/0-of-2{path}")] {
            assert_eq!(
                header(&compressing.get(&path).await.assert_mirrored().headers, "content-encoding"),
                ""
            );
        }
    }
}
