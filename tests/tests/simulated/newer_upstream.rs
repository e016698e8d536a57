//! An upstream newer than weir: unknown list fields and event types are never dropped silently.

use weir_sim::{Effect, Fault, InstanceId, RequestFilter, ResourceId, Rule};

use crate::oracle::Selection;
use crate::stream::Event;
use crate::world::World;

/// Applies an effect to all later requests with this verb and resource, on both instances.
fn inject_effect(world: &World, verb: &'static str, resource: ResourceId, effect: Effect) {
    for instance in [0, 1].map(InstanceId) {
        let rule = Rule { fits: RequestFilter::both(verb, resource), times: u32::MAX, effect };
        world.sim.with(|cluster| cluster.inject(Fault::Rule(instance, rule)));
    }
}

#[tokio::test(start_paused = true)]
async fn en03_lists_with_unknown_metadata_pass_through_and_watches_stay_mirrored() {
    let world = World::proving(151, |settings| settings.mirrors.clear()).await;
    for name in ["configmaps", "gauges.metering.weir.test"] {
        let collection = world.collection(name);
        let resource = world.sim.resource(name).unwrap();
        inject_effect(&world, "list", resource, Effect::SayMore);
        let all = Selection::all(&collection);
        let mut watch = world.client.watch(&all.path("watch=1&resourceVersion=0")).await.assert_mirrored();
        assert!(matches!(watch.next().await, Event::Change(_)));
        for query in ["resourceVersion=0", "", "limit=2"] {
            let response = world.client.get(&all.path(query)).await;
            assert_eq!(
                (response.code, response.answered_by()),
                (200, "passed; upstream says more"),
                "{query}"
            );
            assert_eq!(response.json()["metadata"]["summary"], "new", "{query}");
        }
        // A request with a shard selector cannot pass through.
        let half = all.path("resourceVersion=0&shardSelector=shardRange(object.metadata.uid,%270x0%27,%270x8000000000000000%27)");
        world.client.get(&half).await.assert_mirrored();
    }
}

#[tokio::test(start_paused = true)]
async fn en03_an_unknown_event_type_loses_no_change() {
    let world = World::proving(152, |settings| settings.mirrors.clear()).await;
    let maps = world.collection("configmaps");
    let resource = world.sim.resource("configmaps").unwrap();
    let all = Selection::all(&maps);
    let path = all.path("watch=1&resourceVersion=0");
    let mut watch = world.client.watch(&path).await.assert_mirrored();
    world.wait_for_sync(&maps).await;
    // Every watch gets the unknown event after its first change, so retrying the watch does not help.
    inject_effect(&world, "watch", resource, Effect::SaySynced);
    for instance in [0, 1] {
        world.sim.instance(instance).end_streams();
    }
    for name in ["seen", "seen-again"] {
        let written = world.create("team-0", name);
        loop {
            match watch.next().await {
                Event::Change(change) if change.version.rv >= written => break,
                Event::Change(_) => {}
                event if event.is_expired() => watch = world.client.watch(&path).await.assert_mirrored(),
                other => panic!("{other:?}"),
            }
        }
        let list = world.client.get(&all.path("")).await;
        assert!(list.text().contains(&format!("\"name\":\"{name}\"")), "{} {}", list.code, list.text());
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_with_an_unknown_parameter_or_media_type_is_passed() {
    let world = World::start(821).await;
    let selector = "&shardSelector=shardRange(object.metadata.uid,'0x0000000000000000','0x8000000000000000')";
    for (query, accept, answered_by) in [
        ("&laterFilter=x", "application/json", "passed; options"),
        ("&watch=1&laterFilter=x", "application/json", "passed; options"),
        ("", "application/json;drop=spec", "passed; encoding"),
        ("", "application/cbor,application/json;q=0.9", "passed; encoding"),
        ("", "application/json;drop=metadata.managedFields", "mirror"),
        ("&pretty=false&timeout=30s", "text/html, application/json; charset=utf-8, */*;q=0.2", "mirror"),
        (&format!("{selector}&laterFilter=x"), "application/json", "mirror"),
    ] {
        let client = world.client.with_header("accept", accept);
        let response = client.open(&format!("/api/v1/configmaps?resourceVersion=0{query}")).await;
        assert_eq!(response.code, 200, "{query} as {accept}");
        assert_eq!(response.headers["weir-answered-by"], answered_by, "{query} as {accept}");
    }
}
