//! 10,000 watches of one collection through all of weir: the upstream watches they cause, and the cost of an
//! idle watch.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::sync::watch;
use tokio::time::Instant;
use weir_bench::harness::client::{Dialer, Protocol};
use weir_bench::harness::report::{Table, Verdict};
use weir_bench::harness::server::{Collection, ServerFixture};
use weir_bench::memory::Memory;
use weir_daemon::Lifecycle;

use crate::workers::{Worker, print_line, wait_for_eof};

/// Memory bound for an idle HTTP/2 watch.
const IDLE_BYTES: usize = 3_000;
const COLLECTION: Collection = Collection { objects: 100, data_bytes: 1_000 };
const PATH: &str = "/api/v1/configmaps";

/// Connections, and watches on each.
fn shape(protocol: Protocol) -> (usize, usize) {
    match protocol {
        Protocol::Http1 => (1_000, 1),
        Protocol::Http2 => (100, 100),
    }
}

/// Runs the measurement.
pub(crate) async fn measure(protocol: Protocol) -> Result<bool> {
    let (connections, streams) = shape(protocol);
    let protocol_name = format!("{protocol:?}");
    let watches = connections * streams;
    let mut table = Table::new(&format!(
        "watches of one collection: {connections} connections (TLS, {protocol_name}) × {streams}"
    ))?;
    let server = ServerFixture::start(COLLECTION).await?;
    let seen_before = upstream_watches(&server);
    let before = Memory::settled().await?;
    let started = Instant::now();
    let mut watchers = Worker::spawn_client("watchers", &server, &[protocol_name])?;
    watchers.read_response("open").await?;
    table.figure("all open after", &format!("{} ms", started.elapsed().as_millis()))?;
    let seen = upstream_watches(&server) + seen_before;
    table.check("upstream watches", &seen.to_string(), "1", Verdict::of(seen == 1))?;
    let interests = server.mirror.fanout().interests();
    table.check("interests", &interests.to_string(), "1", Verdict::of(interests == 1))?;
    let started = Instant::now();
    server.write(0, 1)?;
    let got: usize = watchers.read_response("got").await?.parse()?;
    let elapsed = started.elapsed();
    table.check("watches that got one event", &got.to_string(), "all", Verdict::of(got == watches))?;
    let each = elapsed.as_micros() as usize / watches;
    table.figure(
        "from the write to the last delivery",
        &format!("{} ms ({each} µs each, client included)", elapsed.as_millis()),
    )?;
    let idle = Memory::settled().await?.since(before);
    idle_watch(&mut table, protocol, idle.heap / watches, idle.rss / watches)?;
    watchers.end().await?;
    Ok(table.holds())
}

/// Reports the memory of an idle watch. Heap is a hard bound; RSS also depends on the system, so it is a soft
/// one.
fn idle_watch(table: &mut Table, protocol: Protocol, heap: usize, rss: usize) -> Result<()> {
    let name = "an idle watch, including its share of the connection";
    if protocol == Protocol::Http1 {
        return table.figure(name, &format!("heap {heap} B, RSS {rss} B"));
    }
    table.check(name, &format!("heap {heap} B"), "3 KB", Verdict::of(heap <= IDLE_BYTES))?;
    table.check("an idle watch, RSS", &format!("{rss} B"), "3 KB", Verdict::of_timing(rss <= IDLE_BYTES))
}

/// Number of upstream watches of the collection since the last call. Excludes the feed's one watch of a
/// nonexistent name, which it uses to learn the bookmark format.
fn upstream_watches(server: &ServerFixture) -> usize {
    let requests = server.sim.take_requests();
    let watches = requests.iter().filter(|line| line.verb == "watch" && line.uri.contains(PATH));
    watches.filter(|line| !line.uri.contains("fieldSelector")).count()
}

/// Client process: opens the watches, prints `open`, and prints `got N` once all have received an event.
pub(crate) async fn watchers(arguments: &[String]) -> Result<bool> {
    let [address, ca_file, protocol_name] = arguments else { anyhow::bail!("watchers ADDRESS CA PROTOCOL") };
    let protocol = if protocol_name == "Http1" { Protocol::Http1 } else { Protocol::Http2 };
    let (count, streams) = shape(protocol);
    let lifecycle = Lifecycle::new();
    let dialer = Dialer::new(address.parse::<SocketAddr>()?, Path::new(ca_file), lifecycle.clone())?;
    let (sender, mut events) = watch::channel(0);
    let sender = Arc::new(sender);
    let notified = Arc::new(AtomicUsize::new(0));
    let connections = (0..count).map(|_| async {
        let mut client = dialer.connect(protocol).await?;
        for _ in 0..streams {
            let path = format!("{PATH}?watch=true&allowWatchBookmarks=true&sendInitialEvents=false&resourceVersion=0&resourceVersionMatch=NotOlderThan");
            let body = client.get(&path).await?.into_body();
            lifecycle.spawn("watch", follow(body, sender.clone(), notified.clone()));
        }
        Ok::<_, anyhow::Error>(client)
    });
    let clients = try_join_all(connections).await.context("open the watches")?;
    print_line("open")?;
    events.wait_for(|events| *events == count * streams).await?;
    print_line(&format!("got {}", notified.load(Ordering::Relaxed)))?;
    wait_for_eof().await?;
    ensure!(clients.len() == count, "a connection is missing");
    Ok(true)
}

/// Counts the events of one watch, until it ends.
async fn follow(mut body: Incoming, events: Arc<watch::Sender<usize>>, notified: Arc<AtomicUsize>) {
    let mut is_first = true;
    while let Some(Ok(frame)) = body.frame().await {
        let Some(data) = frame.data_ref() else { continue };
        let lines = data.iter().filter(|byte| **byte == b'\n').count();
        if std::mem::take(&mut is_first) {
            notified.fetch_add(1, Ordering::Relaxed);
        }
        events.send_modify(|events| *events += lines);
    }
}
