//! A mirror whose feed is stalled while upstream is healthy: few consistent lists pass through at a time, and
//! no watch stays upstream.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;
use weir_core::ResourceVersion;
use weir_sim::RequestLine;
use weir_tests::checker::Version;

use crate::client::{Client, header};
use crate::oracle::{Collection, Selection};
use crate::stream::{Event, WatchStream};
use crate::world::World;

/// The query of client-go's WatchList.
const WATCH_LIST: &str =
    "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";

/// Starts a world whose ConfigMaps exceed one page in total but not in any of the three namespaces.
async fn large(seed: u64) -> (World, Collection) {
    let world = World::proving(seed, |settings| {
        settings.shape.config_maps = 1_500;
        settings.proof_timeout = Some(Duration::from_millis(500));
    })
    .await;
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    (world, maps)
}

/// Stalls all upstream watches of the collection.
fn mute(world: &World, maps: &Collection) {
    let resource = world.sim.resource(&maps.gvr().resource).unwrap();
    for instance in [0, 1] {
        world.sim.instance(instance).mute(resource);
    }
}

fn unmute(world: &World, maps: &Collection) {
    let resource = world.sim.resource(&maps.gvr().resource).unwrap();
    for instance in [0, 1] {
        world.sim.instance(instance).unmute(resource);
    }
}

/// A client whose requests can be identified in upstream's log.
fn reader(world: &World) -> Client {
    world.client.with_header("user-agent", "reader")
}

/// The reader's requests that reached upstream since `mark`.
fn reader_requests(world: &World, mark: usize) -> Vec<RequestLine> {
    world.since(mark).into_iter().filter(|line| line.user_agent == "reader").collect()
}

#[tokio::test(start_paused = true)]
async fn ov04_large_lists_without_a_proof_pass_through_one_at_a_time() {
    let (world, maps) = large(121).await;
    let (mark, client, path) = (world.mark(), reader(&world), Selection::all(&maps).path(""));
    mute(&world, &maps);
    let written = world.patch("team-0", "settings-0", r#"{"data":{"n":"behind"}}"#);
    // The body is not read, so the request keeps its permit.
    let first = client.with_small_window().open(&path).await;
    assert_eq!((first.code, header(&first.headers, "weir-answered-by")), (200, "passed; freshness"));
    let others = join_all((0..40).map(|_| client.get(&path))).await;
    for other in &others {
        other.assert_status(429, "TooManyRequests");
        assert!(other.headers["retry-after"].to_str().unwrap().parse::<u32>().unwrap() >= 1);
    }
    assert_eq!(reader_requests(&world, mark).len(), 1, "only one large list may pass through");
    // Small lists have separate permits.
    let small = client.get(&Selection::all(&maps).in_namespace("team-0").path("")).await;
    assert_eq!((small.code, small.answered_by()), (200, "passed; freshness"));
    assert!(maps.items(&small).0.at() >= written);
    let page = client.get(&Selection::all(&maps).path("limit=10")).await;
    assert_eq!((page.code, page.answered_by()), (200, "passed; freshness"));
    // The mirror still serves reads that allow stale data.
    client.get(&Selection::all(&maps).path("resourceVersion=0")).await.assert_mirrored();
    unmute(&world, &maps);
    drop(first);
    world.wait_for_sync(&maps).await;
    let list = world.get_when_mirrored(&path).await;
    assert!(maps.items(&list).0.at() >= written);
}

#[tokio::test(start_paused = true)]
async fn by_default_a_list_waits_three_seconds_before_it_is_passed_through() {
    let world = World::proving(124, |settings| {
        settings.shape.config_maps = 1_500;
    })
    .await;
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    mute(&world, &maps);
    let written = world.patch("team-0", "settings-0", r#"{"data":{"n":"behind"}}"#);
    let time_to_pass = async |selection: Selection| {
        let started = Instant::now();
        let list = world.client.get(&selection.path("limit=1")).await;
        assert_eq!((list.code, list.answered_by()), (200, "passed; freshness"));
        assert!(maps.items(&list).0.at() >= written);
        started.elapsed()
    };
    let (small, large) = tokio::join!(
        time_to_pass(Selection::all(&maps).in_namespace("team-0")),
        time_to_pass(Selection::all(&maps))
    );
    assert!(small.min(large) >= Duration::from_secs(3), "{small:?}, {large:?}");
}

#[tokio::test(start_paused = true)]
async fn ov04_a_list_waiting_for_a_permit_is_served_when_the_mirror_catches_up() {
    let (world, maps) = large(122).await;
    let path = Selection::all(&maps).path("");
    mute(&world, &maps);
    let written = world.patch("team-0", "settings-0", r#"{"data":{"n":"behind"}}"#);
    let first = world.client.with_small_window().open(&path).await;
    assert_eq!(header(&first.headers, "weir-answered-by"), "passed; freshness");
    let mark = world.mark();
    let proofs = || world.since(mark).iter().filter(|line| line.uri.contains("fieldSelector")).count();
    let client = reader(&world);
    let resume_feed = async {
        // By then the first proof has timed out and the request has tried to get a permit.
        world.until("the proof is retried", || proofs() >= 2).await;
        unmute(&world, &maps);
    };
    let (list, ()) = tokio::join!(client.get(&path), resume_feed);
    assert!(maps.items(&list.assert_mirrored()).0.at() >= written);
    assert_eq!(reader_requests(&world, mark).len(), 0);
}

#[tokio::test(start_paused = true)]
async fn ov04_a_watch_list_without_a_proof_lists_upstream_and_continues_from_the_mirror() {
    let (world, maps) = large(123).await;
    let (mark, client) = (world.mark(), reader(&world));
    mute(&world, &maps);
    let written = world.patch("team-0", "settings-0", r#"{"data":{"n":"behind"}}"#);
    let gone = world.delete("team-0", "settings-3");
    for selection in [
        Selection::all(&maps),
        Selection::all(&maps).in_namespace("team-0"),
        Selection::all(&maps).in_namespace("team-0").named("settings-0"),
        Selection::all(&maps).tier("front"),
    ] {
        let path = selection.path(WATCH_LIST);
        let mut stream = client.watch(&path).await;
        assert_eq!(stream.answered_by(), "mirror; list", "{path}");
        let at = check_initial_events(&world, &selection, &mut stream).await;
        assert!(at >= written && at >= gone);
    }
    let upstream = reader_requests(&world, mark);
    assert!(upstream.iter().all(|line| line.verb == "list"), "a watch passed through: {upstream:#?}");
    // The watch continues after its initial state once the mirror catches up.
    let selection = Selection::all(&maps).in_namespace("team-0");
    let mut stream = client.watch(&selection.path(WATCH_LIST)).await;
    let at = check_initial_events(&world, &selection, &mut stream).await;
    let next = world.patch("team-0", "settings-0", r#"{"data":{"n":"next"}}"#);
    assert!(at < next);
    unmute(&world, &maps);
    loop {
        match stream.next().await {
            Event::Change(seen) => {
                assert_eq!(seen.version.rv, next, "expected only the next event");
                break;
            }
            Event::Bookmark { at: position, .. } => assert!(position >= at && position < next),
            other => panic!("{other:?}"),
        }
    }
}

/// Checks the initial events against upstream and returns their revision.
async fn check_initial_events(
    world: &World,
    selection: &Selection,
    stream: &mut WatchStream,
) -> ResourceVersion {
    let lines = stream.initial_lines().await;
    let (last, initial) = lines.split_last().expect("an end mark");
    let Event::Bookmark { at, .. } = Event::parse(last) else { panic!("no end mark") };
    let exact = selection.path(&format!("resourceVersion={at}&resourceVersionMatch=Exact"));
    let (_, expected) = selection.collection.items(&world.upstream(0).get(&exact).await);
    // An event's object and a list item are encoded differently.
    let names = |version: Version| (version.key, version.uid, version.rv);
    let seen = initial.iter().map(|line| match Event::parse(line) {
        Event::Change(seen) => names(seen.version),
        other => panic!("{other:?}"),
    });
    assert_eq!(seen.collect::<Vec<_>>(), expected.into_iter().map(names).collect::<Vec<_>>());
    at
}
