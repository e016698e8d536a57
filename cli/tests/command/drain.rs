//! Tests of draining on SIGTERM under load: `weir dev` reports not ready, ends watches gradually at resumable
//! points, lets an in-flight list finish, and exits immediately on a second signal.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Request;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use rustix::process::Signal;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use weir_daemon::{Lifecycle, StopCause};
use weir_upstream::{Connection, Origin, Role, Upstream, UpstreamOptions};

use crate::dev::{LIMIT, Running};
use crate::repeats::get_authorized;

/// Connects to a process using its written kubeconfig.
pub(crate) struct Clients {
    weir: Upstream,
    lifecycle: Lifecycle,
}

/// The events that a watch received, and when it ended.
struct Watched {
    path: &'static str,
    text: Vec<u8>,
    ended: Instant,
}

impl Clients {
    pub(crate) async fn of(running: &Running) -> Self {
        let lifecycle = Lifecycle::new();
        let origin = Origin::Kubeconfig { path: Some(running.directory.join("kubeconfig")), context: None };
        let weir = Upstream::load(UpstreamOptions::new(origin, Vec::new()), &lifecycle).await.unwrap();
        Self { weir, lifecycle }
    }

    pub(crate) async fn connect(&self) -> Option<Connection> {
        self.weir.instances()[0].connect(Role::Feed).await.ok()
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.lifecycle.stop(StopCause::Requested);
    }
}

/// Sends a GET and returns its body. Asserts status 200 and that `weir-answered-by` starts with `by`.
async fn get(connection: &Connection, path: &str, by: &str) -> Incoming {
    let response = get_authorized(connection, path).await;
    let answered = response.headers()["weir-answered-by"].to_str().unwrap();
    assert!(response.status() == 200 && answered.starts_with(by), "{path}: {} {answered}", response.status());
    response.into_body()
}

async fn json(body: Incoming) -> Value {
    serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap()
}

/// Reads a watch until it ends, which must be cleanly. Signals `first` when the first event arrives.
async fn watch(mut body: Incoming, path: &'static str, first: mpsc::Sender<()>) -> Watched {
    let mut text = Vec::new();
    while let Some(frame) = body.frame().await {
        text.extend_from_slice(frame.unwrap().data_ref().unwrap());
        let _ = first.try_send(());
    }
    assert_eq!(text.last(), Some(&b'\n'), "{path}: the last event is truncated");
    Watched { path, text, ended: Instant::now() }
}

/// Sends a GET to the admin port and returns the status code and body.
pub(crate) fn admin(address: &str, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nhost: weir\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), body.to_owned())
}

/// Polls until `condition` returns true, or panics after `LIMIT`.
pub(crate) async fn until(description: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    let mut tick = tokio::time::interval(Duration::from_millis(20));
    while !condition().await {
        assert!(Instant::now() < deadline, "{description}: timed out");
        tick.tick().await;
    }
}

fn revision(event: &Value) -> u64 {
    event["object"]["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}

const PODS: &str = "/api/v1/pods?watch=1&allowWatchBookmarks=true&resourceVersion=";
const PODS_WITHOUT: &str = "/api/v1/pods?watch=1&resourceVersion=";
const PASSED: &str = "/apis/metering.weir.test/v1/gauges?watch=1&resourceVersion=";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_ends_watches_gradually_at_resumable_points() {
    let flags = ["--pods", "40", "--mirror", "pods", "--changes", "10", "--drain", "20s"];
    let mut running = Running::start("drain", &flags);
    running.ready();
    let clients = Clients::of(&running).await;
    let connection = clients.connect().await.unwrap();
    let list = json(get(&connection, "/api/v1/pods?resourceVersion=0", "mirror").await).await;
    let at = list["metadata"]["resourceVersion"].as_str().unwrap();
    let mut watches = JoinSet::new();
    for (path, count, by) in [(PODS, 40, "mirror"), (PODS_WITHOUT, 5, "mirror"), (PASSED, 5, "passed; ")] {
        for _ in 0..count {
            let body = get(&connection, &format!("{path}{at}"), by).await;
            let (first, mut has_first) = mpsc::channel(1);
            watches.spawn(watch(body, path, first));
            tokio::time::timeout(LIMIT, has_first.recv()).await.unwrap().unwrap();
        }
    }
    running.signal(Signal::TERM);
    let watched = tokio::time::timeout(LIMIT, watches.join_all()).await.unwrap();
    // Decoding takes seconds on a busy machine. The server must not wait that long for its client to close.
    drop((connection, clients));
    for Watched { path, text, .. } in &watched {
        let lines = text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let lines: Vec<Value> = lines.map(|line| serde_json::from_slice(line).unwrap()).collect();
        assert!(lines.is_sorted_by_key(revision), "{path}");
        let bookmarks = lines.iter().filter(|event| event["type"] == "BOOKMARK").count();
        let is_last = lines.last().unwrap()["type"] == "BOOKMARK";
        assert_eq!((bookmarks > 0, is_last), (*path == PODS, *path == PODS), "{path}: {bookmarks} bookmarks");
        assert!(lines.iter().all(|event| event["type"] != "ERROR"), "{path}");
    }
    // The 40 watches end at random times over 18 s. The chance that all fall within one second is below 1 in
    // 10^47.
    let ends = || watched.iter().filter(|watched| watched.path == PODS).map(|watched| watched.ended);
    let spread = ends().max().unwrap() - ends().min().unwrap();
    assert!(spread > Duration::from_secs(1), "all ended within {spread:?}");
    let (status, _) = running.wait();
    let log = std::fs::read_to_string(running.directory.join("log")).unwrap();
    assert_eq!(status.code(), Some(0), "{log}");
    assert!(log.contains("draining") && !log.contains("did not stop in time"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_process_turns_unready_and_serves_as_usual_until_its_delay_has_passed() {
    let stop = ["--shutdown-delay-duration", "1h", "--drain", "0s"];
    let flags = ["--pods", "40", "--mirror", "pods", "--admin", "127.0.0.1:0"];
    let mut running = Running::start("delay", &[&flags[..], &stop].concat());
    let line = running.line();
    let admin_address = line.strip_prefix("admin: http://").unwrap().trim_end();
    running.ready();
    let clients = Clients::of(&running).await;
    let old = clients.connect().await.unwrap();
    running.signal(Signal::TERM);
    until("not ready", async || admin(admin_address, "/readyz").0 == 503).await;
    assert_eq!(admin(admin_address, "/readyz?serving").0, 503);
    let new = clients.connect().await.expect("new connections are accepted");
    for connection in [old, new] {
        assert!(
            json(get(&connection, "/api/v1/pods?resourceVersion=0", "mirror").await).await["items"]
                .is_array()
        );
    }
    running.signal(Signal::TERM);
    assert_eq!(running.wait().0.code(), Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn draining_process_is_live_but_not_ready_and_exits_on_a_second_signal() {
    let flags = ["--pods", "40", "--mirror", "pods", "--drain", "1h", "--admin", "127.0.0.1:0"];
    let mut running = Running::start("second", &flags);
    let line = running.line();
    let admin_address = line.strip_prefix("admin: http://").unwrap().trim_end();
    running.ready();
    assert_eq!(admin(admin_address, "/readyz").0, 200);
    let clients = Clients::of(&running).await;
    let connection = clients.connect().await.unwrap();
    let _watch = get(&connection, "/api/v1/pods?watch=1&resourceVersion=0", "mirror").await;
    running.signal(Signal::TERM);
    until("not ready", async || admin(admin_address, "/readyz") == (503, "not draining\n".to_owned())).await;
    assert_eq!(admin(admin_address, "/livez").0, 200);
    let list = || Request::get("/api/v1/pods?resourceVersion=0").body(Bytes::new()).unwrap();
    until("the old connection takes no request", async || connection.send(list()).await.is_err()).await;
    let other = clients.connect().await.expect("new connections are accepted while draining");
    assert!(json(get(&other, "/api/v1/pods?resourceVersion=0", "mirror").await).await["items"].is_array());
    assert!(running.child.try_wait().unwrap().is_none());
    running.signal(Signal::TERM);
    let (status, _) = running.wait();
    let log = std::fs::read_to_string(running.directory.join("log")).unwrap();
    assert_eq!(status.code(), Some(0), "{log}");
    assert!(log.contains("received a second signal"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_flight_list_finishes_after_the_listener_closes() {
    let flags = ["--pods", "3000", "--mirror", "pods", "--changes", "1", "--drain", "30s"];
    let mut running = Running::start("list", &flags);
    let address = running.ready();
    let clients = Clients::of(&running).await;
    let connection = clients.connect().await.unwrap();
    // The list is larger than the client's and the sockets' buffers.
    let body = get(&connection, "/api/v1/pods?resourceVersion=0", "mirror").await;
    running.signal(Signal::TERM);
    until("the listener is closed", async || TcpStream::connect(&address).is_err()).await;
    assert!(running.child.try_wait().unwrap().is_none(), "it waits for the list");
    let body = body.collect().await.unwrap().to_bytes();
    assert!(body.len() > 4 << 20, "the list is too small: {} bytes", body.len());
    let list: Value = serde_json::from_slice(&body).unwrap();
    assert!(list["items"].as_array().unwrap().len() > 2_000);
    let (status, _) = running.wait();
    assert_eq!(status.code(), Some(0));
}
