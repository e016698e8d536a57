//! A shard prefix filters the collections that it names, forbids writes, and changes nothing else.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::Value;
use weir_core::fnv1a64;

use crate::client::BufferedResponse;
use crate::world::{BOB, World};

const MAPS: &str = "/api/v1/namespaces/team-0/configmaps";
const LOWER: &str = "/shards/configmaps,gauges.metering.weir.test,secrets/0-of-2";

fn uids(list: &BufferedResponse) -> BTreeSet<String> {
    let list = list.json();
    let items = list["items"].as_array().unwrap().iter();
    items.map(|item| item["metadata"]["uid"].as_str().unwrap().to_owned()).collect()
}

fn part_of(uid: &str, count: u128) -> u128 {
    (u128::from(fnv1a64(uid.as_bytes())) * count) >> 64
}

#[tokio::test(start_paused = true)]
async fn named_collections_are_filtered_and_nothing_else_is() {
    let world = World::proving(231, |settings| settings.audited = Some("configmaps")).await;
    let all = uids(&world.upstream(0).get("/api/v1/configmaps").await);
    let mark = world.mark();
    for index in 0..3 {
        let path = format!("/shards/configmaps/{index}-of-3/api/v1/configmaps?resourceVersion=0");
        let expected: BTreeSet<_> = all.iter().filter(|uid| part_of(uid, 3) == index).cloned().collect();
        assert!(expected.len() < all.len());
        assert_eq!(uids(&world.client.get(&path).await.assert_mirrored()), expected);
    }
    world.assert_no_passthrough(mark);
    let audit = || std::fs::read_to_string(world.audit_log()).unwrap_or_default();
    world.until("a list is audited", || audit().contains('\n')).await;
    let event: Value = serde_json::from_str(audit().lines().next().unwrap()).unwrap();
    assert_eq!(event["requestURI"], "/api/v1/configmaps?resourceVersion=0");

    // The simulated apiserver prints no Table of gauges, and weir mirrors none.
    let gauges = "/apis/metering.weir.test/v1/gauges?resourceVersion=0";
    let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
    let kubectl = world.client.with_header("accept", &format!("{table},application/json"));
    let mut expected = uids(&world.client.get(gauges).await);
    expected.retain(|uid| part_of(uid, 2) == 0);
    assert_eq!(uids(&kubectl.get(&format!("{LOWER}{gauges}")).await.assert_mirrored()), expected);
    assert_eq!(world.client.with_header("accept", table).get(&format!("{LOWER}{gauges}")).await.code, 406);

    world.create("team-0", "one");
    world.wait_for_sync(&world.collection("configmaps")).await;
    for prefix in ["/shards/configmaps/0-of-2", "/shards/configmaps/1-of-2"] {
        for path in [format!("{MAPS}?fieldSelector=metadata.name%3Done"), "/api/v1/pods".to_owned()] {
            let expected = uids(&world.upstream(0).get(&path).await);
            assert!(!expected.is_empty());
            assert_eq!(uids(&world.client.get(&format!("{prefix}{path}")).await), expected, "{path}");
        }
        assert_eq!(world.client.get(&format!("{prefix}{MAPS}/one")).await.code, 200);
        assert_eq!(world.client.get(&format!("{prefix}/api/v1")).await.code, 200);
    }
    assert!(
        !world.requests().iter().any(|line| line.uri.contains("shard")),
        "upstream saw a prefix or a selector"
    );
}

#[tokio::test(start_paused = true)]
async fn the_prefix_grants_nothing_and_forbids_writes() {
    let world = World::start(232).await;
    let (before, mark) = (world.head(), world.mark());
    for method in ["POST", "PUT", "PATCH", "DELETE"] {
        let response =
            world.client.send(method, &format!("{LOWER}{MAPS}"), Bytes::new()).await.buffer().await;
        response.assert_status(403, "Forbidden");
        assert!(response.text().contains("controllers/go"), "{}", response.text());
    }
    for path in ["/api/v1/secrets", "/api/v1/secrets?watch=1", "/api/v1/namespaces/team-0%2Fconfigmaps"] {
        world.client.get(&format!("{LOWER}{path}")).await.assert_status(406, "NotAcceptable");
    }
    let impersonated = world.client.with_header("impersonate-user", "admin");
    impersonated.get(&format!("{LOWER}{MAPS}")).await.assert_status(406, "NotAcceptable");
    world.client.get(&format!("{LOWER}{MAPS}?shardSelector=x")).await.assert_status(400, "BadRequest");
    world.client.get("/shards/pods/2-of-2/api/v1/pods").await.assert_status(400, "BadRequest");
    world.assert_no_passthrough(mark);
    assert_eq!(world.head(), before, "nothing was written");

    let bob = world.client.with_token(BOB);
    bob.get(&format!("{LOWER}{MAPS}?resourceVersion=0")).await.assert_mirrored();
    let denied = bob.get(&format!("{LOWER}/api/v1/configmaps")).await;
    let expected = world.upstream(0).with_token(BOB).get("/api/v1/configmaps").await;
    assert_eq!((denied.code, denied.text()), (403, expected.text()));
}
