//! Watches: concurrent selections, resumes at arbitrary revisions, bookmarks and termination.

use std::time::Duration;

use futures_util::future::join_all;
use weir_core::ResourceVersion;
use weir_core::message::EventKind;
use weir_sim::Seed;
use weir_tests::checker::{Item, Watch};

use crate::client::Protocol;
use crate::oracle::{HashRange, Selection};
use crate::stream::Event;
use crate::watcher::{ResumePolicy, SyncMode, Watcher};
use crate::world::World;

/// Twenty selections across three collections.
fn selections(world: &World) -> Vec<Selection> {
    let (pods, maps) = (world.collection("pods"), world.collection("configmaps"));
    let gauges = world.collection("gauges.metering.weir.test");
    let all = Selection::all;
    let range = |from, to| HashRange { from, to };
    vec![
        all(&pods),
        all(&pods).in_namespace("team-0"),
        all(&pods).in_namespace("team-1").tier("front"),
        all(&pods).tier("front"),
        all(&pods).tier("middle"),
        all(&pods).not_tier("back"),
        all(&pods).on_node("node-1"),
        all(&pods).on_node("node-2").tier("back"),
        all(&pods).uids(range(0, 4)),
        all(&pods).uids(range(4, 16)),
        all(&pods).namespaces(range(0, 8)).tier("front"),
        all(&pods).in_namespace("nowhere"),
        all(&maps),
        all(&maps).in_namespace("team-0").named("settings-0"),
        all(&maps).named("settings-1"),
        all(&maps).uids(range(3, 11)).tier("back"),
        all(&gauges),
        all(&gauges).with_unit("ms"),
        all(&gauges).uids(range(0, 8)),
        all(&gauges).namespaces(range(2, 14)),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wr04_watches_that_resume_anywhere_see_every_event_once() {
    let world = World::start(21).await;
    let churn = world.start_churn(Duration::from_millis(1));
    let mark = world.mark();
    let mut watchers = Vec::new();
    for (index, selection) in selections(&world).into_iter().enumerate() {
        let start = if index % 2 == 0 { SyncMode::List } else { SyncMode::Stream };
        let resumes = if index % 3 == 0 { ResumePolicy::WhenEnded } else { ResumePolicy::Often };
        watchers.push(Watcher::start(&world, selection, start, resumes, index as u64).await);
    }
    let after = world.head().get() + 500;
    for revision in after - 499..=after {
        world.until("another change", || world.head().get() >= revision).await;
    }
    churn.stop(&world).await;
    let oracles: Vec<_> = ["pods", "configmaps", "gauges.metering.weir.test"]
        .map(|name| world.collection(name).oracle(&world.sim))
        .into();
    let (mut events, mut resumes) = (0, 0);
    for (index, watcher) in watchers.into_iter().enumerate() {
        let oracle = &oracles[match index {
            0..12 => 0,
            12..16 => 1,
            _ => 2,
        }];
        let observed = watcher.finish(&world, oracle).await;
        assert_eq!((observed.rounds.len(), observed.breaks), (1, 0), "a watcher was disrupted");
        (events, resumes) = (events + observed.events(), resumes + observed.resumes);
    }
    println!("{events} events, {resumes} resumes");
    assert!(events > 500 && resumes > 60, "too few events or resumes for a meaningful test");
    world.assert_no_passthrough(mark);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wr02_a_watch_from_any_revision_in_the_window_gets_all_later_events() {
    let world = World::start(20).await;
    let (pods, first) = (world.collection("pods"), world.head().get());
    world.churn(200);
    world.wait_for_sync(&pods).await;
    let churn = world.start_churn(Duration::from_millis(2));
    let mut seed = Seed::new(20);
    let selections = [
        Selection::all(&pods),
        Selection::all(&pods).tier("back"),
        Selection::all(&pods).in_namespace("team-2"),
    ];
    let mut streams = Vec::new();
    for _ in 0..60 {
        let selection = seed.pick(&selections).unwrap().clone();
        let reached = world.mirror(&pods).window().unwrap().frontier.get();
        let after = first + seed.below((reached - first + 1) as usize) as u64;
        let path = selection.path(&format!("watch=1&resourceVersion={after}"));
        let stream = world.client.watch(&path).await.assert_mirrored();
        streams.push((selection, Watch::starting_at(ResourceVersion::new(after)), stream));
        // Drop some without reading them.
        if seed.percent(30) {
            streams.swap_remove(seed.below(streams.len()));
        }
    }
    churn.stop(&world).await;
    let oracle = pods.oracle(&world.sim);
    // Read concurrently: an unread stream uses up the shared connection's window.
    let read = streams.into_iter().map(async |(selection, mut watch, mut stream)| {
        watch.complete_to = oracle.last_event(&selection, watch.after).unwrap_or_default();
        while watch.position() < watch.complete_to {
            watch.items.push(Item::Event(stream.change().await));
        }
        oracle.check_watch(&selection, &watch);
    });
    join_all(read).await;
}

#[tokio::test(start_paused = true)]
async fn bw08_bookmarks_are_correct_and_sent_only_on_request() {
    let world = World::start(28).await;
    let pods = world.collection("pods");
    let churn = world.start_churn(Duration::from_millis(5));
    let mut streams = Vec::new();
    for selection in [
        Selection::all(&pods),
        Selection::all(&pods).tier("front"),
        Selection::all(&pods).in_namespace("nowhere"),
        Selection::all(&pods).uids(HashRange { from: 15, to: 16 }).named("absent"),
    ] {
        for bookmark_option in ["", "&allowWatchBookmarks=true"] {
            let after = world.mirror(&pods).window().unwrap().frontier;
            let path =
                selection.path(&format!("watch=1&resourceVersion={after}&timeoutSeconds=4{bookmark_option}"));
            let stream = world.client.watch(&path).await.assert_mirrored();
            streams.push((selection.clone(), bookmark_option, after, stream));
        }
    }
    let read = streams.into_iter().map(async |(selection, bookmark_option, after, stream)| {
        (selection, bookmark_option, after, stream.read_to_end().await)
    });
    let read = join_all(read).await;
    churn.stop(&world).await;
    let oracle = pods.oracle(&world.sim);
    for (selection, bookmark_option, after, events) in read {
        assert_eq!(events.last(), Some(&Event::End));
        let is_plain = |event: &&Event| matches!(event, Event::Bookmark { is_initial_events_end: false, .. });
        let bookmarks = events.iter().filter(is_plain).count();
        // An early bookmark is allowed, and is followed by the regular one.
        let expected = if bookmark_option.is_empty() { 0..=0 } else { 1..=2 };
        assert!(expected.contains(&bookmarks), "{bookmarks} of {selection:?}{bookmark_option}");
        let items = events.iter().filter_map(Event::item).collect();
        oracle.check_watch(&selection, &Watch { after, items, complete_to: after });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bw01_a_watch_list_equals_upstream_byte_for_byte() {
    let world = World::start(22).await;
    world.churn(100);
    let query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true\
                 &resourceVersion=";
    for name in ["pods", "gauges.metering.weir.test"] {
        let collection = world.collection(name);
        world.wait_for_sync(&collection).await;
        for selection in [
            Selection::all(&collection),
            Selection::all(&collection).in_namespace("team-1").tier("front"),
            Selection::all(&collection).in_namespace("nowhere"),
        ] {
            let path = selection.path(&format!("{query}0"));
            let ours = world.client.watch(&path).await.assert_mirrored().initial_lines().await;
            let end = Event::parse(ours.last().unwrap());
            let Event::Bookmark { at, .. } = end else { panic!("{end:?}") };
            let path = selection.path(&format!("{query}{at}"));
            let theirs = world.upstream(1).watch(&path).await.initial_lines().await;
            assert_eq!(ours, theirs, "{path}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn se02_entering_and_leaving_a_selection_matches_upstream() {
    let world = World::start(23).await;
    let maps = world.collection("configmaps");
    let selection = Selection::all(&maps).in_namespace("team-0").tier("front").named("a");
    let before = world.head();
    world.create("team-0", "a");
    for patch in [
        r#"{"data":{"n":"1"}}"#,
        r#"{"metadata":{"labels":{"tier":"back"}}}"#,
        r#"{"data":{"n":"2"}}"#,
        r#"{"metadata":{"labels":{"tier":"front"}}}"#,
    ] {
        world.patch("team-0", "a", patch);
    }
    world.delete("team-0", "a");
    world.create("team-0", "a");
    let path = selection.path(&format!("watch=1&resourceVersion={before}"));
    let mut ours = world.client.watch(&path).await.assert_mirrored();
    let mut theirs = world.upstream(0).watch(&path).await;
    let mut kinds = Vec::new();
    for _ in 0..6 {
        let line = ours.line().await.unwrap();
        assert_eq!(line, theirs.line().await.unwrap());
        let Event::Change(seen) = Event::parse(&line) else { panic!("{line:?}") };
        kinds.push(seen.kind);
    }
    let (added, modified, deleted) = (EventKind::Added, EventKind::Modified, EventKind::Deleted);
    assert_eq!(kinds, [added, modified, deleted, added, deleted, added]);
}

#[tokio::test(start_paused = true)]
async fn wr13_a_recreated_name_is_a_new_object() {
    let world = World::start(24).await;
    let maps = world.collection("configmaps");
    let selection = Selection::all(&maps).named("a");
    let before = world.head();
    let mut stream = world
        .client
        .watch(&selection.path(&format!("watch=1&resourceVersion={before}")))
        .await
        .assert_mirrored();
    let mut watch = Watch::starting_at(before);
    for _ in 0..100 {
        world.create("team-0", "a");
        watch.complete_to = world.delete("team-0", "a");
        watch.items.extend(stream.next().await.item());
    }
    for _ in 0..100 {
        watch.items.extend(stream.next().await.item());
    }
    maps.oracle(&world.sim).check_watch(&selection, &watch);
}

#[tokio::test(start_paused = true)]
async fn cs07_a_watch_ahead_of_its_mirror_stays_open_and_gets_what_follows() {
    let world = World::start(25).await;
    let maps = world.collection("configmaps");
    // Writes to other resources move upstream's revision past the ConfigMap mirror's.
    world.churn(50);
    let at = world.touch_node();
    assert!(world.mirror(&maps).window().unwrap().frontier < at);
    let selection = Selection::all(&maps);
    let mut stream =
        world.client.watch(&selection.path(&format!("watch=1&resourceVersion={at}"))).await.assert_mirrored();
    let written = world.create("team-0", "late");
    assert_eq!(stream.change().await.version.rv, written);
}

#[tokio::test(start_paused = true)]
async fn cs05_a_watch_beyond_upstream_ends_with_410() {
    let world = World::start(26).await;
    let pods = world.collection("pods");
    let beyond = ResourceVersion::new(world.head().get() + 1_000);
    let stream =
        world.client.watch(&Selection::all(&pods).path(&format!("watch=1&resourceVersion={beyond}"))).await;
    let rest = stream.assert_mirrored().read_to_end().await;
    assert_eq!(rest, [Event::Error { code: 410, reason: "Expired".to_owned() }, Event::End]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_ends_watches_cleanly_and_leaves_no_task() {
    let mut world = World::start(29).await;
    let pods = world.collection("pods");
    let mut streams = Vec::new();
    for protocol in [Protocol::Http1, Protocol::Http2] {
        let path = Selection::all(&pods).path(&format!("watch=1&resourceVersion={}", world.head()));
        streams.push(world.client.with_protocol(protocol).watch(&path).await.assert_mirrored());
    }
    let left = world.stop().await;
    assert_eq!(left, Vec::<String>::new());
    for stream in streams {
        assert_eq!(stream.read_to_end().await, [Event::End]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_protocols_carry_the_same_watch() {
    let world = World::start(27).await;
    let selection = Selection::all(&world.collection("configmaps"));
    let path = selection.path(&format!("watch=1&resourceVersion={}&timeoutSeconds=300", world.head()));
    for protocol in [Protocol::Http1, Protocol::Http2] {
        let client = world.client.with_protocol(protocol);
        let mut stream = client.watch(&path).await.assert_mirrored();
        let name = format!("{protocol:?}").to_lowercase();
        let written = world.create("team-0", &name);
        loop {
            if stream.change().await.version.rv == written {
                break;
            }
        }
    }
}
