//! Shard selectors partition a collection in every format that weir serves. Other formats are rejected,
//! because this upstream ignores the selector and would return everything.

use std::collections::BTreeSet;

use weir_core::fnv1a64;
use weir_core::message::EventKind;
use weir_tests::checker::ObservedList;

use crate::client::header;
use crate::oracle::{HashRange, Selection};
use crate::stream::Event;
use crate::world::World;

const HALF: &str =
    "shardSelector=shardRange(object.metadata.uid,%270x0000000000000000%27,%270x8000000000000000%27)";

/// Splits the hash space into `count` ranges.
fn parts(count: u8) -> Vec<HashRange> {
    let bound = |part: u8| u8::try_from(u16::from(part) * 16 / u16::from(count)).unwrap();
    (0..count).map(|part| HashRange { from: bound(part), to: bound(part + 1) }).collect()
}

#[tokio::test(start_paused = true)]
async fn sh01_ranges_partition_lists_and_watch_lists() {
    let world = World::start(71).await;
    world.churn(100);
    for name in ["pods", "nodes", "gauges.metering.weir.test"] {
        let collection = world.collection(name);
        world.wait_for_sync(&collection).await;
        let oracle = collection.oracle(&world.sim);
        let whole = oracle.current().snapshot(oracle.current().last()).len();
        let mark = world.mark();
        for count in [1, 2, 3, 4, 7, 16] {
            let (mut listed, mut streamed) = (Vec::new(), Vec::new());
            for range in parts(count) {
                let selection = Selection::all(&collection).uids(range);
                let list = world.client.get(&selection.path("resourceVersion=0")).await.assert_mirrored();
                let (meta, items) = collection.items(&list);
                let selector = list.json()["metadata"]["shardInfo"]["selector"].as_str().unwrap().to_owned();
                assert_eq!(selector, header(&list.headers, "weir-shard-selector"));
                assert!(selector.contains(&format!("'0x{:016x}'", u128::from(range.to) << 60)), "{selector}");
                let listing = ObservedList { at: meta.at(), items, ..ObservedList::default() };
                oracle.check_list(&selection, &listing);
                listed.extend(listing.items.iter().map(|item| item.uid.clone()));
                let path = selection.path(
                    "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=0\
                     &allowWatchBookmarks=true",
                );
                let mut stream = world.client.watch(&path).await.assert_mirrored();
                assert_eq!(header(&stream.headers, "weir-shard-selector"), selector);
                for line in stream.initial_lines().await {
                    if let Event::Change(seen) = Event::parse(&line) {
                        streamed.push(seen.version.uid);
                    }
                }
            }
            assert_eq!(listed.iter().collect::<BTreeSet<_>>().len(), listed.len(), "no overlap");
            assert_eq!(listed.len(), whole, "no hole");
            assert_eq!(listed, streamed);
        }
        world.assert_no_passthrough(mark);
    }
}

#[tokio::test(start_paused = true)]
async fn sh07_cluster_scoped_objects_hash_as_the_empty_namespace() {
    let world = World::start(72).await;
    let nodes = world.collection("nodes");
    let mut counts = Vec::new();
    for range in parts(16) {
        let selection = Selection::all(&nodes).namespaces(range);
        let list = world.client.get(&selection.path("resourceVersion=0")).await.assert_mirrored();
        counts.push(nodes.items(&list).1.len());
    }
    let mut expected = vec![0; 16];
    // The FNV-1a hash of the empty string starts with 0xc.
    expected[0xc] = 5;
    assert_eq!(counts, expected);
}

#[tokio::test(start_paused = true)]
async fn one_object_of_a_shard_is_listed_at_a_revision_that_only_upstream_has_reached() {
    let world = World::start(79).await;
    world.create("team-0", "one");
    let everything = HALF.replace("0x8", "0x10");
    let path = format!("/api/v1/namespaces/team-0/configmaps?fieldSelector=metadata.name=one&{everything}");
    world.get_when_mirrored(&path).await;
    for option in ["limit=1", "resourceVersionMatch=Exact"] {
        let at = world.touch_node();
        let list = world.client.get(&format!("{path}&{option}&resourceVersion={at}")).await;
        assert_eq!(list.assert_mirrored().json()["items"][0]["metadata"]["name"], "one", "{option}");
    }
}

#[tokio::test(start_paused = true)]
async fn sh03_invalid_selectors_get_400() {
    let world = World::start(73).await;
    let range = |field: &str, from: &str, to: &str| format!("shardRange({field},{from},{to})");
    let (uid, low, high) = ("object.metadata.uid", "'0x0000000000000000'", "'0x8000000000000000'");
    let broken = [
        range(uid, high, low),
        range(uid, low, low),
        range(uid, low, "'0xABCDEF0000000000'"),
        range(uid, low, "'0x20000000000000000'"),
        range(uid, low, "'8000000000000000'"),
        range(uid, low, "0x8000000000000000"),
        range("object.metadata.name", low, high),
        format!("shardRange({uid},{low})"),
        format!("!{}", range(uid, low, high)),
        format!("{}%26%26{}", range(uid, low, high), range(uid, low, high)),
        format!("{}||{}", range(uid, low, high), range("object.metadata.namespace", low, high)),
        "other(object.metadata.uid)".to_owned(),
        "true".to_owned(),
        "%2Fzz".to_owned(),
    ];
    for selector in broken {
        let selector = selector.replace('\'', "%27").replace('|', "%7C");
        for query in ["resourceVersion=0", "watch=1&resourceVersion=0", "limit=2", ""] {
            let response = world.client.get(&format!("/api/v1/pods?{query}&shardSelector={selector}")).await;
            response.assert_status(400, "BadRequest");
            assert!(response.is_mirrored(), "{selector}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn sh10_an_undecodable_selector_parameter_gets_400() {
    let world = World::start(74).await;
    for pair in ["shardSelector=%zz", "shardSelector=a%", "shardSelector=a;b", "shardSelector%zz=a"] {
        for query in ["resourceVersion=0", "watch=1&resourceVersion=0"] {
            let response = world.client.get(&format!("/api/v1/pods?{query}&{pair}")).await;
            assert_eq!(response.code, 400, "{pair}: {} {}", response.answered_by(), response.text().len());
        }
    }
    let spelled = "%73hard%53elector=shardRange(object.metadata.uid%2C'0x0'%2C'0x8')";
    world.client.get(&format!("/api/v1/pods?resourceVersion=0&{spelled}")).await.assert_mirrored();
}

#[tokio::test(start_paused = true)]
async fn sh02_unsupported_requests_with_a_selector_get_406() {
    let world = World::start(75).await;
    let mark = world.mark();
    for accept in [
        "application/json;as=Table;v=v1beta1;g=meta.k8s.io",
        "application/vnd.kubernetes.protobuf",
        "application/yaml",
        "application/json;as=PartialObjectMetadataList;v=v1beta1;g=meta.k8s.io",
        "application/cbor",
    ] {
        let client = world.client.with_header("accept", accept);
        for path in
            ["/api/v1/pods?resourceVersion=0", "/api/v1/pods?watch=1&resourceVersion=0", "/api/v1/pods?"]
        {
            let response = client.get(&format!("{path}&{HALF}")).await;
            assert_eq!(response.code, 406, "{accept}: {}", response.answered_by());
        }
    }
    world.assert_no_passthrough(mark);
}

/// Upstream ignores list options on a GET of one object.
#[tokio::test(start_paused = true)]
async fn a_get_ignores_the_selector() {
    let world = World::start(78).await;
    let path = "/api/v1/namespaces/team-0/configmaps";
    let list: serde_json::Value =
        serde_json::from_str(world.client.get(&format!("{path}?resourceVersion=0")).await.text()).unwrap();
    let path = format!("{path}/{}", list["items"][0]["metadata"]["name"].as_str().unwrap());
    for version in ["", "resourceVersion=0"] {
        let expected = world.client.get(&format!("{path}?{version}")).await;
        for selector in
            [HALF, "shardSelector=bad", "shardSelector=bad%zz", "shardSelector=", "%73hardSelector=x"]
        {
            let response = world.client.get(&format!("{path}?{selector}&{version}")).await;
            assert_eq!((response.code, response.text()), (200, expected.text()), "{selector}&{version}");
        }
    }
    assert!(
        !world.requests().iter().any(|line| line.uri.contains("hardSelector")),
        "a shard selector reached upstream"
    );
}

/// Upstream treats an empty selector as absent, and uses the first of several.
#[tokio::test(start_paused = true)]
async fn an_empty_selector_is_ignored() {
    let world = World::start(79).await;
    for accept in ["application/json", "application/yaml", "application/json;as=Table;v=v1;g=meta.k8s.io"] {
        let client = world.client.with_header("accept", accept);
        for path in ["/api/v1/pods?resourceVersion=0", "/api/v1/services?limit=1", "/api/v1/events?"] {
            let expected = client.get(path).await;
            for selector in
                ["shardSelector=", "shardSelector", "%73hardSelector=", "shardSelector=&shardSelector=x"]
            {
                let response = client.get(&format!("{path}&{selector}")).await;
                assert_eq!(response.code, expected.code, "{accept} {path} {selector}: {}", response.text());
            }
        }
    }
    assert!(
        !world.requests().iter().any(|line| line.uri.contains("hardSelector")),
        "a shard selector reached upstream"
    );
}

#[tokio::test(start_paused = true)]
async fn sh09_delete_collection_with_a_selector_is_rejected() {
    let world = World::start(76).await;
    let maps = world.collection("configmaps");
    let before = world.head();
    for (path, selector) in [
        ("/api/v1/namespaces/team-0/configmaps", HALF),
        ("/api/v1/namespaces/team-0/configmaps", "shardSelector="),
        ("/api/v1/namespaces/team-0/configmaps", "shardSelector=%zz"),
        ("/api/v1/namespaces/team-0/services", HALF),
    ] {
        let response = world.client.send("DELETE", &format!("{path}?{selector}"), bytes::Bytes::new()).await;
        let response = response.buffer().await;
        assert_eq!(response.code, 400, "{path}?{selector}: {}", response.text());
    }
    assert_eq!(world.head(), before, "nothing was written");
    assert_eq!(maps.oracle(&world.sim).count(&Selection::all(&maps)), 12);
    let observed = world.requests();
    assert!(!observed.iter().any(|line| line.verb.starts_with("delete")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sh05_events_reach_only_their_range() {
    let world = World::start(77).await;
    let pods = world.collection("pods");
    let after = world.head();
    let mut streams = Vec::new();
    for range in parts(3) {
        let selection = Selection::all(&pods).uids(range).tier("front");
        let path = selection.path(&format!("watch=1&resourceVersion={after}"));
        streams.push((selection, world.client.watch(&path).await.assert_mirrored()));
    }
    world.churn(150);
    let oracle = pods.oracle(&world.sim);
    let mut sum = 0;
    for (selection, mut stream) in streams {
        let expected = oracle.events(&selection, after);
        sum += expected.len();
        for event in expected {
            assert_eq!(stream.change().await, event);
        }
    }
    assert_eq!(sum, oracle.events(&Selection::all(&pods).tier("front"), after).len());
}

/// The second round of watches starts after the changes, and so replays them.
#[tokio::test(start_paused = true)]
async fn adoption_and_release_move_an_object_between_ranges_of_controller_uid() {
    let world = World::start(80).await;
    let owner = "6f1d2c3b-0000-4000-8000-000000000000";
    let hash = u128::from(fnv1a64(owner.as_bytes()));
    let range = |from: u128, to: u128| {
        format!("shardRange(object.metadata.controllerUID,%27{from:#x}%27,%27{to:#x}%27)")
    };
    let owned = format!("/api/v1/configmaps?shardSelector={}", range(hash, hash + 1));
    let others =
        format!("/api/v1/configmaps?shardSelector={}%7C%7C{}", range(0, hash), range(hash + 1, 1 << 64));
    let after = world.head();
    let open = async |path: &str| {
        world.client.watch(&format!("{path}&watch=1&resourceVersion={after}")).await.assert_mirrored()
    };
    let live = [open(&owned).await, open(&others).await];

    let adopt = format!(r#"{{"metadata":{{"ownerReferences":[{{"uid":"{owner}","controller":true}}]}}}}"#);
    // Twelve children, so that some are in other slots and shards than their owner.
    let mut expected = [Vec::new(), Vec::new()];
    for number in 0..12 {
        let name = format!("child-{number}");
        let created = world.create("team-0", &name);
        let adopted = world.patch("team-0", &name, &adopt);
        expected[0].push((EventKind::Added, adopted));
        expected[1].extend([(EventKind::Added, created), (EventKind::Deleted, adopted)]);
    }
    let released = world.patch("team-0", "child-0", r#"{"metadata":{"ownerReferences":null}}"#);
    expected[0].push((EventKind::Deleted, released));
    expected[1].push((EventKind::Added, released));
    world.wait_for_sync(&world.collection("configmaps")).await;

    let list =
        world.client.get(&format!("{owned}&resourceVersion={released}")).await.assert_mirrored().json();
    assert_eq!(list["items"].as_array().unwrap().len(), 11);
    // Another label selector makes another interest, which reads the shards' logs.
    let replay = |path: &str| format!("{path}&labelSelector=tier");
    let replayed = [open(&replay(&owned)).await, open(&replay(&others)).await];
    for streams in [live, replayed] {
        for (mut stream, expected) in streams.into_iter().zip(&expected) {
            for event in expected {
                let seen = stream.change().await;
                assert_eq!((seen.kind, seen.version.rv), *event);
            }
        }
    }
}
