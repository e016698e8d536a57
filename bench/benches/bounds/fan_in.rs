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
use weir_bench::harness::server::{Collection, Served};
use weir_bench::memory::Memory;
use weir_daemon::Lifecycle;

use crate::workers::{Worker, say, told_to_end};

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
    let ((connections, streams), word) = (shape(protocol), format!("{protocol:?}"));
    let watches = connections * streams;
    let mut table = Table::new(&format!(
        "watches of one collection: {connections} connections (TLS, {word}) × {streams}"
    ))?;
    let served = Served::start(COLLECTION).await?;
    let seen_before = upstream_watches(&served);
    let before = Memory::settled().await?;
    let begun = Instant::now();
    let mut watchers = Worker::start("watchers", &served, &[word])?;
    watchers.said("open").await?;
    table.figure("all open after", &format!("{} ms", begun.elapsed().as_millis()))?;
    let seen = upstream_watches(&served) + seen_before;
    table.bound("upstream watches", (&seen.to_string(), "1"), Verdict::of(seen == 1))?;
    let interests = served.mirror.fanout().interests();
    table.bound("interests", (&interests.to_string(), "1"), Verdict::of(interests == 1))?;
    let begun = Instant::now();
    served.write(0, 1)?;
    let got: usize = watchers.said("got").await?.parse()?;
    let took = begun.elapsed();
    table.bound("watches that got one event", (&got.to_string(), "all"), Verdict::of(got == watches))?;
    let each = took.as_micros() as usize / watches;
    table.figure(
        "from the write to the last delivery",
        &format!("{} ms ({each} µs each, client included)", took.as_millis()),
    )?;
    let idle = Memory::settled().await?.since(before);
    idle_watch(&mut table, protocol, (idle.heap / watches, idle.rss / watches))?;
    watchers.end().await?;
    Ok(table.holds())
}

/// Reports the memory of an idle watch. Heap is a hard bound; RSS also depends on the system, so it is a soft
/// one.
fn idle_watch(table: &mut Table, protocol: Protocol, (heap, rss): (usize, usize)) -> Result<()> {
    let what = "an idle watch, including its share of the connection";
    if protocol == Protocol::Http1 {
        return table.figure(what, &format!("heap {heap} B, RSS {rss} B"));
    }
    table.bound(what, (&format!("heap {heap} B"), "3 KB"), Verdict::of(heap <= IDLE_BYTES))?;
    table.bound("an idle watch, RSS", (&format!("{rss} B"), "3 KB"), Verdict::of_timing(rss <= IDLE_BYTES))
}

/// Number of upstream watches of the collection since the last call. Excludes the feed's one watch of a
/// nonexistent name, which it uses to learn the bookmark format.
fn upstream_watches(served: &Served) -> usize {
    let requests = served.sim.take_requests();
    let watches = requests.iter().filter(|line| line.verb == "watch" && line.uri.contains(PATH));
    watches.filter(|line| !line.uri.contains("fieldSelector")).count()
}

/// Client process: opens the watches, prints `open`, and prints `got N` once all have received an event.
pub(crate) async fn watchers(arguments: &[String]) -> Result<bool> {
    let [address, ca_file, word] = arguments else { anyhow::bail!("watchers ADDRESS CA PROTOCOL") };
    let protocol = if word == "Http1" { Protocol::Http1 } else { Protocol::Http2 };
    let (count, streams) = shape(protocol);
    let lifecycle = Lifecycle::new();
    let dialer = Dialer::new(address.parse::<SocketAddr>()?, Path::new(ca_file), lifecycle.clone())?;
    let (sender, mut events) = watch::channel(0);
    let (sender, served) = (Arc::new(sender), Arc::new(AtomicUsize::new(0)));
    let connections = (0..count).map(|_| async {
        let mut client = dialer.connect(protocol).await?;
        for _ in 0..streams {
            let path = format!("{PATH}?watch=true&allowWatchBookmarks=true&sendInitialEvents=false&resourceVersion=0&resourceVersionMatch=NotOlderThan");
            let body = client.get(&path).await?.into_body();
            lifecycle.spawn("watch", follow(body, sender.clone(), served.clone()));
        }
        Ok::<_, anyhow::Error>(client)
    });
    let clients = try_join_all(connections).await.context("open the watches")?;
    say("open")?;
    events.wait_for(|events| *events == count * streams).await?;
    say(&format!("got {}", served.load(Ordering::Relaxed)))?;
    told_to_end().await?;
    ensure!(clients.len() == count, "a connection is missing");
    Ok(true)
}

/// Counts the events of one watch, until it ends.
async fn follow(mut body: Incoming, events: Arc<watch::Sender<usize>>, served: Arc<AtomicUsize>) {
    let mut is_first = true;
    while let Some(Ok(frame)) = body.frame().await {
        let Some(data) = frame.data_ref() else { continue };
        let lines = data.iter().filter(|byte| **byte == b'\n').count();
        if std::mem::take(&mut is_first) {
            served.fetch_add(1, Ordering::Relaxed);
        }
        events.send_modify(|events| *events += lines);
    }
}
