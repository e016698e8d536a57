//! Idle connections, and connections whose peer vanished without closing them.

use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};
use weir_proxy::WRITE_TIMEOUT;

use crate::client::{Client, Protocol};
use crate::oracle::Selection;
use crate::relay::Relays;
use crate::stream::{Event, WatchStream};
use crate::world::World;

/// A resource that is not mirrored.
const PASSED: &str = "/api/v1/services";
/// The time within which a vanished peer must be detected.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(45);

/// Opens a watch over each HTTP version.
async fn both(world: &World, path: &str) -> Vec<WatchStream> {
    let mut streams = Vec::new();
    for protocol in [Protocol::Http1, Protocol::Http2] {
        streams.push(world.client.with_protocol(protocol).watch(path).await);
    }
    streams
}

/// Creates an object of the resource that is not mirrored.
async fn create_passed(world: &World, name: &str) {
    let body = format!(r#"{{"apiVersion":"v1","kind":"Service","metadata":{{"name":"{name}"}}}}"#);
    let path = "/api/v1/namespaces/team-0/services";
    assert_eq!(world.client.with_new_connection().send("POST", path, Bytes::from(body)).await.code, 201);
}

/// Waits up to `limit` for the next event.
async fn next_within(stream: &mut WatchStream, limit: Duration) -> Event {
    timeout(limit, stream.next_without_timeout()).await.expect("an event or the end")
}

#[tokio::test(start_paused = true)]
async fn cl06_idle_watches_stay_open() {
    let world = World::start(401).await;
    let maps = world.collection("configmaps");
    let query = format!("watch=1&resourceVersion={}&timeoutSeconds=3000", world.head());
    let mut mirrored = both(&world, &Selection::all(&maps).path(&query)).await;
    let mut passed = both(&world, &format!("{PASSED}?{query}")).await;
    assert!(mirrored.iter().all(WatchStream::is_mirrored) && !passed.iter().any(WatchStream::is_mirrored));
    let mark = world.mark();
    sleep(Duration::from_secs(1_200)).await;
    world.create("team-0", "after-all");
    create_passed(&world, "after-all").await;
    for stream in mirrored.iter_mut().chain(&mut passed) {
        let event = next_within(stream, DETECTION_TIMEOUT).await;
        assert!(matches!(event, Event::Change(_)), "{event:?}");
    }
    let watches: Vec<_> = world.since(mark).into_iter().filter(|line| line.verb == "watch").collect();
    let client_watches = watches.iter().filter(|line| line.user_agent == "weir-tests").count();
    assert_eq!(client_watches, 0, "a watch was opened again");
    // There are four mirrors, and upstream ends a watch after five minutes at the earliest. The watch of the
    // custom resource's APIService is renewed as rarely.
    let lasting = watches.iter().filter(|line| !line.uri.ends_with("timeoutSeconds=3"));
    let (api_service_watches, feed_watches): (Vec<_>, Vec<_>) =
        lasting.partition(|line| line.uri.contains("/apiservices?"));
    assert!(feed_watches.len() <= 4 * 4, "watches of feeds in 20 minutes: {feed_watches:#?}");
    assert!(api_service_watches.len() <= 4, "{api_service_watches:#?}");
}

#[tokio::test(start_paused = true)]
async fn bw09_the_bookmarks_of_an_idle_resource_pass_the_writes_to_others() {
    let world = World::start(409).await;
    let selection = Selection::all(&world.collection("configmaps"));
    let from = |at| selection.path(&format!("watch=1&allowWatchBookmarks=true&resourceVersion={at}"));
    let (mark, mut position) = (world.mark(), world.head());
    let mut stream = world.client.watch(&from(position)).await.assert_mirrored();
    create_passed(&world, "elsewhere").await;
    let written = world.head();
    assert!(written > position);
    while position < written {
        match next_within(&mut stream, Duration::from_secs(220)).await {
            Event::Bookmark { at, .. } => position = at,
            other => panic!("{other:?} on an idle watch"),
        }
    }
    let mut resumed = world.client.watch(&from(position)).await.assert_mirrored();
    let next = world.create("team-0", "next");
    assert_eq!(resumed.change().await.version.rv, next);
    assert_eq!(world.feed_lists(&world.collection("configmaps"), mark), [], "the feed listed again");
}

#[tokio::test(start_paused = true)]
async fn cl07_the_idle_timeout_exceeds_that_of_go_clients() {
    let world = World::start(402).await;
    let maps = world.collection("configmaps");
    let list = Selection::all(&maps).path("resourceVersion=0");
    let (mut kept, shared) = (world.client.keep_alive().await, world.client.with_new_connection());
    // Go clients close an idle connection after 90 s.
    for _ in 0..3 {
        kept.get(&list).await.expect("a connection that is still there").assert_mirrored();
        shared.get(&list).await.assert_mirrored();
        sleep(Duration::from_secs(95)).await;
    }
    assert_eq!(shared.connections(), 1);
    sleep(Duration::from_secs(300)).await;
    assert!(kept.get(&list).await.is_none(), "an idle connection must close eventually");
    shared.get(&list).await.assert_mirrored();
    assert_eq!(shared.connections(), 2, "the client must reconnect after GOAWAY");
}

#[tokio::test(start_paused = true)]
async fn cl01_a_feed_fails_over_from_a_vanished_instance() {
    let world = World::proving(403, |settings| settings.has_relays = true).await;
    let maps = world.collection("configmaps");
    let selection = Selection::all(&maps);
    let path = selection.path(&format!("watch=1&resourceVersion={}&timeoutSeconds=3000", world.head()));
    let mut stream = world.client.watch(&path).await.assert_mirrored();
    world.cut(world.feed_instance(&maps).await);
    let written = world.create("team-0", "unheard");
    let started_at = Instant::now();
    let Event::Change(seen) = next_within(&mut stream, 2 * DETECTION_TIMEOUT).await else {
        panic!("no event")
    };
    assert!(started_at.elapsed() <= DETECTION_TIMEOUT, "found after {:?}", started_at.elapsed());
    assert_eq!(seen.version.rv, written);
    let list = timeout(DETECTION_TIMEOUT, world.client.get(&selection.path(""))).await.expect("an answer");
    assert!(list.code == 200 && maps.items(&list).0.at() >= written, "{}", list.text());
}

#[tokio::test(start_paused = true)]
async fn cl01_a_passed_through_watch_ends_when_its_instance_vanishes() {
    let world = World::with(404, |settings| settings.has_relays = true).await;
    let mut streams = both(&world, &format!("{PASSED}?watch=1&resourceVersion={}", world.head())).await;
    (0..2).for_each(|instance| world.cut(instance));
    let started_at = Instant::now();
    // HTTP/1.1 closes the connection. In HTTP/2, only the end of the stream lets a client resume.
    for (stream, end) in streams.iter_mut().zip([Event::Break, Event::End]) {
        assert_eq!(next_within(stream, 2 * DETECTION_TIMEOUT).await, end);
    }
    assert!(started_at.elapsed() <= DETECTION_TIMEOUT, "found after {:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn cl01_a_silent_client_keeps_its_watches_until_their_timeout() {
    let world = World::start(405).await;
    let maps = world.collection("configmaps");
    let relays = Relays::new(world.tasks.clone());
    let client = world.client.via(relays.to(world.client.address()));
    let query = format!("watch=1&resourceVersion={}&timeoutSeconds=150", world.head());
    let mut streams = [
        client.watch(&Selection::all(&maps).path(&query)).await.assert_mirrored(),
        client.watch(&format!("{PASSED}?{query}")).await,
    ];
    assert_eq!(world.interests(&maps), 1);
    relays.cut();
    sleep(Duration::from_secs(120)).await;
    assert_eq!(world.interests(&maps), 1, "its process may only be stopped");
    sleep(Duration::from_secs(60)).await;
    assert_eq!(world.interests(&maps), 0, "after the timeout");
    relays.heal();
    for stream in &mut streams {
        assert_eq!(next_within(stream, DETECTION_TIMEOUT).await, Event::End);
    }
}

/// A closed socket would answer a window update with a reset, and discard the end of the last response.
#[tokio::test(start_paused = true)]
async fn an_http2_client_that_is_still_reading_after_the_shutdown_gets_no_reset() {
    const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
    const GOAWAY: &[u8] = &[0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    const WINDOW_UPDATE: &[u8] = &[0, 0, 4, 8, 0, 0, 0, 0, 0, 0, 0, 0, 1];
    let world = World::start(410).await;
    let mut socket = world.client.connect(Protocol::Http2).await;
    socket.write_all(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", SETTINGS, GOAWAY].concat()).await.unwrap();
    socket.read_to_end(&mut Vec::new()).await.unwrap();
    let shut_down_at = Instant::now();
    while socket.write_all(WINDOW_UPDATE).await.is_ok() && socket.flush().await.is_ok() {
        assert!(shut_down_at.elapsed() < 2 * WRITE_TIMEOUT, "the connection is never closed");
        sleep(Duration::from_millis(500)).await;
    }
    assert!(shut_down_at.elapsed() > Duration::from_secs(5), "reset after {:?}", shut_down_at.elapsed());
}

/// Asserts that a client whose every request triggers a GOAWAY reconnects, and that its open watch survives.
async fn assert_reconnects(world: &World, client: &Client) {
    let maps = world.collection("configmaps");
    let all = Selection::all(&maps);
    let query = format!("watch=1&resourceVersion={}&timeoutSeconds=300", world.head());
    let mut stream = client.watch(&all.path(&query)).await.assert_mirrored();
    for _ in 0..100 {
        client.get(&all.path("resourceVersion=0")).await.assert_mirrored();
    }
    assert!(client.connections() > 50, "{} connections", client.connections());
    world.create("team-0", "last");
    stream.change().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cl10_goaway_moves_a_client_without_ending_its_watches() {
    let world = World::with(406, |settings| settings.goaway_chance = 1.0).await;
    assert_reconnects(&world, &world.client.with_new_connection()).await;
    let list = "/api/v1/configmaps?resourceVersion=0";
    let mut kept = world.client.keep_alive().await;
    let response = kept.get(list).await.unwrap().assert_mirrored();
    assert_eq!(response.headers["connection"], "close");
    assert!(kept.get(list).await.is_none());
}

#[tokio::test(start_paused = true)]
async fn cl10_without_goaway_a_client_keeps_its_connection() {
    let world = World::start(407).await;
    let (client, list) = (world.client.with_new_connection(), "/api/v1/configmaps?resourceVersion=0");
    for _ in 0..300 {
        client.get(list).await.assert_mirrored();
    }
    assert_eq!(client.connections(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ct05_watches_opened_in_a_row_all_get_their_first_event() {
    let world = World::start(408).await;
    let maps = world.collection("configmaps");
    let query = format!("watch=1&resourceVersion={}&timeoutSeconds=300", world.head());
    let (mirrored, passed) = (Selection::all(&maps).path(&query), format!("{PASSED}?{query}"));
    let mut streams = Vec::new();
    for protocol in [Protocol::Http1, Protocol::Http2] {
        let client = world.client.with_protocol(protocol);
        for _ in 0..25 {
            streams.push(client.watch(&mirrored).await.assert_mirrored());
            streams.push(client.watch(&passed).await);
        }
    }
    world.create("team-0", "first");
    create_passed(&world, "first").await;
    for stream in &mut streams {
        stream.change().await;
    }
}
