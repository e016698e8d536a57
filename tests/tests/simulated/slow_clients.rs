//! Clients that stop reading or disconnect do not affect others, and their resources are released.

use std::time::Duration;

use bytes::Bytes;
use weir_tests::checker::{ObservedList, Watch};

use crate::client::Protocol;
use crate::oracle::{Collection, Selection};
use crate::stream::{Event, WatchStream};
use crate::watcher::{ResumePolicy, SyncMode, Watcher};
use crate::world::{Settings, World};

/// An object size at which a few objects overflow every buffer on the path.
const LARGE: usize = 256 << 10;

/// Writes a large value to a ConfigMap `times` times.
fn write_large(world: &World, name: &str, times: usize) {
    for time in 0..times {
        let patch = format!(r#"{{"data":{{"n":"{time}","large":"{}"}}}}"#, "x".repeat(LARGE));
        world.patch("team-0", name, &patch);
    }
}

/// Reads and checks a watch up to its last event or a 410. Returns whether it got the 410.
async fn read_until_expired(
    world: &World,
    mut stream: WatchStream,
    mut watch: Watch,
    selection: &Selection,
) -> bool {
    let oracle = selection.collection.oracle(&world.sim);
    let target = oracle.last_event(selection, watch.after).expect("something was written");
    while watch.position() < target {
        match stream.next().await {
            event @ (Event::Change(_) | Event::Bookmark { .. }) => watch.items.extend(event.item()),
            Event::Error { code: 410, .. } => {
                oracle.check_watch(selection, &watch);
                return true;
            }
            event => panic!("{event:?}"),
        }
    }
    watch.complete_to = target;
    oracle.check_watch(selection, &watch);
    false
}

/// Opens a watch that is not read, and a healthy watcher of the same selection.
async fn stalled(world: &World, maps: &Collection) -> (WatchStream, Watch, Watcher, Selection) {
    world.create("team-0", "large");
    world.wait_for_sync(maps).await;
    let after = world.head();
    let selection = Selection::all(maps).in_namespace("team-0");
    let path = selection.path(&format!("watch=1&resourceVersion={after}"));
    let stream = world.client.with_small_window().watch(&path).await.assert_mirrored();
    let healthy = Watcher::start(world, selection.clone(), SyncMode::List, ResumePolicy::WhenEnded, 1).await;
    (stream, Watch::starting_at(after), healthy, selection)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ov01_a_stalled_watch_gets_every_event_later() {
    let world = World::start(51).await;
    let maps = world.collection("configmaps");
    let (stream, watch, healthy, selection) = stalled(&world, &maps).await;
    write_large(&world, "large", 12);
    let observed = healthy.finish(&world, &maps.oracle(&world.sim)).await;
    assert_eq!((observed.rounds.len(), observed.breaks), (1, 0), "the healthy watcher was disrupted");
    assert!(
        !read_until_expired(&world, stream, watch, &selection).await,
        "the window must cover the stalled watch"
    );
}

#[tokio::test(start_paused = true)]
async fn ov01_a_watch_stalled_beyond_the_window_gets_410() {
    let world = World::with(52, Settings::use_small_window).await;
    let maps = world.collection("configmaps");
    let (stream, watch, healthy, selection) = stalled(&world, &maps).await;
    // More than the hub's 8 MiB.
    for _ in 0..8 {
        write_large(&world, "large", 6);
        world.wait_for_sync(&maps).await;
        let position = world.head();
        world.until("the healthy watcher catches up", || healthy.position() >= position).await;
    }
    let observed = healthy.finish(&world, &maps.oracle(&world.sim)).await;
    assert_eq!((observed.rounds.len(), observed.breaks), (1, 0), "the healthy watcher was disrupted");
    assert!(read_until_expired(&world, stream, watch, &selection).await, "expected 410 beyond the window");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ov06_a_stalled_list_blocks_no_other_client_and_stays_consistent() {
    let world = World::start(53).await;
    let maps = world.collection("configmaps");
    for number in 0..8 {
        let name = format!("large-{number}");
        world.create("team-0", &name);
        write_large(&world, &name, 1);
    }
    world.wait_for_sync(&maps).await;
    let selection = Selection::all(&maps).in_namespace("team-0");
    let path = selection.path("resourceVersion=0");
    let mut stalled = Vec::new();
    for _ in 0..3 {
        stalled.push(world.client.with_small_window().open(&path).await);
    }
    let watcher =
        Watcher::start(&world, Selection::all(&maps), SyncMode::Stream, ResumePolicy::WhenEnded, 1).await;
    for number in 0..8 {
        world.delete("team-0", &format!("large-{number}"));
    }
    world.churn(100);
    let oracle = maps.oracle(&world.sim);
    watcher.finish(&world, &oracle).await;
    world.client.get(&path).await.assert_mirrored();
    for response in stalled {
        let list = response.buffer().await.assert_mirrored();
        assert!(list.body.len() > 8 * LARGE);
        let (meta, items) = maps.items(&list);
        oracle.check_list(&selection, &ObservedList { at: meta.at(), items, ..ObservedList::default() });
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_is_aborted_when_its_revision_is_evicted() {
    let world = World::with(56, Settings::use_small_window).await;
    let maps = world.collection("configmaps");
    // More than one snapshot chunk, so that the last is read after its revision is evicted.
    for number in 0..2_300 {
        world.create("team-0", &format!("small-{number:04}"));
    }
    world.create("team-0", "a");
    write_large(&world, "a", 1);
    world.wait_for_sync(&maps).await;
    let response =
        world.client.with_small_window().open(&Selection::all(&maps).path("resourceVersion=0")).await;
    for round in 0..20 {
        world.patch("team-1", "settings-1", &format!(r#"{{"data":{{"round":"{round}"}}}}"#));
        world.wait_for_sync(&maps).await;
    }
    assert!(response.try_buffer().await.is_none(), "the list must be aborted");
}

/// Opens varied requests on many connections and abandons them in different ways. Returns the number of
/// interests that were open.
async fn open_and_abandon(world: &World, collections: &[Collection], count: usize) -> usize {
    let client = world.client.with_new_connection();
    let mut in_flight = Vec::new();
    for (index, collection) in collections.iter().cycle().take(count).enumerate() {
        let client = if index % 2 == 0 { client.with_new_connection() } else { client.clone() };
        let selection = match index % 3 {
            0 => Selection::all(collection),
            1 => Selection::all(collection).tier("front"),
            _ => Selection::all(collection).named(&format!("name-{index}")),
        };
        let query = match index % 4 {
            0 => "watch=1&resourceVersion=0",
            1 => "watch=1&resourceVersion=0&sendInitialEvents=true&resourceVersionMatch=NotOlderThan",
            2 => "resourceVersion=0",
            _ => "watch=1",
        };
        let response = client.open(&selection.path(query)).await;
        in_flight.push((client, response));
    }
    let passed = client.open("/api/v1/services?watch=1").await;
    let open = collections.iter().map(|collection| world.interests(collection)).sum();
    let mut rest = Vec::new();
    for (index, (client, response)) in in_flight.into_iter().enumerate() {
        match index % 3 {
            0 => client.disconnect(),
            1 => drop(response),
            _ => rest.push(response),
        }
    }
    client.disconnect();
    drop((rest, passed));
    open
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ov08_disconnected_clients_leak_no_interest_or_task() {
    let world = World::start(54).await;
    let collections = ["pods", "configmaps", "nodes"].map(|name| world.collection(name));
    let interests = || collections.iter().map(|collection| world.interests(collection)).sum::<usize>();
    // Allow for pooled upstream connections and those to the shard nodes. Leaking a task for every fourth
    // client would exceed this.
    let max = world.lifecycle.len() + 24 + world.kept_connections();
    for count in [12, 96] {
        assert!(open_and_abandon(&world, &collections, count).await > 3);
        world.until("no interest is left", || interests() == 0).await;
        world.until("no task is left", || world.lifecycle.len() <= max).await;
    }
}

#[tokio::test(start_paused = true)]
async fn cl08_hundreds_of_watches_on_one_connection_leave_room_for_other_requests() {
    let world = World::start(55).await;
    let maps = world.collection("configmaps");
    let mut streams = Vec::new();
    for number in 0..300 {
        let selection = Selection::all(&maps).named(&format!("settings-{}", number % 12));
        let path = selection.path(&format!("watch=1&resourceVersion={}", world.head()));
        streams.push(world.client.watch(&path).await.assert_mirrored());
    }
    assert_eq!(world.interests(&maps), 12);
    world.client.get(&Selection::all(&maps).path("resourceVersion=0")).await.assert_mirrored();
    let created =
        world.client.send("POST", "/api/v1/namespaces/team-0/configmaps", BODY).await.buffer().await;
    assert_eq!(created.code, 201, "{}", created.text());
    let written = world.patch("team-0", "settings-0", r#"{"data":{"n":"1"}}"#);
    for stream in streams.iter_mut().step_by(12) {
        assert_eq!(stream.change().await.version.rv, written);
    }
}

/// The h2 client closes a connection after a hundred empty DATA frames.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cl08_short_watches_do_not_close_a_shared_connection() {
    let world = World::start(57).await;
    let maps = world.collection("configmaps");
    let client = world.client.with_new_connection();
    let resume = Selection::all(&maps).path(&format!("watch=1&resourceVersion={}", world.head()));
    let mut other = client.watch(&resume).await.assert_mirrored();
    // An empty frame could follow the initial events, or come at the end. No event has to beat the timeout.
    let (mut listed, mut brief) = (Vec::new(), Vec::new());
    let initial = Selection::all(&maps).path("watch=1&resourceVersion=0");
    for _ in 0..150 {
        listed.push(client.watch(&initial).await.assert_mirrored());
        brief.push(client.watch(&format!("{resume}&timeoutSeconds=1")).await.assert_mirrored());
    }
    for stream in brief {
        assert_eq!(stream.read_to_end().await, [Event::End]);
    }
    let written = world.create("team-0", "later");
    for mut stream in listed {
        for _ in 0..12 {
            stream.change().await;
        }
        assert_eq!(stream.change().await.version.rv, written);
    }
    assert_eq!(other.change().await.version.rv, written);
}

const BODY: Bytes =
    Bytes::from_static(br#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"made"}}"#);

#[tokio::test(start_paused = true)]
async fn the_write_timeout_aborts_unread_responses_but_not_idle_watches() {
    let world = World::with(57, |settings| {
        settings.mirrors = vec!["nodes"];
        settings.write_timeout = Duration::from_millis(800);
    })
    .await;
    let maps = world.collection("configmaps");
    let selection = Selection::all(&maps).in_namespace("team-0");
    let watch = format!("watch=1&resourceVersion={}", world.head());
    let mut idle = world
        .client
        .with_new_connection()
        .watch(&Selection::all(&world.collection("nodes")).path(&watch))
        .await;
    let mut passed = world
        .client
        .with_new_connection()
        .watch(&selection.clone().in_namespace("team-1").path(&watch))
        .await;
    assert!(idle.is_mirrored() && !passed.is_mirrored());
    // More than two sockets can buffer.
    for number in 0..80 {
        let name = format!("large-{number}");
        world.create("team-0", &name);
        write_large(&world, &name, 1);
    }
    let connections = || world.metric("weir_client_connections");
    let before = connections();
    for (number, protocol) in [Protocol::Http1, Protocol::Http2].into_iter().enumerate() {
        let client = world.client.with_protocol(protocol).with_small_window();
        let unread = client.open(&selection.path("")).await;
        assert_eq!(unread.code, 200);
        let write_timeouts = || world.metric("weir_client_answers_unread_total");
        world.until("the write times out", || write_timeouts() == (number + 1) as f64).await;
        world.until("its connection ends", || connections() == before).await;
        assert!(unread.try_buffer().await.is_none(), "{protocol:?}: a truncated list ended cleanly");
    }
    world.create("team-1", "late");
    passed.change().await;
    world.touch_node();
    idle.change().await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_outlasts_the_write_timeout_from_a_mirror_and_from_upstream() {
    for mirrored in ["configmaps", "nodes"] {
        let world = World::with(58, |settings| {
            settings.mirrors = vec![mirrored];
            settings.write_timeout = Duration::from_millis(400);
        })
        .await;
        for number in 0..40 {
            world.create("team-0", &format!("large-{number}"));
            write_large(&world, &format!("large-{number}"), 1);
        }
        let path = "/api/v1/namespaces/team-0/configmaps";
        let mut paused = world.client.with_small_window().watch(&format!("{path}?watch=1")).await;
        assert_eq!(paused.is_mirrored(), mirrored == "configmaps");
        // Two lists in turn show that the timeout has passed for the watch too.
        for aborted in [1.0, 2.0] {
            let _unread = world.client.with_small_window().open(path).await;
            world
                .until("a list times out", || world.metric("weir_client_answers_unread_total") >= aborted)
                .await;
        }
        let last = world.create("team-0", "last");
        while paused.change().await.version.rv != last {}
    }
}
