//! Ticks prove a large idle collection fresh by writing its tick object. One write serves many reads, and
//! without the object or the permission the other proofs apply. In these tests the collection is too large
//! for a comparison, and by default bookmarks are too slow for a catch-up.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;
use weir_core::ResourceVersion;
use weir_sim::{Node, Op, RequestFilter, RequestLine, Sim};
use weir_tests::checker::ObservedList;

use crate::client::{BufferedResponse, TIMEOUT};
use crate::oracle::{Collection, Selection};
use crate::stream::Event;
use crate::world::{Settings, World};

const TICK: &str = "mirror; tick";
/// The minimum interval between a feed's ticks.
const TICK_INTERVAL: Duration = Duration::from_millis(200);

/// Enables ticks, with too many ConfigMaps for a comparison of every list.
fn large(settings: &mut Settings) {
    settings.shape.config_maps = 1_100;
    settings.tick_namespace = Some("team-0");
    settings.before = create_tick;
}

fn create_tick(sim: &Sim) {
    let resource = sim.resource("configmaps").unwrap();
    let body = Node::parse(br#"{"metadata":{"name":"weir-tick"}}"#).unwrap();
    sim.apply(Op::Create { resource, namespace: Some("team-0".to_owned()), body }).unwrap();
}

/// Makes bookmarks fast enough for a catch-up.
fn enable_catch_up(settings: &mut Settings) {
    settings.sim.timing.last_bookmark = Duration::from_millis(2_900);
    settings.sim.timing.bookmark_period = Duration::from_millis(100);
}

/// The tick requests since `mark`.
fn ticks(world: &World, mark: usize) -> Vec<RequestLine> {
    world.since(mark).into_iter().filter(|line| line.verb == "patch").collect()
}

/// Sends a consistent list with a small limit.
async fn page(world: &World, maps: &Collection) -> BufferedResponse {
    world.client.get(&Selection::all(maps).path("limit=3")).await.assert_consistent()
}

/// Waits until a tick proves a read. The proxy learns that ticks are available from earlier probe responses.
async fn wait_for_ticks(world: &World, maps: &Collection) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        world.touch_node();
        if page(world, maps).await.answered_by() == TICK {
            return;
        }
        assert!(Instant::now() < deadline, "no tick in time");
    }
}

#[tokio::test(start_paused = true)]
async fn cs03_a_large_quiet_collection_is_proved_fresh_by_ticks() {
    let world = World::proving(91, large).await;
    let maps = world.collection("configmaps");
    let named = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&labelSelector=tier%3Dnone";
    wait_for_ticks(&world, &maps).await;
    let mark = world.mark();
    let mut by_tick = [0; 3];
    for _ in 0..5 {
        let head = world.touch_node();
        let list = page(&world, &maps).await;
        assert!(maps.items(&list).0.at() >= head);
        by_tick[0] += usize::from(list.answered_by() == TICK);

        let head = world.touch_node();
        let mut stream = world.client.watch(&Selection::all(&maps).path(named)).await;
        let end = stream.initial_lines().await.pop().unwrap();
        assert!(matches!(Event::parse(&end), Event::Bookmark { at, .. } if at >= head));
        by_tick[1] += usize::from(stream.answered_by() == TICK);

        let head = world.touch_node();
        let newer = format!("limit=3&resourceVersion={head}&resourceVersionMatch=NotOlderThan");
        let list = world.client.get(&Selection::all(&maps).path(&newer)).await.assert_mirrored();
        assert!(maps.items(&list).0.at() >= head);
        by_tick[2] += usize::from(list.answered_by() == TICK);
    }
    // Busy shard nodes may be too late for some of these.
    assert!(by_tick.iter().all(|count| *count > 1), "{by_tick:?}");
    let ticks = ticks(&world, mark);
    assert!(!ticks.is_empty() && ticks.len() <= 30, "{ticks:#?}");
    let is_own = |line: &RequestLine| line.user_agent.contains("(feed)") && line.code == 200;
    assert!(ticks.iter().all(is_own), "{ticks:#?}");
}

#[tokio::test(start_paused = true)]
async fn two_hundred_concurrent_reads_cause_few_ticks() {
    let world = World::proving(92, large).await;
    let maps = world.collection("configmaps");
    wait_for_ticks(&world, &maps).await;
    let (mark, started_at) = (world.mark(), Instant::now());
    let head = world.touch_node();
    let lists = join_all((0..200).map(|_| page(&world, &maps))).await;
    let by_tick = lists.iter().filter(|list| list.answered_by() == TICK).count();
    assert!(lists.iter().all(|list| maps.items(list).0.at() >= head));
    let (ticks, max) =
        (ticks(&world, mark).len(), (Instant::now() - started_at).div_duration_f64(TICK_INTERVAL) + 2.0);
    println!("{ticks} ticks, {by_tick} of 200 proved by them, at most {max} ticks");
    assert!(ticks > 0 && (ticks as f64) < max, "{ticks} ticks, {max}");
    assert!(by_tick > 0);
}

#[tokio::test(start_paused = true)]
async fn cs01_a_list_proved_by_a_tick_includes_acknowledged_writes() {
    let world = World::proving(93, large).await;
    let maps = world.collection("configmaps");
    wait_for_ticks(&world, &maps).await;
    let feed = world.feed_instance(&maps).await;
    // The tick's event is delayed like any other.
    world.sim.instance(feed).delay(2);
    let churn = world.start_churn(Duration::from_millis(20));
    let selection = Selection::all(&maps).in_namespace("team-0");
    let deadline = Instant::now() + TIMEOUT;
    let mut lists = Vec::new();
    let mut by_tick = 0;
    // The churn's events prove some of the lists sooner than a tick.
    while lists.len() < 30 || by_tick < 5 {
        assert!(
            by_tick >= 5 || Instant::now() < deadline,
            "ticks proved only {by_tick} of {} lists",
            lists.len()
        );
        let acknowledged = world.create("team-0", &format!("fresh-{}", lists.len()));
        world.touch_node();
        let list = world.client.get(&selection.path("")).await.assert_consistent();
        by_tick += usize::from(list.answered_by() == TICK);
        let (meta, items) = maps.items(&list);
        lists.push(ObservedList {
            at: meta.at(),
            items,
            not_older_than: acknowledged,
            ..ObservedList::default()
        });
    }
    churn.stop(&world).await;
    let oracle = maps.oracle(&world.sim);
    for listing in &lists {
        oracle.check_list(&selection, listing);
    }
}

#[tokio::test(start_paused = true)]
async fn a_missing_tick_object_falls_back_to_catch_up() {
    let world = World::proving(94, |settings| {
        large(settings);
        enable_catch_up(settings);
        settings.before = |_| {};
    })
    .await;
    assert_falls_back(&world, 404).await;
}

#[tokio::test(start_paused = true)]
async fn a_forbidden_tick_falls_back_to_catch_up() {
    let world = World::proving(95, |settings| {
        large(settings);
        enable_catch_up(settings);
    })
    .await;
    for instance in 0..2 {
        let maps = world.sim.resource("configmaps").unwrap();
        world.sim.instance(instance).refuse(RequestFilter::both("patch", maps), u32::MAX, 403);
    }
    assert_falls_back(&world, 403).await;
}

/// Asserts that a catch-up proves lists, after one tick failed with `code`.
async fn assert_falls_back(world: &World, code: u16) {
    let maps = world.collection("configmaps");
    let mut caught_up = 0;
    for _ in 0..8 {
        let head = world.touch_node();
        let list = page(world, &maps).await;
        assert!(maps.items(&list).0.at() >= head);
        assert_ne!(list.answered_by(), TICK);
        caught_up += usize::from(list.answered_by() == "mirror; catch-up");
    }
    assert!(caught_up > 0, "no list was proved fresh");
    let codes: Vec<_> = ticks(world, 0).iter().map(|line| line.code).collect();
    assert_eq!(codes, [code], "it is not tried again within a minute");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_unless_ticks_are_enabled() {
    let world = World::proving(96, |settings| {
        large(settings);
        enable_catch_up(settings);
        settings.tick_namespace = None;
    })
    .await;
    let maps = world.collection("configmaps");
    for _ in 0..5 {
        let head: ResourceVersion = world.touch_node();
        assert!(maps.items(&page(&world, &maps).await).0.at() >= head);
    }
    assert!(ticks(&world, 0).is_empty());
}
