//! Custom objects are published only under the current definition.

use tokio::time::Instant;
use weir_sim::{Node, Op, RequestFilter, StoreKey};

use crate::stream::{Event, WatchStream};
use crate::world::{BOB, Topology, World};

const GAUGES: &str = "gauges.metering.weir.test";
const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io";
const PATH: &str = "/apis/metering.weir.test/v1/gauges";

async fn start(seed: u64) -> (World, WatchStream) {
    let world = World::proving(seed, |settings| settings.mirrors = vec![GAUGES]).await;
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

#[tokio::test(start_paused = true)]
async fn no_event_of_an_old_watch_is_published_and_the_next_watch_is_suspect_if_it_ends_early() {
    let (world, mut watch) = start(701).await;
    // Upstream writes the events of two watches in any order, so the gauge follows the feed's get of the
    // definition. That get fails, and the gauge's event arrives while the feed waits to repeat it.
    let feed = world.sim.instance(world.feed_instance(&world.collection(GAUGES)).await);
    feed.refuse(RequestFilter::both("get", world.sim.resource(DEFINITIONS).unwrap()), 1, 500);
    let mark = world.mark();
    redefine(&world);
    world.until("the feed gets the definition", || gets(&world, mark) > 0).await;
    create(&world, "pruned");
    assert_eq!(watch.next().await, Event::End);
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
    assert_eq!(watch.next().await, Event::End);
}

#[tokio::test(start_paused = true)]
async fn a_proof_fails_once_the_definition_has_changed() {
    let (world, mut watch) = start(702).await;
    redefine(&world);
    let response = world.client.get(PATH).await;
    assert!(response.answered_by().starts_with("passed; "), "{}", response.answered_by());
    assert_eq!(watch.next().await, Event::End);
}

/// The requests for one definition since `mark`.
fn gets(world: &World, mark: usize) -> usize {
    world.since(mark).iter().filter(|line| line.uri.contains("customresourcedefinitions/")).count()
}

fn refuse(world: &World, verb: &'static str, times: u32, code: u16) {
    let requests = RequestFilter::both(verb, world.sim.resource(DEFINITIONS).unwrap());
    [0, 1]
        .into_iter()
        .for_each(|instance| world.sim.instance(instance).refuse(requests.clone(), times, code));
}

/// Waits until an event has needed no get, so that the feed has its watch of the definition.
async fn wait_for_definition_watch(world: &World, watch: &mut WatchStream) {
    for number in 0..100 {
        let mark = world.mark();
        create(world, &format!("probe-{number}"));
        watch.change().await;
        if gets(world, mark) == 0 {
            return;
        }
    }
    panic!("every event needs a get");
}

#[tokio::test(start_paused = true)]
async fn events_flow_while_upstream_rejects_every_get_of_the_definition() {
    for topology in Topology::BOTH {
        let world =
            World::with(704, |settings| (settings.mirrors, settings.topology) = (vec![GAUGES], topology))
                .await;
        let mut watch = working_watch(&world, "first").await;
        wait_for_definition_watch(&world, &mut watch).await;
        refuse(&world, "get", 1_000, 429);
        let mark = world.mark();
        for number in 0..10 {
            create(&world, &format!("flowing-{number}"));
            watch.change().await;
        }
        assert_eq!(gets(&world, mark), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_is_noticed_without_an_event_or_a_proof() {
    for topology in Topology::BOTH {
        let world =
            World::with(705, |settings| (settings.mirrors, settings.topology) = (vec![GAUGES], topology))
                .await;
        let mut watch = working_watch(&world, "first").await;
        let resume = format!("{PATH}?watch=1&resourceVersion={}", world.head());
        redefine(&world);
        assert_eq!(watch.next().await, Event::End, "{topology:?}");
        end_streams(&world);
        assert!(
            world.client.watch(&resume).await.next().await.is_expired(),
            "its objects have the old schema"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_apiserver_that_ends_its_watches_makes_no_client_list_again() {
    let world = World::with(706, |settings| settings.mirrors = Vec::new()).await;
    redefine(&world);
    for _ in 0..3 {
        world.client.get(&format!("{PATH}?resourceVersion=0")).await;
    }
    world.get_when_mirrored(&format!("{PATH}?resourceVersion=0")).await;
    let mut watch = working_watch(&world, "first").await;
    end_streams(&world);
    create(&world, "second");
    watch.change().await;
}

#[tokio::test(start_paused = true)]
async fn without_the_watch_of_the_definition_gets_are_paced_and_repeated() {
    let (world, mut watch) = start(703).await;
    refuse(&world, "watch", 1_000, 403);
    [0, 1].into_iter().for_each(|instance| world.sim.instance(instance).cut_streams());
    create(&world, "second");
    watch.change().await;
    refuse(&world, "get", 1, 500);
    let mark = world.mark();
    let started = Instant::now();
    for number in 0..10 {
        create(&world, &format!("paced-{number}"));
        watch.change().await;
    }
    let gets = gets(&world, mark);
    assert!((11..=3 + started.elapsed().as_millis() / 100).contains(&(gets as u128)), "{gets}");
}

#[tokio::test(start_paused = true)]
async fn a_mirror_whose_events_wait_for_rejected_gets_becomes_stale_in_time() {
    let world = World::with(707, |settings| {
        (settings.mirrors, settings.topology) = (vec![GAUGES], Topology::OneProcess);
    })
    .await;
    let mut watch = working_watch(&world, "first").await;
    refuse(&world, "watch", 1_000, 429);
    [0, 1].into_iter().for_each(|instance| world.sim.instance(instance).cut_streams());
    create(&world, "second");
    watch.change().await;

    refuse(&world, "get", 1_000, 429);
    let rejected = Instant::now();
    create(&world, "held");
    assert_eq!(watch.next_without_timeout().await, Event::End);
    assert!((10..15).contains(&rejected.elapsed().as_secs()), "ended after {:?}", rejected.elapsed());
    let list = world.client.get(&format!("{PATH}?resourceVersion=0")).await;
    assert_eq!(list.answered_by(), "passed; freshness");
    assert!(list.text().contains("\"held\""));
}

#[tokio::test(start_paused = true)]
async fn a_graceful_restart_ends_the_watches_of_a_kind_that_was_once_edited_cleanly() {
    for topology in Topology::BOTH {
        let world =
            World::with(708, |settings| (settings.mirrors, settings.topology) = (Vec::new(), topology)).await;
        redefine(&world);
        world.client.watch(&format!("{PATH}?watch=1&resourceVersion=0")).await;
        let watch = working_watch(&world, "first").await;
        world.restart_apiservers();
        assert_eq!(watch.read_to_end().await, [Event::End], "{topology:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn while_reviews_are_slow_only_an_allowed_watch_learns_that_the_definition_has_changed() {
    let world = World::with(709, |settings| {
        settings.mirrors = vec![GAUGES];
    })
    .await;
    let mut watch = working_watch(&world, "first").await;
    let resume = format!("{PATH}?watch=1&resourceVersion={}", world.head());
    let bob = world.client.with_token(BOB);
    bob.get("/api/v1/namespaces/team-0/configmaps").await;
    redefine(&world);
    assert_eq!(watch.next().await, Event::End);
    end_streams(&world);
    world.get_when_mirrored(&format!("{PATH}?resourceVersion=0")).await;

    world.hold_reviews(true);
    bob.get(&resume).await.assert_status(403, "Forbidden");
    let unreviewed = format!("{resume}&fieldSelector=metadata.name%3Dfirst");
    assert!(world.client.watch(&unreviewed).await.next().await.is_expired());
}
