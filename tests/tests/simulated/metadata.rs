//! `PartialObjectMetadata` requests, as sent by the garbage collector, are served by a separate mirror.

use crate::client::{BufferedResponse, Client};
use crate::oracle::Collection;
use crate::stream::Event;
use crate::world::World;

const LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
const ONE: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";
const HALVES: [&str; 2] =
    ["%270x0%27,%270x8000000000000000%27", "%270x8000000000000000%27,%270x10000000000000000%27"];

/// Clients of weir and of upstream with this `Accept`.
fn both(world: &World, accept: &str) -> (Client, Client) {
    (world.client.with_header("accept", accept), world.upstream(0).with_header("accept", accept))
}

/// Compares the mirror's list with upstream's at the same revision, and returns it.
async fn compare_lists(world: &World, path: &str, query: &str) -> BufferedResponse {
    let (weir, upstream) = both(world, LIST);
    let ours = world.get_when_mirrored_as(&weir, &format!("{path}?resourceVersion=0&{query}")).await;
    let rv = ours.json()["metadata"]["resourceVersion"].as_str().expect("a list has a revision").to_owned();
    let exact = format!("{path}?resourceVersion={rv}&resourceVersionMatch=Exact&{query}");
    let theirs = upstream.get(&exact).await;
    assert_eq!(ours.text(), theirs.text(), "{path} {query}");
    assert_eq!(weir.get(&exact).await.assert_mirrored().text(), theirs.text(), "{exact}");
    ours
}

#[tokio::test(start_paused = true)]
async fn metadata_lists_equal_upstream_byte_for_byte() {
    let world = World::start(131).await;
    world.churn(60);
    for name in ["configmaps", "nodes", "gauges.metering.weir.test"] {
        let path = world.collection(name).path(None);
        let whole = compare_lists(&world, &path, "").await;
        assert!(!whole.json()["items"].as_array().unwrap().is_empty(), "{name}");
        let none = compare_lists(&world, &path, "labelSelector=nobody%3Dhas").await;
        assert!(none.json()["items"].is_null(), "{}", none.text());
        compare_lists(&world, &path, "pretty=true").await;
        compare_lists(&world, &path, "fieldSelector=metadata.name!%3Dx").await;
    }
}

#[tokio::test(start_paused = true)]
async fn metadata_pages_and_shards_add_up_to_the_full_list() {
    let world = World::start(132).await;
    world.churn(60);
    let path = world.collection("configmaps").path(None);
    let whole = compare_lists(&world, &path, "").await.json();
    let (all, rv) =
        (whole["items"].as_array().unwrap(), whole["metadata"]["resourceVersion"].as_str().unwrap());
    let (weir, upstream) = both(&world, LIST);
    let (mut page, mut paged) = (format!("{path}?limit=7&resourceVersion={rv}"), Vec::new());
    loop {
        let (ours, theirs) = (weir.get(&page).await.assert_mirrored(), upstream.get(&page).await);
        assert_eq!(ours.text(), theirs.text(), "{page}");
        let list = ours.json();
        paged.extend(list["items"].as_array().unwrap().clone());
        let Some(token) = list["metadata"]["continue"].as_str() else { break };
        page = format!("{path}?limit=7&continue={token}");
    }
    assert_eq!(&paged, all);
    let mut in_halves = Vec::new();
    for half in HALVES {
        let part =
            format!("{path}?resourceVersion={rv}&shardSelector=shardRange(object.metadata.uid,{half})");
        in_halves.extend(
            weir.get(&part).await.assert_mirrored().json()["items"].as_array().into_iter().flatten().cloned(),
        );
    }
    let name = |item: &serde_json::Value| {
        (item["metadata"]["namespace"].to_string(), item["metadata"]["name"].to_string())
    };
    in_halves.sort_by_key(name);
    let mut all = all.clone();
    all.sort_by_key(name);
    assert_eq!(in_halves, all);
}

#[tokio::test(start_paused = true)]
async fn metadata_gets_and_watches_match_upstream() {
    let world = World::start(133).await;
    world.create("team-0", "first");
    for name in ["configmaps", "gauges.metering.weir.test"] {
        compare_watches(&world, &world.collection(name)).await;
    }
    let (weir, upstream) = both(&world, ONE);
    let path = "/api/v1/namespaces/team-0/configmaps/first";
    let ours = weir.get(&format!("{path}?resourceVersion=0")).await.assert_mirrored();
    assert_eq!(ours.text(), upstream.get(path).await.text());
}

/// Compares a WatchList and a resumed watch with upstream's.
async fn compare_watches(world: &World, collection: &Collection) {
    let path = collection.path(None);
    compare_lists(world, &path, "").await;
    let head = world.head();
    world.churn(40);
    let (weir, upstream) = both(world, ONE);
    let last = world.head();
    let initial = format!(
        "{path}?watch=1&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion={last}"
    );
    let (mut ours, mut theirs) =
        (weir.watch(&initial).await.assert_mirrored(), upstream.watch(&initial).await);
    let (mut actual, mut upstream_lines) = (ours.initial_lines().await, theirs.initial_lines().await);
    // Upstream may be ahead, so the final bookmarks are compared only up to their revision.
    let (end, expected) = (actual.pop().expect("an end mark"), upstream_lines.pop().expect("an end mark"));
    assert_eq!(actual, upstream_lines, "{initial}");
    let cut = |line: &[u8]| {
        String::from_utf8_lossy(line).split("resourceVersion").next().unwrap_or_default().to_owned()
    };
    assert_eq!(cut(&end), cut(&expected));
    let later = format!("{path}?watch=1&resourceVersion={head}");
    let (mut ours, mut theirs) = (weir.watch(&later).await.assert_mirrored(), upstream.watch(&later).await);
    while let Ok(line) = theirs.line().await {
        assert_eq!(ours.line().await, Ok(line.clone()), "{later}");
        let Event::Change(seen) = Event::parse(&line) else { panic!("{line:?}") };
        if collection.oracle(&world.sim).current().last() <= seen.version.rv {
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_field_selector_outside_metadata_passes_through() {
    let world = World::start(134).await;
    let (weir, _) = both(&world, LIST);
    let pods = world.collection("pods").path(None);
    world.get_when_mirrored_as(&weir, &format!("{pods}?resourceVersion=0")).await;
    let response = weir.get(&format!("{pods}?resourceVersion=0&fieldSelector=spec.nodeName%3Dnode-0")).await;
    assert_eq!((response.code, response.answered_by()), (200, "passed; encoding"));
    let refused = weir.get(&format!("{pods}?resourceVersion=0&fieldSelector=spec.nothing%3D1")).await;
    refused.assert_status(400, "BadRequest");
}

#[tokio::test(start_paused = true)]
async fn reads_that_no_mirror_could_serve_start_none() {
    let world = World::with(135, |settings| settings.mirrors = Vec::new()).await;
    let path = "/api/v1/pods?resourceVersion=0&fieldSelector=spec.nodeName%3Dnode-0";
    for _ in 0..3 {
        assert_eq!(both(&world, LIST).0.get(path).await.answered_by(), "passed; encoding");
        assert_eq!(
            both(&world, ONE).0.watch(&format!("{path}&watch=1")).await.answered_by(),
            "passed; encoding"
        );
        world.client.get("/api/v1/pods?watch=1&labelSelector=%21%21").await.assert_status(400, "BadRequest");
    }
    assert!(world.mirrors.status().is_empty());
}
