//! Overload: write bursts, many concurrent WatchLists, and clients in a retry loop. Well-behaved clients are
//! unaffected and upstream sees little of the load.
//!
//! The tests assert counts of surviving streams and upstream requests, not timings.

use futures_util::future::join_all;
use weir_core::message::EventKind;
use weir_proxy::RateLimit;
use weir_sim::{PolicyRule, User};
use weir_tests::checker::{ObservedList, Watch};

use crate::client::{BufferedResponse, Client, TIMEOUT, header};
use crate::network::timeout;
use crate::oracle::{Collection, Selection};
use crate::scale::pick;
use crate::stream::{Event, WatchStream};
use crate::watcher::{ResumePolicy, SyncMode, Watcher};
use crate::world::{Settings, World};

const WATCH_LIST: &str = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=0\
                          &allowWatchBookmarks=true";

/// Updates the ConfigMaps round-robin, as fast as possible.
async fn burst(world: &World, namespaces: usize, maps: usize, updates: std::ops::Range<usize>) {
    for update in updates {
        let (namespace, name) =
            (format!("team-{}", update % maps % namespaces), format!("settings-{}", update % maps));
        world.patch(&namespace, &name, &format!(r#"{{"data":{{"update":"{update}"}}}}"#));
        if update % 50 == 0 {
            tokio::task::yield_now().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ov02_a_burst_of_updates_ends_no_watch_and_causes_no_relist() {
    let (namespaces, objects) = (48, pick(2_000, 8_000));
    // More than the 4,096 events that a hub holds.
    let updates = pick(5_000, 10_000);
    let world = World::with(151, |settings| {
        (settings.shape.namespaces, settings.shape.config_maps) = (namespaces, objects);
        // Keep the whole burst in the simulator's history.
        settings.sim.cluster.watch_history = 20_000;
    })
    .await;
    let maps = world.collection("configmaps");
    let mut watchers = Vec::new();
    for number in 0..60 {
        let selection = match number {
            0..3 => Selection::all(&maps),
            number => Selection::all(&maps).in_namespace(&format!("team-{}", number % namespaces)),
        };
        let start = if number % 2 == 0 { SyncMode::List } else { SyncMode::Stream };
        watchers.push(Watcher::start(&world, selection, start, ResumePolicy::WhenEnded, number as u64).await);
    }
    let mark = world.mark();
    burst(&world, namespaces, objects, 0..updates).await;
    let head = world.head();
    for watcher in &watchers[..3] {
        while let Some(position) = Some(watcher.position()).filter(|position| *position < head) {
            world.until("more of the burst arrives", || watcher.position() > position).await;
        }
    }
    let cut = watchers.iter().filter(|watcher| watcher.observed().resumes > 0).count();
    assert_eq!(cut, 0, "streams were cut");
    // Disconnect all watchers in the middle of a second burst.
    let half = updates + 500;
    burst(&world, namespaces, objects, updates..half).await;
    world.client.disconnect();
    burst(&world, namespaces, objects, half..half + 500).await;
    let oracle = maps.oracle(&world.sim);
    for watcher in watchers {
        let observed = watcher.finish(&world, &oracle).await;
        assert_eq!(observed.rounds.len(), 1, "a disconnected watcher must resume without a relist");
    }
    assert_eq!(world.feed_lists(&maps, mark), [], "a feed relisted");
    world.assert_no_passthrough(mark);
}

/// Reads the initial state of a WatchList.
async fn state(stream: &mut WatchStream) -> ObservedList {
    let mut listing = ObservedList::default();
    loop {
        match stream.next().await {
            Event::Change(seen) => {
                assert_eq!(seen.kind, EventKind::Added, "an initial event");
                listing.items.push(seen.version);
            }
            Event::Bookmark { at, is_initial_events_end: true } => {
                listing.at = at;
                return listing;
            }
            other => panic!("{other:?} among the initial events"),
        }
    }
}

/// Each round writes, waits for the mirror and sends a consistent list. Returns how many the mirror served.
async fn write_and_list(world: &World, maps: &Collection, rounds: std::ops::Range<usize>) -> usize {
    let selection = Selection::all(maps).in_namespace("team-0");
    let (mirror, mut mirrored) = (world.mirror(maps), 0);
    for round in rounds {
        burst(world, 30, 3_000, 25 * round..25 * (round + 1)).await;
        let written = world.patch("team-0", "settings-0", &format!(r#"{{"data":{{"round":"{round}"}}}}"#));
        timeout(TIMEOUT / 2, mirror.reached(written)).await.expect("the mirror keeps up");
        let list = world.client.get(&selection.path("")).await.assert_consistent();
        assert!(maps.items(&list).0.at() >= written);
        mirrored += usize::from(list.is_mirrored());
    }
    mirrored
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ov12_large_watch_lists_block_neither_events_nor_consistent_lists() {
    let world = World::proving(152, |settings| {
        (settings.shape.namespaces, settings.shape.config_maps) = (30, 3_000);
    })
    .await;
    let maps = world.collection("configmaps");
    let selection = Selection::all(&maps);
    let mut streams = Vec::new();
    for _ in 0..pick(6, 20) {
        streams.push(
            world.client.with_small_window().watch(&selection.path(WATCH_LIST)).await.assert_mirrored(),
        );
    }
    let mark = world.mark();
    // No stream is read, so each is blocked in its initial events.
    let rounds = 20;
    let mirrored = write_and_list(&world, &maps, 0..rounds).await;
    println!("{mirrored} of {rounds} fresh lists from the mirror");
    assert!(mirrored >= rounds - 2, "too many lists passed through");
    // Now read all of them concurrently.
    let (states, _) = tokio::join!(
        join_all(streams.iter_mut().map(state)),
        write_and_list(&world, &maps, rounds..rounds + 10)
    );
    let oracle = maps.oracle(&world.sim);
    let target = oracle.current().last();
    for (listing, mut stream) in states.into_iter().zip(streams) {
        oracle.check_list(&selection, &listing);
        let mut watch = Watch { complete_to: target, ..Watch::starting_at(listing.at) };
        while watch.position() < target {
            let event = stream.next().await;
            watch.items.push(event.item().unwrap_or_else(|| panic!("{event:?}")));
        }
        oracle.check_watch(&selection, &watch);
    }
    assert_eq!(world.feed_lists(&maps, mark), [], "a feed relisted");
}

/// Adds a user who may read ConfigMaps.
fn reader(settings: &mut Settings, name: &str) {
    let rule = PolicyRule::new(&["get", "list", "watch"], "", &["configmaps"]);
    settings.sim.users.push((format!("{name}-token"), User::named(name).with_rule(rule)));
}

/// A client for that user, with its own User-Agent.
fn client_of(world: &World, name: &str) -> Client {
    let agent = format!("{name}-controller/v1.2 (linux/amd64)");
    world.client.with_new_connection().with_token(&format!("{name}-token")).with_header("user-agent", &agent)
}

/// Whether the request was rejected by a rate limit.
fn is_limited(response: &BufferedResponse) -> bool {
    if response.code != 429 {
        return false;
    }
    response.assert_status(429, "TooManyRequests");
    assert!(response.text().contains("this client has"), "{}", response.text());
    assert!(header(&response.headers, "retry-after").parse::<u32>().unwrap() >= 1);
    true
}

/// Sends a request `times` times and returns how many were rate limited. Asserts that those never reach
/// upstream.
async fn count_rejections(world: &World, name: &str, path: &str, times: usize) -> usize {
    let client = client_of(world, name);
    let mut limited = 0;
    for _ in 0..times {
        let mark = world.mark();
        let response = client.get(path).await;
        if is_limited(&response) {
            limited += 1;
            let upstream_requests = world.since(mark).into_iter().filter(|line| line.user == name);
            assert_eq!(upstream_requests.collect::<Vec<_>>(), [], "a rejected request reached upstream");
        }
    }
    limited
}

/// A client's rejections under this limit, according to the metrics.
fn rejection_count(world: &World, name: &str, limit: &str) -> usize {
    let mut registry = prometheus_client::registry::Registry::default();
    world.clients.register(&mut registry);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    let series = format!(r#"client_limited_total{{client="{name}-controller/v1.2",limit="{limit}"}} "#);
    let line = text.lines().find_map(|line| line.strip_prefix(&series));
    line.unwrap_or_else(|| panic!("{series} in {text}")).parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn ov09_a_loop_of_expired_watches_is_rate_limited_before_reaching_upstream() {
    let world = World::with(153, |settings| {
        settings.use_small_window();
        settings.sim.cluster.watch_history = 5;
        settings.limits.rejections = RateLimit { per_second: 1, burst: 30 };
        settings.limits.per_client.watches = 10;
        reader(settings, "broken");
        reader(settings, "other");
    })
    .await;
    let maps = world.collection("configmaps");
    let expired = world.create("team-0", "first");
    world.churn(200);
    world.wait_for_sync(&maps).await;
    // Until a proxy has heard of its nodes' new floor, it accepts the watch and ends it without an event.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let healthy =
        Watcher::start(&world, Selection::all(&maps), SyncMode::Stream, ResumePolicy::WhenEnded, 1).await;
    let path = Selection::all(&maps).path(&format!("watch=1&resourceVersion={expired}"));
    let expired_response = client_of(&world, "other").get(&path).await;
    assert!(expired_response.text().contains(r#""reason":"Expired""#), "{expired_response:?}");
    let limited = count_rejections(&world, "broken", &path, 120).await;
    println!("{limited} of 120 refused at once");
    assert!((1..=80).contains(&limited), "at least forty requests must get the 410");
    assert_eq!(rejection_count(&world, "broken", "refusals"), limited);
    // The client is admitted again as its bucket refills, and valid requests cost no tokens.
    let (broken, list) = (client_of(&world, "broken"), Selection::all(&maps).path("resourceVersion=0"));
    let admitted = async { while is_limited(&broken.get(&list).await) {} };
    timeout(TIMEOUT, admitted).await.expect("the bucket refills");
    for _ in 0..10 {
        broken.get(&list).await.assert_mirrored();
    }
    client_of(&world, "other").get(&list).await.assert_mirrored();
    world.create("team-0", "last");
    let observed = healthy.finish(&world, &maps.oracle(&world.sim)).await;
    assert_eq!(
        (observed.rounds.len(), observed.breaks, observed.refusals),
        (1, 0, 0),
        "another client was disrupted"
    );
}

#[tokio::test(start_paused = true)]
async fn ov09_a_loop_of_full_lists_is_rate_limited_before_reaching_upstream() {
    let world = World::with(154, |settings| {
        settings.shape.config_maps = 500;
        settings.limits.list_bytes = RateLimit { per_second: 1, burst: 2 << 20 };
        settings.limits.large_list_bytes = 64 << 10;
        reader(settings, "greedy");
        reader(settings, "other");
    })
    .await;
    let maps = world.collection("configmaps");
    let path = Selection::all(&maps).path("resourceVersion=0");
    let size = client_of(&world, "other").get(&path).await.assert_mirrored().body.len();
    assert!(size > 64 << 10);
    // A list may be charged shortly after the client has read it.
    let allowed = (2 << 20) / size + 1;
    let limited = count_rejections(&world, "greedy", &path, allowed + 30).await;
    assert!((29..=30).contains(&limited), "{limited} refused of {allowed} + 30");
    assert_eq!(rejection_count(&world, "greedy", "lists"), limited);
    let greedy = client_of(&world, "greedy");
    let page = greedy.get(&Selection::all(&maps).path("limit=5")).await;
    assert_eq!(page.code, 200, "pages are free: {}", page.text());
    let named = Selection::all(&maps).named("settings-0");
    greedy.watch(&named.path("watch=1&resourceVersion=0")).await.assert_mirrored();
    client_of(&world, "other").get(&path).await.assert_mirrored();
}
