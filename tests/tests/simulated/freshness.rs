//! Consistent reads include every write that upstream acknowledged before the request, whether or not a
//! mirror serves them.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use weir_core::ResourceVersion;
use weir_sim::{RequestFilter, RequestLine, User};
use weir_tests::checker::ObservedList;

use crate::client::Repeats;
use crate::oracle::Selection;
use crate::scale::pick;
use crate::stream::Event;
use crate::world::{WEIR, World};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cs01_a_consistent_list_includes_acknowledged_writes() {
    let world = World::proving(81, |settings| settings.shape.pods = 10).await;
    let maps = world.collection("configmaps");
    let selection = Selection::all(&maps).in_namespace("team-0");
    // The churn deletes its own objects at times, so the writes go to another one.
    world.create("team-0", "written");
    let churn = world.start_churn(Duration::from_millis(2));
    let feed = world.feed_instance(&maps).await;
    world.sim.instance(feed).delay(3);
    // The other instance acknowledges a write before the feed's instance has it.
    let writer = world.upstream(1 - feed);
    let reader = world.client.clone().repeating(Repeats::default());
    let mut lists = Vec::new();
    let (mut mirrored, rounds) = (0, pick(80, 200));
    for round in 0..rounds {
        let body = format!(r#"{{"data":{{"round":"{round}"}}}}"#);
        let writer = writer.with_header("content-type", "application/merge-patch+json");
        let path = "/api/v1/namespaces/team-0/configmaps/written";
        let written = writer.send("PATCH", path, Bytes::from(body)).await.buffer().await;
        assert_eq!(written.code, 200, "{}", written.text());
        let acknowledged: ResourceVersion =
            written.json()["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
        let list = reader.get(&selection.path("")).await;
        assert_eq!(list.code, 200, "{}", list.text());
        mirrored += usize::from(list.is_mirrored());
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
    assert!(mirrored > rounds / 4, "only {mirrored} of {rounds} lists came from the mirror");
}

#[tokio::test(start_paused = true)]
async fn cs03_an_idle_collection_is_proved_fresh_while_others_change() {
    let world = World::proving(82, |settings| {
        settings.sim.timing.last_bookmark = Duration::from_millis(2_900);
        settings.sim.timing.bookmark_period = Duration::from_millis(100);
    })
    .await;
    let maps = world.collection("configmaps");
    for _ in 0..5 {
        let head = world.touch_node();
        let list = world.client.get(&Selection::all(&maps).path("")).await.assert_mirrored();
        assert!(maps.items(&list).0.at() >= head);
    }
}

#[tokio::test(start_paused = true)]
async fn responses_and_metrics_name_the_proof() {
    let world = World::proving(86, |_| {}).await;
    let maps = world.collection("configmaps");
    let named = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
    let all = Selection::all(&maps);
    for (query, expected) in [("resourceVersion=0", "mirror"), ("watch=1&resourceVersion=0", "mirror")] {
        let stream = world.client.watch(&all.path(query)).await;
        assert_eq!(stream.answered_by(), expected, "{query}");
    }
    assert_eq!(proofs(&world, ""), 0, "these reads need no proof");
    for round in 0..10 {
        world.touch_node();
        let list = world.client.get(&all.path("")).await.assert_mirrored();
        assert!(names_proof(list.answered_by()), "{}", list.answered_by());
        let stream = world.client.watch(&all.path(named)).await;
        assert!(names_proof(stream.answered_by()), "{}", stream.answered_by());
        assert_eq!(proofs(&world, ""), 2 * (round + 1));
    }
}

#[tokio::test(start_paused = true)]
async fn the_proof_for_an_idle_collection_depends_on_its_size_and_the_timeout() {
    for (seed, objects, limit, by) in [
        (87, 5_001, Duration::from_millis(200), "passed; freshness"),
        (88, 5_001, Duration::from_secs(3), "mirror; catch-up"),
        (91, 5_000, Duration::from_secs(3), "mirror; comparison"),
    ] {
        let world = World::proving(seed, |settings| {
            settings.shape.config_maps = objects;
            settings.proof_timeout = Some(limit);
        })
        .await;
        let maps = world.collection("configmaps");
        world.wait_for_sync(&maps).await;
        let head = world.touch_node();
        let list = world.client.get(&Selection::all(&maps).path("")).await;
        assert_eq!((list.code, list.answered_by()), (200, by), "{objects} {limit:?}");
        let proof = by.strip_prefix("mirror; ").unwrap_or("passed");
        assert_eq!(proofs(&world, &format!(r#"proof="{proof}",pace="quiet""#)), 1);
        assert!(maps.items(&list).0.at() >= head);
    }
}

#[tokio::test(start_paused = true)]
async fn one_comparison_serves_all_pages_of_a_lone_list_and_the_next_list_waits_for_the_catch_up() {
    let world = World::proving(99, |settings| settings.shape.config_maps = 1_001).await;
    let maps = world.collection("configmaps");
    let all = Selection::all(&maps);
    world.wait_for_sync(&maps).await;
    // Without its watches the mirror stays behind, so only the comparison can serve the pages.
    let feed = world.sim.instance(world.feed_instance(&maps).await);
    feed.mute(maps.id);
    let head = world.touch_node();
    let first = world.client.get(&all.path("limit=600")).await;
    assert_eq!(first.answered_by(), "mirror; comparison");
    world.create("team-2", "after-the-first-page");
    let token = first.json()["metadata"]["continue"].as_str().unwrap().to_owned();
    let second = world.client.get(&all.path(&format!("limit=600&continue={token}"))).await.assert_mirrored();
    let (meta, mut items) = maps.items(&first);
    let (second_meta, rest) = maps.items(&second);
    items.extend(rest);
    assert_eq!(second_meta.at(), meta.at());
    let listed = ObservedList { at: meta.at(), items, not_older_than: head, ..ObservedList::default() };
    maps.oracle(&world.sim).check_list(&all, &listed);

    feed.unmute(maps.id);
    world.wait_for_sync(&maps).await;
    let head = world.touch_node();
    let mark = world.mark();
    let list = world.client.get(&all.path("limit=1")).await;
    assert_eq!((list.code, list.answered_by()), (200, "mirror; catch-up"));
    assert!(maps.items(&list).0.at() >= head);
    let requests = world.since(mark);
    let probes = requests.iter().filter(|line| line.verb == "list" && line.uri.contains("/configmaps"));
    assert_eq!(probes.count(), 1, "the first probe starts the catch-up: {requests:?}");
}

/// A quiet collection that only the large comparison covers, and upstream's revision, which its mirror has not reached.
async fn start_with_a_large_collection(seed: u64) -> (World, ResourceVersion) {
    let world = World::proving(seed, |settings| settings.shape.config_maps = 1_001).await;
    world.wait_for_sync(&world.collection("configmaps")).await;
    let head = world.touch_node();
    (world, head)
}

#[tokio::test(start_paused = true)]
async fn a_lone_list_does_not_wait_for_a_slow_comparison() {
    let (world, head) = start_with_a_large_collection(102).await;
    let maps = world.collection("configmaps");
    let feed = world.sim.instance(world.feed_instance(&maps).await);
    feed.throttle_only(RequestFilter::both("list", maps.id), Some(10_000));
    let list = world.client.get(&Selection::all(&maps).path("limit=1")).await;
    assert_eq!((list.code, list.answered_by()), (200, "mirror; catch-up"));
    assert!(maps.items(&list).0.at() >= head);
}

#[tokio::test(start_paused = true)]
async fn a_lone_list_is_passed_if_its_comparison_is_forbidden() {
    let (world, _) = start_with_a_large_collection(103).await;
    world.sim.with_users(|users| users.set(WEIR, User::named("weir")));
    let list = world.client.get("/api/v1/configmaps?limit=1").await;
    assert_eq!((list.code, list.answered_by()), (200, "passed; freshness"));
}

#[tokio::test(start_paused = true)]
async fn a_lone_list_gets_the_apiservers_own_rejection_if_that_rejects_all_lists() {
    let (world, _) = start_with_a_large_collection(104).await;
    let lists = RequestFilter::both("list", world.collection("configmaps").id);
    for instance in 0..2 {
        world.sim.instance(instance).refuse(lists.clone(), u32::MAX, 429);
    }
    let list = world.client.get("/api/v1/configmaps?limit=1").await;
    assert_eq!((list.code, list.answered_by()), (429, "passed; freshness"));
}

#[tokio::test(start_paused = true)]
async fn a_proof_does_not_use_up_the_timeout_of_a_list() {
    let world = World::proving(101, |_| {}).await;
    let maps = world.collection("configmaps");
    world.sim.instance(world.feed_instance(&maps).await).mute(maps.id);
    world.create("team-0", "unseen");
    let list = world.client.get(&Selection::all(&maps).path("timeout=2900ms")).await;
    assert_eq!((list.code, list.answered_by()), (200, "passed; freshness"));
}

#[tokio::test(start_paused = true)]
async fn a_comparison_asks_for_little_more_than_the_mirror_holds() {
    let world = World::proving(100, |_| {}).await;
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    let mark = world.mark();
    world.touch_node();
    let list = world.client.get(&Selection::all(&maps).path("")).await.assert_mirrored();
    let objects = maps.items(&list).1.len();
    let limits = world.sized_comparisons(&maps.path(None), mark);
    assert!(
        matches!(limits[..], [limit] if (objects + 16..objects + 32).contains(&limit)),
        "{objects}: {limits:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn successive_clients_of_one_namespace_share_probes() {
    let world = World::proving(89, |_| {}).await;
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    let named = Selection::all(&maps).in_namespace("team-0").named("settings-0");
    let path = named
        .path("watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true");
    let (mark, started_at) = (world.mark(), Instant::now());
    for _ in 0..10 {
        let head = world.touch_node();
        let callers = (0..20).map(|_| world.client.watch(&path));
        for mut stream in futures_util::future::join_all(callers).await {
            let lines = stream.initial_lines().await;
            let Event::Bookmark { at, .. } = Event::parse(lines.last().unwrap()) else { panic!("no end") };
            assert!(stream.is_mirrored() && at >= head);
        }
    }
    let upstream_requests = world.since(mark);
    let lists =
        upstream_requests.iter().filter(|line| line.uri.contains("/team-0/") && line.verb == "list").count();
    let max = 11.0 + (Instant::now() - started_at).as_secs_f64() * 10.0;
    assert!(lists as f64 <= max, "{lists} lists for 200 callers, {max} at most");
}

#[tokio::test(start_paused = true)]
async fn a_rejected_probe_falls_back_to_other_proofs() {
    let world = World::proving(92, |_| {}).await;
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    let (resource, mark) = (world.sim.resource("configmaps").unwrap(), world.mark());
    let codes = [429, 400, 500];
    for code in codes {
        let head = world.touch_node();
        world.sim.instance(world.feed_instance(&maps).await).refuse(
            RequestFilter::both("list", resource),
            1,
            code,
        );
        let list = world.client.get(&Selection::all(&maps).path("")).await.assert_mirrored();
        assert!(maps.items(&list).0.at() >= head, "{code}");
    }
    let refused = world.since(mark).into_iter().map(|line| line.code).filter(|code| codes.contains(code));
    assert_eq!(refused.collect::<Vec<_>>(), codes, "a rejected probe must not be retried");
}

#[tokio::test(start_paused = true)]
async fn named_reads_in_a_large_namespace_are_probed_by_name() {
    let world = World::proving(93, |settings| {
        settings.shape.config_maps = 3_300;
    })
    .await;
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    let head = world.touch_node();
    let paths = (0..20).map(|number| {
        let named = Selection::all(&maps).in_namespace("team-0").named(&format!("settings-{}", 3 * number));
        named.path("")
    });
    let paths: Vec<_> = paths.collect();
    for list in futures_util::future::join_all(paths.iter().map(|path| world.client.get(path))).await {
        assert_eq!((list.code, list.answered_by()), (200, "mirror; comparison"));
        let (meta, items) = maps.items(&list);
        assert!(meta.at() >= head && items.len() == 1);
    }
}

#[tokio::test(start_paused = true)]
async fn clients_that_arrive_during_a_catch_up_watch_share_it() {
    let world = World::proving(90, |settings| {
        settings.shape.config_maps = 1_100;
    })
    .await;
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    let (mark, path, started_at) = (world.mark(), Selection::all(&maps).path("limit=1"), Instant::now());
    let callers = (0..50).map(async |number| {
        tokio::time::sleep_until(started_at + number * Duration::from_millis(50)).await;
        let head = world.touch_node();
        let list = world.client.get(&path).await;
        assert_eq!((list.code, list.is_mirrored()), (200, true), "{number}: {}", list.answered_by());
        assert!(maps.items(&list).0.at() >= head);
    });
    futures_util::future::join_all(callers).await;
    let is_catch_up = |line: &&RequestLine| line.verb == "watch" && line.uri.ends_with("timeoutSeconds=3");
    let watches = world.since(mark).iter().filter(is_catch_up).count();
    assert!((1..=10).contains(&watches), "{watches} catch-up watches for 50 callers in 3 s");
}

/// Whether the header names a proof.
fn names_proof(answered_by: &str) -> bool {
    ["mirror; revision", "mirror; comparison", "mirror; catch-up"].contains(&answered_by)
}

/// The number of proofs with these labels for ConfigMaps, according to the metrics.
fn proofs(world: &World, labels: &str) -> usize {
    let mut registry = prometheus_client::registry::Registry::default();
    world.mirrors.register(&mut registry);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    let counts = text.lines().filter(|line| line.starts_with(r#"proofs_total{resource="configmaps""#));
    let counts = counts.filter(|line| line.contains(labels));
    counts.map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bw03_a_consistent_watch_list_includes_acknowledged_writes() {
    let world = World::proving(83, |_| {}).await;
    let maps = world.collection("configmaps");
    let selection = Selection::all(&maps).in_namespace("team-1");
    let query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    for round in 0..30 {
        let name = format!("fresh-{round}");
        let written = world.create("team-1", &name);
        let mut stream = world.client.watch(&selection.path(query)).await;
        let lines = stream.initial_lines().await;
        let names = |line: &&Bytes| matches!(Event::parse(line), Event::Change(seen) if seen.version.key.name() == name);
        assert_eq!(lines.iter().filter(names).count(), 1, "{name}");
        let Event::Bookmark { at, .. } = Event::parse(lines.last().unwrap()) else { panic!("no end") };
        assert!(at >= written);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cs08_consistent_gets_include_acknowledged_writes() {
    let world = World::proving(84, |_| {}).await;
    let maps = world.collection("configmaps");
    let path = "/api/v1/namespaces/team-0/configmaps/a";
    let missing = world.client.get(&format!("{path}?resourceVersion=0")).await;
    assert_eq!((missing.code, missing.answered_by()), (404, "passed; not found here"));
    for round in 0..30 {
        let written = if round == 0 {
            world.create("team-0", "a")
        } else {
            world.patch("team-0", "a", &format!(r#"{{"data":{{"n":"{round}"}}}}"#))
        };
        let unset = world.client.get(path).await;
        assert_eq!(unset.answered_by(), "passed; freshness");
        let not_older = world.client.get(&format!("{path}?resourceVersion={written}")).await;
        for get in [&unset, &not_older] {
            assert_eq!(get.code, 200, "{}", get.text());
            assert_eq!(get.json()["metadata"]["resourceVersion"], written.to_string());
        }
        world.wait_for_sync(&maps).await;
        let any = world.client.get(&format!("{path}?resourceVersion=0")).await.assert_mirrored();
        assert_eq!(any.text(), unset.text());
    }
    world.delete("team-0", "a");
    assert_eq!(world.client.get(path).await.code, 404);
}

/// A name in a probe is escaped according to the field selector grammar.
#[tokio::test(start_paused = true)]
async fn a_name_is_escaped_in_a_probe() {
    let world = World::proving(87, |_| {}).await;
    world.sim.take_requests();
    world.touch_node();
    let path = "/api/v1/namespaces/team-0/configmaps?fieldSelector=metadata.name%3Da%5C%2Cb%5C%3Dc";
    world.client.get(path).await.assert_consistent();
    let upstream_requests = world.sim.take_requests();
    let named: Vec<_> =
        upstream_requests.iter().filter(|line| line.uri.contains("metadata.name%3Da")).collect();
    assert!(!named.is_empty() && named.iter().all(|line| line.code == 200), "{named:?}");
}

#[tokio::test(start_paused = true)]
async fn rf08_a_future_revision_times_out_with_resource_version_too_large() {
    let world = World::proving(85, |_| {}).await;
    let maps = world.collection("configmaps");
    let beyond = world.head().get() + 1_000;
    let query = format!("resourceVersion={beyond}&resourceVersionMatch=NotOlderThan");
    let started_at = Instant::now();
    let path = Selection::all(&maps).path(&query);
    let watch_list = Selection::all(&maps)
        .path(&format!("{query}&watch=1&sendInitialEvents=true&allowWatchBookmarks=true"));
    let (list, stream) = tokio::join!(world.client.get(&path), world.client.watch(&watch_list));
    assert!(started_at.elapsed() >= Duration::from_millis(2_900), "{:?}", started_at.elapsed());
    list.assert_status(504, "Timeout");
    let status = list.json();
    assert_eq!(status["details"]["causes"][0]["reason"], "ResourceVersionTooLarge", "{status}");
    assert_eq!(list.headers["retry-after"], "1");
    let events = stream.read_to_end().await;
    assert_eq!(events, [Event::Error { code: 504, reason: "Timeout".to_owned() }, Event::End]);
    // A revision that arrives before the timeout is waited for.
    let soon = world.head().get() + 2;
    let path =
        Selection::all(&maps).path(&format!("resourceVersion={soon}&resourceVersionMatch=NotOlderThan"));
    let write = async {
        world.create("team-0", "one");
        world.create("team-0", "two");
    };
    let (list, ()) = tokio::join!(world.client.get(&path), write);
    assert!(maps.items(&list.assert_mirrored()).0.at().get() >= soon);
}
