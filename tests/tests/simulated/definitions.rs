//! Custom objects are published only under the current definition.

use tokio::time::Instant;
use weir_sim::{Node, Op, RequestFilter, StoreKey};

use crate::stream::WatchStream;
use crate::world::World;

const GAUGES: &str = "gauges.metering.weir.test";
const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io";
const PATH: &str = "/apis/metering.weir.test/v1/gauges";

async fn start(seed: u64) -> (World, WatchStream) {
    let world = World::with(seed, |settings| settings.mirrors = vec![GAUGES]).await;
    let watch = working_watch(&world, "first").await;
    (world, watch)
}

/// Opens a watch, and shows with a new gauge that the feed has one too.
async fn working_watch(world: &World, name: &str) -> WatchStream {
    let path = format!("{PATH}?watch=1&resourceVersion={}", world.head());
    let mut watch = world.client.watch(&path).await.assert_mirrored();
    create(world, name);
    watch.change().await;
    watch
}

fn create(world: &World, name: &str) {
    let body = Node::parse(format!(r#"{{"metadata":{{"name":"{name}"}},"spec":{{}}}}"#).as_bytes()).unwrap();
    let resource = world.sim.resource(GAUGES).unwrap();
    world.sim.apply(Op::Create { resource, namespace: Some("team-0".into()), body }).unwrap();
}

/// Changes the definition, and leaves the watches open.
fn redefine(world: &World) {
    let patch = Node::parse(br#"{"spec":{"conversion":{"strategy":"None"}}}"#).unwrap();
    let resource = world.sim.resource(DEFINITIONS).unwrap();
    world.sim.apply(Op::Patch { resource, key: StoreKey::new(None, GAUGES), patch }).unwrap();
}

fn end_streams(world: &World) {
    [0, 1].into_iter().for_each(|instance| world.sim.instance(instance).end_streams());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_event_of_an_old_watch_is_published_and_the_next_watch_is_suspect_if_it_ends_early() {
    let (world, mut watch) = start(701).await;
    redefine(&world);
    create(&world, "pruned");
    assert!(watch.next().await.is_expired());
    end_streams(&world);
    assert!(world.get_when_mirrored(&format!("{PATH}?resourceVersion=0")).await.text().contains("pruned"));

    let mut watch = working_watch(&world, "second").await;
    let mark = world.mark();
    [0, 1].into_iter().for_each(|instance| world.sim.instance(instance).cut_streams());
    // One exact list is that of the metadata, which follows every break.
    let is_digest = |uri: &str| uri.contains(PATH) && uri.contains("Exact") && !uri.contains("fieldSelector");
    world
        .until("the feed compares", || {
            world.since(mark).iter().filter(|line| is_digest(&line.uri)).count() >= 2
        })
        .await;
    create(&world, "third");
    watch.change().await;
    end_streams(&world);
    assert!(watch.next().await.is_expired());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proof_fails_once_the_definition_has_changed() {
    let (world, mut watch) = start(702).await;
    redefine(&world);
    assert_eq!(world.client.get(PATH).await.answered_by(), "passed; freshness");
    assert!(watch.next().await.is_expired());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gets_of_the_definition_are_paced_and_repeated() {
    let (world, mut watch) = start(703).await;
    let gets = RequestFilter::both("get", world.sim.resource(DEFINITIONS).unwrap());
    [0, 1].into_iter().for_each(|instance| world.sim.instance(instance).refuse(gets.clone(), 1, 500));
    let mark = world.mark();
    let started = Instant::now();
    for number in 0..10 {
        create(&world, &format!("paced-{number}"));
        watch.change().await;
    }
    let gets = world.since(mark).iter().filter(|line| line.uri.contains("customresourcedefinitions")).count();
    assert!((11..=3 + started.elapsed().as_millis() / 100).contains(&(gets as u128)), "{gets}");
}
