//! Which Tables a mirror serves. Their content is compared with a real apiserver's in `tests/real`.

use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, interval};
use weir_core::{GroupVersionResource, MirrorId};
use weir_daemon::Retried;
use weir_proxy::Pass;
use weir_sim::{Effect, Fault, InstanceId, Node, Op, Preconditions, Release, RequestFilter, Rule, StoreKey};

use crate::client::{Client, TIMEOUT};
use crate::upgrades;
use crate::world::World;

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
/// The index of the Age cell, which can change between two responses.
const AGE: usize = 4;

fn as_table(client: &Client) -> Client {
    client.with_header("accept", TABLE)
}

fn without_ages(mut table: Value) -> Value {
    for row in table["rows"].as_array_mut().unwrap() {
        row["cells"][AGE] = Value::Null;
    }
    table
}

fn add_column(world: &World) {
    let pods = world.sim.resource("pods").unwrap();
    for instance in [0, 1].map(InstanceId) {
        let rule = Rule { fits: RequestFilter::both("list", pods), times: u32::MAX, effect: Effect::SayMore };
        world.sim.with(|cluster| cluster.inject(Fault::Rule(instance, rule)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_table_of_a_configured_resource_and_its_watch_come_from_a_mirror() {
    let world = World::start(126).await;
    let client = as_table(&world.client);
    let table = client.get("/api/v1/pods?resourceVersion=0").await.assert_mirrored().json();
    assert_ne!(table["rows"][0]["cells"][AGE].as_str().unwrap(), "<unknown>");

    let at = table["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    let exact = format!("/api/v1/pods?resourceVersion={at}&resourceVersionMatch=Exact");
    assert_eq!(without_ages(table), without_ages(as_table(&world.upstream(0)).get(&exact).await.json()));

    let mut watch =
        client.watch(&format!("/api/v1/pods?watch=1&resourceVersion={at}")).await.assert_mirrored();
    world.churn(200);
    for has_columns in [true, false] {
        let event: Value = serde_json::from_slice(&watch.line().await.unwrap()).unwrap();
        assert_eq!(event["object"]["columnDefinitions"].is_array(), has_columns, "{event}");
        assert_eq!(event["object"]["rows"].as_array().unwrap().len(), 1, "{event}");
    }
}

#[tokio::test(start_paused = true)]
async fn on_demand_the_second_table_starts_a_mirror_and_waits_for_it() {
    let world = World::with(127, |settings| settings.mirrors.clear()).await;
    let client = as_table(&world.client);
    assert_eq!(client.get("/api/v1/pods?resourceVersion=0").await.answered_by(), "passed; lone request");
    client.get("/api/v1/pods?resourceVersion=0").await.assert_mirrored();
}

#[tokio::test(start_paused = true)]
async fn tables_with_an_unknown_column_are_passed_through() {
    let world = World::start(128).await;
    add_column(&world);
    let client = as_table(&world.client);
    let list = client.get("/api/v1/pods?resourceVersion=0").await;
    assert_eq!(list.answered_by(), "passed; encoding");
    assert_eq!(list.json()["columnDefinitions"][9]["name"], "Last Seen");
    assert_eq!(
        client.watch("/api/v1/pods?watch=1&resourceVersion=0").await.answered_by(),
        "passed; encoding"
    );
    assert_eq!(world.passed_for(Pass::Table), 2);
    let sharded = "/api/v1/pods?shardSelector=shardRange(object.metadata.uid,%270x0%27,%270x8%27)";
    assert_eq!(client.get(sharded).await.code, 406);
}

/// The rows of both releases are equal, so their comparison would not reveal the column.
#[tokio::test(start_paused = true)]
async fn a_column_of_a_newer_release_stops_a_running_mirror_from_serving() {
    let world = upgrades::start(129).await;
    let client = as_table(&world.client);
    let mark = world.mark();
    client.get("/api/v1/pods?resourceVersion=0").await.assert_mirrored();
    world.feed_instance_since(&world.collection("pods"), mark).await;
    add_column(&world);
    for instance in [0, 1] {
        world.sim.instance(instance).become_release(Release::V1_37);
    }
    let deadline = Instant::now() + TIMEOUT;
    let mut tick = interval(Duration::from_millis(20));
    while client.get("/api/v1/pods?resourceVersion=0").await.answered_by() != "passed; encoding" {
        assert!(Instant::now() < deadline, "the mirror keeps the old columns");
        // A relist waits for a newer revision.
        world.touch_node();
        tick.tick().await;
    }
    let watch = client.watch("/api/v1/pods?watch=1&resourceVersion=0").await;
    assert_eq!(watch.answered_by(), "passed; encoding");
}

#[tokio::test(start_paused = true)]
async fn a_restart_count_that_weir_cannot_reproduce_shows_as_a_retry_until_its_pod_is_gone() {
    let world = World::start(130).await;
    let resource = world.sim.resource("pods").unwrap();
    let pod = br#"{"metadata":{"name":"odd"},"status":{"containerStatuses":[{"restartCount":9999999999999999999}]}}"#;
    let body = Node::parse(pod).unwrap();
    world.sim.apply(Op::Create { resource, namespace: Some("team-0".to_owned()), body }).unwrap();
    let client = as_table(&world.client);
    let path = "/api/v1/namespaces/team-0/pods?resourceVersion=0";
    assert_eq!(client.get(path).await.answered_by(), "passed; mirror is loading");
    let table = MirrorId::table(&GroupVersionResource::new("", "v1", "pods")).to_string();
    let is_shown = || Retried::Feed.streaks().get(&table).is_some_and(|streak| streak.failures > 1);
    world.until("the retries show", is_shown).await;

    let key = StoreKey::new(Some("team-0"), "odd");
    world.sim.apply(Op::Delete { resource, key, only_if: Preconditions::default() }).unwrap();
    world.get_when_mirrored_as(&client, path).await;
}
