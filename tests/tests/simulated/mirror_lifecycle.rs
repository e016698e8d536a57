//! Mirrors stop when they are idle, or when upstream removes or redefines their resource.

use std::sync::Arc;
use std::time::Duration;

use weir_core::mirror::Representation;
use weir_core::policy::{NamedResource, Preload};
use weir_core::{GroupResource, MirrorId};
use weir_proxy::MirrorState;
use weir_sim::{Node, Op, RequestFilter, StoreKey};

use crate::authorization::until;
use crate::oracle::{Collection, Selection};
use crate::stream::{Event, WatchStream};
use crate::world::{Topology, World};

/// The idle timeout of these tests.
const IDLE: Duration = Duration::from_millis(400);
const GAUGES: &str = "gauges.metering.weir.test";

/// Starts a mirror and lists from it. The mirror is idle once the returned watch is dropped.
async fn start_mirror(world: &World, collection: &Collection) -> WatchStream {
    let all = Selection::all(collection);
    let watch = world.client.watch(&all.path("watch=1&resourceVersion=0")).await.assert_mirrored();
    world.get_when_mirrored(&all.path("resourceVersion=0")).await;
    watch
}

fn has_mirror(world: &World, collection: &Collection) -> bool {
    world.mirrors.state(&collection.mirror_id()).is_some()
}

/// Sets whether both instances serve gauges.
fn serve_gauges(world: &World, is_served: bool) {
    let gauges = world.sim.resource("gauges.metering.weir.test").unwrap();
    world.sim.with(|cluster| cluster.set_served(gauges, is_served));
}

/// Changes the CRD of gauges. Like upstream, it ends the open watches.
fn remove_selectable_fields(world: &World) {
    world.sim.with(|cluster| {
        let resource = cluster.resource("customresourcedefinitions.apiextensions.k8s.io").unwrap();
        let patch = r#"{"spec":{"versions":[{"name":"v1","served":true,"selectableFields":[]}]}}"#;
        let key = StoreKey::new(None, "gauges.metering.weir.test");
        cluster.apply(Op::Patch { resource, key, patch: Node::parse(patch.as_bytes()).unwrap() }).unwrap();
    });
    for instance in [0, 1] {
        world.sim.instance(instance).end_streams();
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_mirror_stops_and_frees_its_memory() {
    let world = World::with(131, |settings| (settings.mirrors, settings.idle) = (Vec::new(), IDLE)).await;
    let (pods, maps) = (world.collection("pods"), world.collection("configmaps"));
    let mut watch =
        world.client.watch(&Selection::all(&pods).path("watch=1&resourceVersion=0")).await.assert_mirrored();
    assert!(matches!(watch.next().await, Event::Change(_)));
    let kept = Arc::downgrade(&world.mirror(&pods));
    let maps_watch = start_mirror(&world, &maps).await;
    let unused = Arc::downgrade(&world.mirror(&maps));
    drop(maps_watch);
    world.until("the mirror of config maps ends", || !has_mirror(&world, &maps)).await;
    world.until("the mirror is dropped", || unused.upgrade().is_none()).await;
    assert!(has_mirror(&world, &pods) && kept.upgrade().is_some(), "a watched mirror must keep running");
    drop(watch);
    world.until("the mirror of pods ends", || !has_mirror(&world, &pods)).await;
    world.until("the mirror is dropped", || kept.upgrade().is_none()).await;
    let _watch = start_mirror(&world, &maps).await;
    assert!(has_mirror(&world, &maps), "a later request must restart the mirror");
}

#[tokio::test(start_paused = true)]
async fn a_configured_mirror_has_no_idle_timeout() {
    let world = World::with(132, |settings| settings.idle = IDLE).await;
    let (pods, nodes) = (world.collection("pods"), world.collection("nodes"));
    let before = Arc::downgrade(&world.mirror(&nodes));
    // Wait several idle timeouts.
    let mut ticks = tokio::time::interval(IDLE);
    for _ in 0..4 {
        ticks.tick().await;
        world.client.get(&Selection::all(&pods).path("resourceVersion=0")).await.assert_mirrored();
    }
    assert!(before.upgrade().is_some() && has_mirror(&world, &nodes));
}

#[tokio::test(start_paused = true)]
async fn rl01_removing_a_resource_ends_its_watches_and_it_is_mirrored_again_later() {
    let world = World::start(133).await;
    let gauges = world.collection("gauges.metering.weir.test");
    let selection = Selection::all(&gauges);
    let from_now = selection.path(&format!("watch=1&resourceVersion={}", world.head()));
    world.wait_for_sync(&gauges).await;
    let mut watch = world.client.watch(&from_now).await.assert_mirrored();
    let before = Arc::downgrade(&world.mirror(&gauges));
    serve_gauges(&world, false);
    assert!(matches!(watch.next().await, Event::Error { code: 410, .. }), "expected 410");
    assert_eq!(watch.next().await, Event::End);
    drop(watch);
    world.until("the mirror is gone", || before.upgrade().is_none()).await;
    for query in ["resourceVersion=0", "watch=1&resourceVersion=0", ""] {
        let response = world.client.get(&selection.path(query)).await;
        assert_eq!(response.code, 404, "{query}: {}", response.text());
        assert!(response.answered_by().starts_with("passed; "), "{query}");
    }
    serve_gauges(&world, true);
    world.get_when_mirrored(&selection.path("resourceVersion=0")).await;
    world.client.watch(&selection.path("watch=1&resourceVersion=0")).await.assert_mirrored();
    world.wait_for_sync(&gauges).await;
}

#[tokio::test(start_paused = true)]
async fn rl02_changing_selectable_fields_rebuilds_the_mirror() {
    let world = World::start(134).await;
    let gauges = world.collection("gauges.metering.weir.test");
    let by_unit = Selection::all(&gauges).path("resourceVersion=0&fieldSelector=spec.unit%3Dms");
    world.client.get(&by_unit).await.assert_mirrored();
    world.wait_for_sync(&gauges).await;
    let from_now = Selection::all(&gauges).path(&format!("watch=1&resourceVersion={}", world.head()));
    let mut watch = world.client.watch(&from_now).await.assert_mirrored();
    remove_selectable_fields(&world);
    assert_eq!(watch.next().await, Event::End);
    drop(watch);
    let by_unit = by_unit.as_str();
    world.get_when_mirrored(&Selection::all(&gauges).path("resourceVersion=0")).await;
    let response = world.client.get(by_unit).await;
    assert_eq!(response.answered_by(), "passed; options", "the mirror has no such field any more");
    let is_rebuilt =
        matches!(&*world.mirrors.state(&gauges.mirror_id()).unwrap().borrow(), MirrorState::Ready(_));
    assert!(is_rebuilt);
}

#[tokio::test(start_paused = true)]
async fn rl02_a_change_of_selectable_fields_during_the_first_list_is_noticed() {
    let world = World::with(135, |settings| settings.mirrors = Vec::new()).await;
    let gauges = world.collection("gauges.metering.weir.test");
    let all = Selection::all(&gauges);
    let throttle_lists = |rate| {
        for instance in [0, 1] {
            world.sim.instance(instance).throttle_only(RequestFilter::both("list", gauges.id), rate);
        }
    };
    throttle_lists(Some(2_000));
    let change = async {
        world.until("the feed lists", || !world.feed_lists(&gauges, 0).is_empty()).await;
        remove_selectable_fields(&world);
        // Unlike `None`, this leaves the open list slow.
        throttle_lists(Some(u32::MAX));
    };
    let watched = all.path("watch=1&resourceVersion=0");
    tokio::join!(world.client.watch(&watched), change);
    // The waiting watch may have started the next mirror already.
    let has_stopped = || !has_mirror(&world, &gauges) || world.feed_lists(&gauges, 0).len() > 1;
    world.until("the outdated mirror stops", has_stopped).await;
    world.get_when_mirrored(&all.path("resourceVersion=0")).await;
    let response = world.client.get(&all.path("resourceVersion=0&fieldSelector=spec.unit%3Dms")).await;
    assert_eq!(response.answered_by(), "passed; options", "the mirror has no such field any more");
}

#[tokio::test(start_paused = true)]
async fn preloaded_secrets_and_the_mirrors_of_a_sibling_serve_their_first_read() {
    let world = World::with(486, |settings| {
        settings.mirrors = Vec::new();
        let named = GroupResource::parse("secrets").into();
        settings.preloads = vec![Preload { named, representation: Representation::JSON }];
    })
    .await;
    Box::pin(world.mirrors.load_preloads()).await.unwrap();
    let [pods, unknown] = ["pods", "unknowns"].map(|name| MirrorId::json("", "v1", name));
    let leases = MirrorId::json("coordination.k8s.io", "v1", "leases");
    world.mirrors.load_on_demand(&[pods, unknown, leases.clone()]).await;
    assert!(world.mirrors.state(&leases).is_none());
    let mark = world.mark();
    for resource in ["secrets", "pods"] {
        world.client.get(&format!("/api/v1/{resource}?resourceVersion=0")).await.assert_mirrored();
    }
    world.assert_no_passthrough(mark);
}

/// Starts a weir whose `--preload` has these resources and versions. Only its shard nodes have loaded them.
async fn preloading(topology: Topology, preloads: &[(&str, Option<&str>)]) -> World {
    World::with(487, |settings| {
        (settings.mirrors, settings.topology) = (Vec::new(), topology);
        let preload = |(name, version): &(&str, Option<&str>)| Preload {
            named: NamedResource { resource: GroupResource::parse(name), version: version.map(Into::into) },
            representation: Representation::JSON,
        };
        settings.preloads = preloads.iter().map(preload).collect();
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn a_preloaded_custom_resource_delays_no_start_and_is_mirrored_once_it_is_defined() {
    for topology in Topology::BOTH {
        let typos = [("gaugez.metering.weir.test", None), ("gauges.meter.weir.test", Some("v1"))];
        let world = preloading(topology, &[[(GAUGES, None)].as_slice(), &typos].concat()).await;
        let gauges = world.collection(GAUGES);
        serve_gauges(&world, false);
        Box::pin(world.mirrors.load_preloads()).await.unwrap();
        tokio::time::sleep(Duration::from_secs(600)).await;
        assert!(!has_mirror(&world, &gauges), "{topology:?}");
        serve_gauges(&world, true);
        tokio::time::sleep(Duration::from_secs(61)).await;
        let mark = world.mark();
        world.client.get(&Selection::all(&gauges).path("resourceVersion=0")).await.assert_mirrored();
        world.assert_no_passthrough(mark);
    }
}

#[tokio::test(start_paused = true)]
async fn a_preload_outlasts_a_refusal_that_the_shard_nodes_remember() {
    let world = preloading(Topology::Nodes, &[(GAUGES, None)]).await;
    let gauges = world.collection(GAUGES);
    serve_gauges(&world, false);
    tokio::time::sleep(Duration::from_secs(60)).await;
    // Another proxy's client asks just before the definition appears.
    for node in 0..world.fleet().len() {
        world.fleet().host(node).attach(&gauges.mirror_id()).await.unwrap_err();
    }
    serve_gauges(&world, true);
    Box::pin(world.mirrors.load_preloads()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert!(matches!(&*world.mirrors.state(&gauges.mirror_id()).unwrap().borrow(), MirrorState::Ready(_)));
}

#[tokio::test(start_paused = true)]
async fn a_single_list_starts_a_preload_whose_definition_was_deleted_and_created_again() {
    let world = preloading(Topology::OneProcess, &[(GAUGES, None)]).await;
    let gauges = world.collection(GAUGES);
    Box::pin(world.mirrors.load_preloads()).await.unwrap();
    serve_gauges(&world, false);
    world.until("the mirror ends", || !has_mirror(&world, &gauges)).await;
    serve_gauges(&world, true);
    world.client.get(&Selection::all(&gauges).path("resourceVersion=0")).await;
    assert!(has_mirror(&world, &gauges));
}

#[tokio::test(start_paused = true)]
async fn a_watch_ends_without_an_event_when_the_apiservers_have_lost_the_feeds_revision() {
    for topology in Topology::BOTH {
        let world = World::with(136, |settings| {
            (settings.mirrors, settings.topology) = (vec!["configmaps"], topology);
        })
        .await;
        let maps = world.collection("configmaps");
        let path =
            format!("/api/v1/configmaps?watch=1&allowWatchBookmarks=true&resourceVersion={}", world.head());
        let watch = world.client.with_new_connection().watch(&path).await.assert_mirrored();
        let instances = [0, 1].map(|instance| world.sim.instance(instance));
        for instance in &instances {
            instance.mute(maps.id);
        }
        world.create("team-0", "missed");
        for instance in &instances {
            instance.forget_history(maps.id);
        }
        for instance in &instances {
            instance.cut_streams();
            instance.unmute(maps.id);
        }
        assert_eq!(watch.read_to_end().await, [Event::End], "{topology:?}");
        // The client has missed a change. It may be told to resume again until the proxy knows the new floor.
        until(&world.client, &path, |resumed| resumed.text().contains("Expired")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn consistent_lists_of_namespaces_start_a_mirror_only_if_one_is_repeated() {
    let world = World::with(137, |settings| settings.mirrors = Vec::new()).await;
    for (namespace, is_started) in [(0, false), (1, false), (2, false), (0, true)] {
        world.client.get(&format!("/api/v1/namespaces/team-{namespace}/configmaps?limit=500")).await;
        assert_eq!(has_mirror(&world, &world.collection("configmaps")), is_started);
    }
}
