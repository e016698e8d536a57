//! Encodings that weir does not produce pass through. Also covers key order, warnings and HEAD.

use futures_util::future::join_all;
use weir_core::GroupVersionResource;
use weir_core::mirror::Representation;
use weir_sim::{Node, Op, ResourceInfo, Scope};

use crate::client::{BufferedResponse, Protocol};
use crate::oracle::Selection;
use crate::stream::Event;
use crate::world::World;

/// Sends a request with this `Accept` to weir and to upstream.
async fn both(world: &World, accept: &str, path: &str) -> (BufferedResponse, BufferedResponse) {
    let (ours, theirs) = (world.client.with_header("accept", accept), world.upstream(0));
    let theirs = theirs.with_header("accept", accept);
    tokio::join!(ours.get(path), theirs.get(path))
}

/// The body without the floor that a 410 names, which differs between servers.
fn without_floor(response: &BufferedResponse) -> String {
    let body = response.body.escape_ascii().to_string();
    let Some((head, rest)) = body.split_once("too old resource version: 1 (") else { return body };
    format!("{head}{}", rest.trim_start_matches(|digit: char| digit.is_ascii_digit()))
}

#[tokio::test(start_paused = true)]
async fn ng01_other_encodings_match_upstream() {
    let world = World::proving(121, |_| {}).await;
    world.create("team-0", "last");
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    let head = world.head();
    let paths = [
        format!("/api/v1/configmaps?resourceVersion={head}&resourceVersionMatch=Exact"),
        format!("/api/v1/configmaps?resourceVersion={head}&resourceVersionMatch=Exact&limit=2"),
        "/api/v1/namespaces/team-0/configmaps/last?resourceVersion=0".to_owned(),
        "/api/v1/configmaps?labelSelector=!".to_owned(),
        "/api/v1/configmaps?watch=1&resourceVersion=1".to_owned(),
        format!("/api/v1/configmaps?watch=1&resourceVersion={head}&timeoutSeconds=1"),
        format!("/apis/metering.weir.test/v1/gauges?resourceVersion={head}&resourceVersionMatch=Exact"),
        "/apis/metering.weir.test/v1/gauges?watch=1&resourceVersion=1".to_owned(),
    ];
    for accept in [
        "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json",
        "application/json;as=Table;v=v1;g=meta.k8s.io",
        "application/json;as=Table;v=v1beta1;g=meta.k8s.io",
        "application/vnd.kubernetes.protobuf",
        "application/vnd.kubernetes.protobuf,application/json",
        "application/yaml",
        "application/cbor",
        "application/json;as=PartialObjectMetadataList;v=v1beta1;g=meta.k8s.io",
        "application/json;stream=watch",
        "application/*",
        "*/*",
        "text/html",
        "application/json;q=0.1,application/yaml",
    ] {
        // Only custom resources are compared for protobuf and for Tables of v1. The others would be mirrored.
        let is_mirrored = accept.contains("protobuf") || accept.contains("as=Table;v=v1;");
        let applies = |path: &&String| !is_mirrored || path.starts_with("/apis/metering");
        let requested: Vec<_> = paths.iter().filter(applies).collect();
        let responses = join_all(requested.iter().map(|path| both(&world, accept, path))).await;
        for (path, (ours, theirs)) in requested.iter().zip(responses) {
            assert_eq!(
                (ours.code, without_floor(&ours)),
                (theirs.code, without_floor(&theirs)),
                "{accept} {path}"
            );
            assert_eq!(
                ours.headers.get("content-type"),
                theirs.headers.get("content-type"),
                "{accept} {path}"
            );
        }
    }
}

/// The simulated apiserver has no protobuf, so its 406 to the feed shows that weir tried the mirror.
#[tokio::test(start_paused = true)]
async fn protobuf_is_tried_for_a_group_that_weir_does_not_know() {
    fn evictions() -> GroupVersionResource {
        GroupVersionResource::new("lifecycle.k8s.io", "v1alpha1", "evictions")
    }
    let world = World::with(124, |settings| {
        settings.mirrors.clear();
        settings.before = |sim| {
            sim.with(|cluster| {
                cluster.register(ResourceInfo::built_in(evictions(), "Eviction", Scope::Namespaced));
            });
        };
    })
    .await;
    let client = world.client.with_header("accept", "application/vnd.kubernetes.protobuf");
    let path = evictions().collection_path();
    for _ in 0..2 {
        let response = client.get(&format!("{path}?watch=1&resourceVersion=0")).await;
        assert_eq!((response.code, response.answered_by()), (406, "passed; encoding"));
        assert!(world.mirrors.state(&evictions().mirrored_as(Representation::PROTOBUF)).is_none());
    }
    let requests = world.requests();
    let mut by_feed = requests.iter().filter(|line| line.user_agent.contains("(feed)"));
    assert!(by_feed.any(|line| line.uri.contains("/evictions?") && line.code == 406), "{requests:#?}");
}

#[tokio::test(start_paused = true)]
async fn the_first_watch_of_a_custom_resource_is_served_from_its_json_mirror() {
    let gauges = GroupVersionResource::new("metering.weir.test", "v1", "gauges");
    let path = format!("{}?resourceVersion=0", gauges.collection_path());
    for accept in ["application/vnd.kubernetes.protobuf,application/json", "application/*"] {
        let world = World::with(125, |settings| settings.mirrors.clear()).await;
        let client = world.client.with_header("accept", accept);
        let _watch = client.watch(&format!("{path}&watch=1")).await.assert_mirrored();
        let list = client.get(&path).await.assert_mirrored();
        assert_eq!(list.headers["content-type"], "application/json", "{accept}");
        let protobuf = gauges.clone().mirrored_as(Representation::PROTOBUF);
        assert!(world.mirrors.state(&protobuf).is_none(), "{accept}: protobuf is still being tried");
    }
}

/// Upstream sends a resource's warning on all of its paths.
#[tokio::test(start_paused = true)]
async fn warnings_are_sent_on_every_path_of_a_resource() {
    let world = World::with(123, |settings| settings.mirrors.push("endpoints")).await;
    for path in [
        "/api/v1/endpoints?resourceVersion=0",
        "/api/v1/endpoints?watch=1&resourceVersion=0&timeoutSeconds=1",
        "/api/v1/watch/endpoints?resourceVersion=0&timeoutSeconds=1",
        "/api/v1/watch/namespaces/team-0/endpoints?resourceVersion=0&timeoutSeconds=1",
        "/api/v1/watch/endpoints?resourceVersion=0&labelSelector=!&shardSelector=x&timeoutSeconds=1",
    ] {
        let (ours, theirs) = both(&world, "application/json", path).await;
        assert_eq!((ours.code, ours.answered_by()), (theirs.code, "mirror"), "{path}");
        assert!(ours.headers.contains_key("warning"), "{path}");
        assert_eq!(ours.headers.get("warning"), theirs.headers.get("warning"), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn pg09_keys_are_ordered_as_upstream_orders_them() {
    let world = World::start(122).await;
    let namespaces = world.sim.resource("namespaces").unwrap();
    for namespace in ["ns", "ns-1", "ns.1", "ns1", "ns11"] {
        let body = Node::parse(format!(r#"{{"metadata":{{"name":"{namespace}"}}}}"#).as_bytes()).unwrap();
        world.sim.apply(Op::Create { resource: namespaces, namespace: None, body }).unwrap();
        for name in ["aa", "a.b", "a-b", "a"] {
            world.create(namespace, name);
        }
    }
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    let head = world.head();
    let exact = format!("resourceVersion={head}&resourceVersionMatch=Exact");
    for namespace in [None, Some("ns"), Some("ns1"), Some("ns.1")] {
        let path = format!("{}?{exact}", maps.path(namespace));
        let ours = world.client.get(&path).await.assert_mirrored();
        assert_eq!(ours.text(), world.upstream(0).get(&path).await.text());
        let mut path = format!("{path}&limit=1");
        let mut paged = Vec::new();
        loop {
            let (ours, theirs) =
                (world.client.get(&path).await.assert_mirrored(), world.upstream(0).get(&path).await);
            assert_eq!(ours.text(), theirs.text(), "{path}");
            let (meta, items) = maps.items(&ours);
            paged.extend(items);
            if meta.token.is_empty() {
                break;
            }
            path = format!("{}?limit=1&continue={}", maps.path(namespace), meta.token);
        }
        assert_eq!(paged, maps.items(&ours).1);
    }
}

#[tokio::test(start_paused = true)]
async fn se05_a_namespace_is_not_a_prefix() {
    let world = World::proving(123, |_| {}).await;
    let namespaces = world.sim.resource("namespaces").unwrap();
    for namespace in ["ns1", "ns11", "ns1-x"] {
        let body = Node::parse(format!(r#"{{"metadata":{{"name":"{namespace}"}}}}"#).as_bytes()).unwrap();
        world.sim.apply(Op::Create { resource: namespaces, namespace: None, body }).unwrap();
    }
    let maps = world.collection("configmaps");
    let selection = Selection::all(&maps).in_namespace("ns1");
    let path = selection.path(&format!("watch=1&resourceVersion={}", world.head()));
    let mut stream = world.client.watch(&path).await.assert_mirrored();
    let named = Selection::all(&maps).named("a");
    let mut by_name = world
        .client
        .watch(&named.path(&format!("watch=1&resourceVersion={}", world.head())))
        .await
        .assert_mirrored();
    let mut last = None;
    for name in ["a", "aa", "b"] {
        for namespace in ["ns11", "ns1-x", "ns1"] {
            let written = world.create(namespace, name);
            if namespace == "ns1" {
                last = Some(written);
                let Event::Change(seen) = stream.next().await else { panic!("an event") };
                assert_eq!(seen.version.rv, written);
            }
            if name == "a" {
                assert_eq!(by_name.change().await.version.rv, written);
            }
        }
    }
    world.wait_for_sync(&maps).await;
    for query in ["resourceVersion=0", "limit=2", &format!("resourceVersion={}", last.unwrap())] {
        let list = world.client.get(&selection.path(query)).await;
        assert!(maps.items(&list).1.iter().all(|item| item.key.namespace() == "ns1"), "{query}");
    }
}

/// A response to HEAD has no body in either protocol. Clients reset the stream or the connection if it does.
#[tokio::test(start_paused = true)]
async fn a_response_to_head_has_no_body() {
    let world = World::start(124).await;
    for (path, code) in [
        ("/api/v1/pods?shardSelector=x", 400),
        ("/api/v1/pods?watch=1&shardSelector=x", 400),
        ("/api/v1/pods?resourceVersion=0", 405),
        ("/apis/metering.weir.test/v1/gauges?resourceVersion=0", 200),
    ] {
        for protocol in [Protocol::Http1, Protocol::Http2] {
            let client = world.client.with_protocol(protocol);
            let response = client.send("HEAD", path, bytes::Bytes::new()).await.buffer().await;
            assert_eq!((response.code, response.text()), (code, ""), "{protocol:?} {path}");
        }
    }
}
