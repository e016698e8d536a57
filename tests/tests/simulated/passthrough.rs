//! Passthrough, end to end: how streams end, writes, and a frozen instance.

use bytes::Bytes;

use crate::oracle::Selection;
use crate::stream::Event;
use crate::world::World;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cl02_the_end_of_a_passed_through_watch_propagates() {
    let world = World::start(131).await;
    let path = "/api/v1/services?watch=1&resourceVersion=0";
    for is_clean in [true, false] {
        let stream = world.client.watch(path).await;
        assert_eq!(stream.answered_by(), "passed; not mirrored");
        for instance in [0, 1].map(|instance| world.sim.instance(instance)) {
            if is_clean { instance.end_streams() } else { instance.cut_streams() }
        }
        assert_eq!(stream.read_to_end().await, [Event::End], "a client resumes after either");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pf04_writes_reach_upstream_and_come_back_in_watches() {
    let world = World::start(132).await;
    let maps = world.collection("configmaps");
    let selection = Selection::all(&maps).named("written");
    let path = selection.path(&format!("watch=1&resourceVersion={}", world.head()));
    let mut stream = world.client.watch(&path).await.assert_mirrored();
    let all = maps.path(Some("team-0"));
    let one = format!("{all}/written");
    let body = r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"written"},"data":{"a":"1"}}"#;
    let merge = world.client.with_header("content-type", "application/merge-patch+json");
    for (client, method, path, body, code) in [
        (&world.client, "POST", &all, body, 201),
        (&world.client, "POST", &all, body, 409),
        (&merge, "PATCH", &one, r#"{"data":{"a":"2"}}"#, 200),
        (&world.client, "PUT", &one, &body.replace('1', "3").replace("v3", "v1"), 200),
        (&world.client, "DELETE", &one, "", 200),
        (&world.client, "DELETE", &one, "", 404),
    ] {
        let response = client.send(method, path, Bytes::from(body.to_owned())).await.buffer().await;
        assert_eq!(response.code, code, "{method}: {}", response.text());
        assert_eq!(response.answered_by(), "passed; not a read of objects");
        if code < 300 {
            stream.change().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn ct04_reads_are_served_correctly_while_an_instance_is_frozen() {
    let world = World::proving(133, |_| {}).await;
    let maps = world.collection("configmaps");
    let all = Selection::all(&maps);
    let feed = world.feed_instance(&maps).await;
    let (list, watch) = (all.path("resourceVersion=0"), all.path("watch=1&resourceVersion=0"));
    // With their decisions cached, the reads need no review from the frozen instance, and so are not passed through.
    drop(tokio::join!(world.client.get(&list), world.client.watch(&watch)));
    world.sim.instance(feed).freeze();
    let written = world.create("team-0", "unheard");
    let thawed = async {
        let (list, watch) = tokio::join!(world.client.get(&list), world.client.watch(&watch));
        assert_eq!(maps.items(&list.assert_mirrored()).1.len(), 12);
        let mut watch = watch.assert_mirrored();
        for _ in 0..12 {
            watch.change().await;
        }
        world.sim.instance(feed).thaw();
    };
    let fresh = all.path("");
    let (list, ()) = tokio::join!(world.client.get(&fresh), thawed);
    assert_eq!(list.code, 200, "{}", list.text());
    assert!(maps.items(&list).0.at() >= written);
    world.wait_for_sync(&maps).await;
}
