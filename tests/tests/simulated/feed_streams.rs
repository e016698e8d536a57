//! Upstream watch streams that arrive in arbitrary chunks, or that open and then send an ERROR event.

use std::time::Duration;

use tokio::time::Instant;

use crate::oracle::{Collection, Selection};
use crate::stream::{Event, WatchStream};
use crate::world::World;

/// Opens a watch of ConfigMaps at the latest revision.
async fn watch_config_maps(world: &World) -> (Collection, WatchStream) {
    let maps = world.collection("configmaps");
    let path = Selection::all(&maps).path(&format!("watch=1&resourceVersion={}", world.head()));
    let stream = world.client.watch(&path).await.assert_mirrored();
    (maps, stream)
}

/// The events contain multi-byte characters and escapes, and one has upstream's maximum size.
#[tokio::test(start_paused = true)]
async fn en_05_events_are_reassembled_from_any_chunk_size() {
    for (bytes, length) in [(1, 9), (7, 1_460), (1_460, 100_000), (65_537, 3 << 20)] {
        // A new world each time: an instance keeps its piece size until a watch takes it.
        let world = World::start(151).await;
        let (maps, mut stream) = watch_config_maps(&world).await;
        world.create("team-0", "torn");
        stream.change().await;
        for instance in [0, 1].map(|number| world.sim.instance(number)) {
            instance.in_pieces(maps.id, bytes);
            instance.cut_streams();
        }
        for length in [0, length, 1] {
            let text = format!("é\u{2028}\u{1f980} \\ \" \n{}", "x".repeat(length));
            let patch = serde_json::json!({"data": {"n": text}}).to_string();
            let written = world.patch("team-0", "torn", &patch);
            let seen = stream.change().await.version;
            let object: serde_json::Value =
                serde_json::from_str(&String::from_utf8_lossy(&seen.body)).unwrap();
            assert_eq!(seen.rv, written, "in pieces of {bytes}");
            assert!(object["data"]["n"] == *text, "in pieces of {bytes}, {length} long");
        }
    }
}

/// These streams have status 200 and contain only the ERROR event.
#[tokio::test(start_paused = true)]
async fn wr_14_a_feed_retries_after_an_error_event_and_honors_retry_after() {
    let world = World::start(152).await;
    let (maps, mut stream) = watch_config_maps(&world).await;
    for (code, retry_after) in [(500, 0), (504, 0), (429, 2)] {
        let started_at = Instant::now();
        for instance in [0, 1].map(|number| world.sim.instance(number)) {
            instance.fail_watches(maps.id, 1, code, retry_after);
            instance.cut_streams();
        }
        let written = world.create("team-0", &format!("after-{code}"));
        assert_eq!(stream.change().await.version.rv, written, "after {code}");
        assert!(
            started_at.elapsed() >= Duration::from_secs(retry_after.into()),
            "after {code} Retry-After was ignored"
        );
    }
    // No instance has the history any more, so the feed relists and open watches end.
    let instances = [0, 1].map(|number| world.sim.instance(number));
    instances.iter().for_each(weir_sim::InstanceHandle::hold);
    let written = world.create("team-0", "after-410");
    for instance in instances {
        instance.fail_watches(maps.id, 1, 410, 0);
        instance.cut_streams();
        instance.catch_up();
    }
    assert_eq!(stream.read_to_end().await, [Event::End]);
    world.wait_for_sync(&maps).await;
    let list = world.client.get(&Selection::all(&maps).path("resourceVersion=0")).await.assert_mirrored();
    assert!(maps.items(&list).1.iter().any(|version| version.rv == written));
}
