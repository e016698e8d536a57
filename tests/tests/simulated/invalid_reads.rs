//! Upstream responds to an invalid read, unless the read has a shard selector or a shard prefix.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;
use weir_proxy::Pass;

use crate::client::header;
use crate::world::World;

const MAPS: &str = "/api/v1/configmaps";
const PASSED: &str = "passed; options";
const HALF: &str =
    "shardSelector=shardRange(object.metadata.uid,%270x0000000000000000%27,%270x8000000000000000%27)";

/// Invalid queries, with words of weir's own message.
const INVALID: [(&str, &str); 11] = [
    ("limit=x", "invalid limit"),
    ("timeout=x", "invalid timeout"),
    ("resourceVersion=x", "invalid resourceVersion"),
    ("continue=x", "invalid continue token"),
    ("labelSelector=-a", "invalid labelSelector"),
    ("fieldSelector=a", "invalid fieldSelector"),
    ("fieldSelector=a%3Db", "not a selectable field"),
    ("resourceVersionMatch=Exact", "resourceVersionMatch needs a resourceVersion"),
    ("watch=1&resourceVersion=x", "invalid resourceVersion"),
    ("watch=1&fieldSelector=a%3Db", "not a selectable field"),
    ("watch=1&sendInitialEvents=true", "sendInitialEvents needs resourceVersionMatch"),
];

#[tokio::test(start_paused = true)]
async fn an_invalid_read_gets_the_error_of_upstream() {
    let world = World::start(1111).await;
    let get = "/api/v1/namespaces/team-0/configmaps/settings-0";
    let gets = ["resourceVersion=x", "resourceVersion=0&timeout=x"].map(|query| format!("{get}?{query}"));
    for path in INVALID.map(|(query, _)| format!("{MAPS}?{query}")).iter().chain(&gets) {
        let (ours, theirs) = (world.client.get(path).await, world.upstream(0).get(path).await);
        assert!(theirs.code >= 400, "{path}");
        assert_eq!(
            (ours.code, ours.text(), ours.answered_by()),
            (theirs.code, theirs.text(), PASSED),
            "{path}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalid_query_needs_no_review() {
    let world = World::with(1112, |settings| settings.add_readers(1)).await;
    let mark = world.mark();
    world
        .client
        .with_token("reader-0")
        .get(&format!("{MAPS}?limit=x"))
        .await
        .assert_status(400, "BadRequest");
    assert_eq!(world.reviews_since(mark), 0);
}

#[tokio::test(start_paused = true)]
async fn a_read_with_a_shard_selector_or_prefix_gets_a_400_that_names_the_cause() {
    let world = World::start(1113).await;
    for (query, cause) in INVALID {
        for path in [
            format!("{MAPS}?{query}&{HALF}"),
            format!("/shards/configmaps/0-of-2{MAPS}?{query}"),
            format!("/shards/pods/0-of-2{MAPS}?{query}"),
        ] {
            let response = world.client.get(&path).await;
            response.assert_status(400, "BadRequest");
            assert!(response.is_mirrored(), "{path}");
            assert!(response.text().contains(cause), "{path}: {}", response.text());
        }
    }
    assert_eq!(world.passed_for(Pass::Invalid), 0);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_read_does_not_wait_behind_passed_lists() {
    let world = World::with(1114, |settings| {
        settings.mirrors = Vec::new();
        settings.before = |sim| (0..2).for_each(|instance| sim.instance(instance).throttle(Some(4_000)));
    })
    .await;
    let list = "/api/v1/pods?resourceVersion=0";
    let _lone = world.client.open(list).await;
    let mut in_flight = Vec::new();
    for _ in 0..7 {
        let response = world.client.open(list).await;
        assert_eq!(header(&response.headers, "weir-answered-by"), "passed; mirror is loading");
        in_flight.push(response);
    }
    world.client.get(&format!("{list}&timeout=100ms")).await.assert_status(429, "TooManyRequests");
    let invalid = world.client.open(&format!("{list}&timeout=100ms&limit=x")).await;
    assert_eq!((invalid.code, header(&invalid.headers, "weir-answered-by")), (400, PASSED));
}

#[tokio::test(start_paused = true)]
async fn invalid_reads_have_a_bounded_number_of_places() {
    let world = World::start(1115).await;
    let path = format!("{MAPS}?limit=x");
    world.client.get(&path).await.assert_status(400, "BadRequest");
    (0..2).for_each(|instance| world.sim.instance(instance).freeze());
    let one_more = async {
        world.client.get(&format!("{path}&timeout=100ms")).await.assert_status(429, "TooManyRequests");
        (0..2).for_each(|instance| world.sim.instance(instance).thaw());
    };
    let (admitted, ()) = tokio::join!(join_all((0..7).map(|_| world.client.get(&path))), one_more);
    assert!(admitted.iter().all(|response| response.code == 400));
}

#[tokio::test(start_paused = true)]
async fn made_up_tokens_take_no_place_from_the_invalid_read_of_an_accepted_client() {
    let world = World::start(1116).await;
    let path = format!("{MAPS}?limit=x");
    world.client.get(&format!("{MAPS}?resourceVersion=0")).await.assert_mirrored();
    (0..2).for_each(|instance| world.sim.instance(instance).freeze());
    let strangers: Vec<_> = (0..10).map(|n| world.client.with_token(&format!("made-up-{n}"))).collect();
    let accepted = async {
        sleep(Duration::from_millis(100)).await;
        world.client.get(&format!("{path}&timeout=100ms")).await.assert_status(400, "BadRequest");
    };
    let thaw = async {
        sleep(Duration::from_millis(500)).await;
        (0..2).for_each(|instance| world.sim.instance(instance).thaw());
    };
    tokio::join!(join_all(strangers.iter().map(|client| client.get(&path))), accepted, thaw);
}
