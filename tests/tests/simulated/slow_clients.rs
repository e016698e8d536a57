//! Clients that do not read, and clients that are gone: neither costs anyone else anything, and what they held is given back.

use std::time::Duration;

use bytes::Bytes;
use weir_tests::checker::{ObservedList, Watch};

use crate::client::Protocol;
use crate::oracle::{Collection, Selection};
use crate::stream::{Event, WatchStream};
use crate::watcher::{ResumePolicy, SyncMode, Watcher};
use crate::world::{Settings, World};

/// Enough that no buffer on the way holds a few of them.
const LARGE: usize = 256 << 10;

/// Writes a config map that is large so many times.
fn write_large(world: &World, name: &str, times: usize) {
    for time in 0..times {
        let patch = format!(r#"{{"data":{{"n":"{time}","large":"{}"}}}}"#, "x".repeat(LARGE));
        world.patch("team-0", name, &patch);
    }
}

/// Reads on until the last event of the choice or a reset, and judges what came; whether it was a reset.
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

/// A watch that is open and not read, and one like it that is.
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
async fn ov01_a_watch_that_is_not_read_for_long_gets_every_event_later() {
    let world = World::start(51).await;
    let maps = world.collection("configmaps");
    let (stream, watch, healthy, selection) = stalled(&world, &maps).await;
    write_large(&world, "large", 12);
    let observed = healthy.finish(&world, &maps.oracle(&world.sim)).await;
    assert_eq!((observed.rounds.len(), observed.breaks), (1, 0), "the other one is no slower");
    assert!(!read_until_expired(&world, stream, watch, &selection).await, "the window has it all");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ov01_a_watch_that_is_not_read_for_too_long_is_told_so() {
    let world = World::with(52, Settings::use_small_window).await;
    let maps = world.collection("configmaps");
    let (stream, watch, healthy, selection) = stalled(&world, &maps).await;
    // More than the hub holds, which is 8 MiB.
    for _ in 0..8 {
        write_large(&world, "large", 6);
        world.wait_for_sync(&maps).await;
        let position = world.head();
        world.until("the other one reads on", || healthy.position() >= position).await;
    }
    let observed = healthy.finish(&world, &maps.oracle(&world.sim)).await;
    assert_eq!((observed.rounds.len(), observed.breaks), (1, 0), "the other one is no slower");
    assert!(read_until_expired(&world, stream, watch, &selection).await, "neither hub nor window has it all");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ov06_a_list_that_is_not_read_holds_up_nobody_and_stays_exact() {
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_whose_revision_goes_while_it_is_sent_breaks_off() {
    let world = World::with(56, Settings::use_small_window).await;
    let maps = world.collection("configmaps");
    // More than one piece of a snapshot, so that the end is read when the revision has gone.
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
    assert!(response.try_buffer().await.is_none(), "the end could not be read");
}

/// Opens requests of many kinds on many connections, and ends them in all the ways that clients end.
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
async fn ov08_clients_that_vanish_leave_nothing_behind() {
    let world = World::start(54).await;
    let collections = ["pods", "configmaps", "nodes"].map(|name| world.collection(name));
    let interests = || collections.iter().map(|collection| world.interests(collection)).sum::<usize>();
    // Connections to upstream are kept for the next request of their kind, and those to nodes that bulk goes over, one a node. A task
    // of each fourth client would be more.
    let max = world.lifecycle.len() + 24 + world.fleet.kept_connections();
    for count in [12, 96] {
        assert!(open_and_abandon(&world, &collections, count).await > 3);
        world.until("no interest is left", || interests() == 0).await;
        world.until("no task is left", || world.lifecycle.len() <= max).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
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

/// Clients that are careful, as this one is, end a connection on which a hundred frames without data came.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cl08_watches_that_come_and_go_leave_their_connection_to_others() {
    let world = World::start(57).await;
    let maps = world.collection("configmaps");
    let client = world.client.with_new_connection();
    let resume = Selection::all(&maps).path(&format!("watch=1&resourceVersion={}", world.head()));
    let mut other = client.watch(&resume).await.assert_mirrored();
    let path = Selection::all(&maps).path("watch=1&resourceVersion=0&timeoutSeconds=1");
    let mut brief = Vec::new();
    for _ in 0..150 {
        brief.push(client.watch(&path).await.assert_mirrored());
    }
    for stream in brief {
        let events = stream.read_to_end().await;
        assert_eq!((events.len(), events.last()), (13, Some(&Event::End)));
    }
    let written = world.create("team-0", "later");
    assert_eq!(other.change().await.version.rv, written);
}

const BODY: Bytes =
    Bytes::from_static(br#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"made"}}"#);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_that_nobody_reads_gives_up_what_it_holds_and_one_without_events_goes_on() {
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
    // More than the buffers of two sockets hold.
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
        world.until("it is given up", || write_timeouts() == (number + 1) as f64).await;
        world.until("its connection ends", || connections() == before).await;
        assert!(unread.try_buffer().await.is_none(), "{protocol:?}: half a list looks like a whole one");
    }
    world.create("team-1", "late");
    passed.change().await;
    world.touch_node();
    idle.change().await;
}
