//! Overload cases with watchers that stall, lag or disconnect immediately.

use std::time::Duration;

use anyhow::{Context as _, Result};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hdrhistogram::Histogram;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::time::{Instant, sleep};
use weir_bench::harness::client::{Client, Protocol};
use weir_bench::harness::report::{Table, Verdict};
use weir_bench::load::schedule::Schedule;

use super::{Fixture, POLL_INTERVAL, bytes_within, growth, schedule, time_within};
use crate::rig::{ResourceUsage, Server};

/// 100 watchers read and 5 do not, at 1,000 updates a second for five minutes.
pub(super) async fn stalled(fixture: &Fixture, weir: &mut Server, table: &mut Table) -> Result<()> {
    let healthy = open(fixture, 10, 10, Protocol::Http2).await?;
    let files = weir.resources().await?.files;
    let _stalled = (open(fixture, 3, 1, Protocol::Http1).await?, open(fixture, 2, 1, Protocol::Http2).await?);
    let updates = schedule(1_000.0, 300)?;
    let grown = async {
        // By then the window is full.
        let filling = growth(weir, updates.due(updates.len() / 3)).await?;
        let grown = growth(weir, updates.end() - Duration::from_secs(2)).await?;
        Ok((filling, grown, weir.resources().await?.files.saturating_sub(files)))
    };
    let ((), latency, (filling, grown, left)) =
        tokio::try_join!(fixture.write(updates), follow(fixture, healthy, updates), grown)?;
    let name = "ov01: 100 watchers and 5 stalled ones, 1,000 updates/s for 5 min, none lost: p99";
    time_within(
        table,
        name,
        Duration::from_micros(latency.value_at_quantile(0.99)),
        Duration::from_millis(100),
    )?;
    table.check("… stalled watchers still connected", &left.to_string(), "0", Verdict::of(left == 0))?;
    // The window takes about 125 MB. A queue for each of the 5 stalled watchers would take 75 MB.
    bytes_within(table, "… heap growth in the first 100 s", filling, 175_000_000)?;
    bytes_within(table, "… heap growth in the last 200 s", grown, 10_000_000)
}

/// 10,000 updates in two seconds, for 1,000 watchers of everything.
pub(super) async fn burst(fixture: &Fixture, weir: &mut Server, table: &mut Table) -> Result<()> {
    let watches = open(fixture, 100, 10, Protocol::Http2).await?;
    let updates = schedule(5_000.0, 2)?;
    let grown = growth(weir, updates.end() + Duration::from_secs(10));
    let ((), latency, grown) =
        tokio::try_join!(fixture.write(updates), follow(fixture, watches, updates), grown)?;
    let name = "ov02: 10,000 updates in 2 s to 1,000 watchers, no stream ended: slowest delivery";
    table.figure(name, &format!("{:.1?}", Duration::from_micros(latency.max())))?;
    bytes_within(table, "… heap growth, for 4.5 GB of events", grown, 250_000_000)?;
    fixture.check_upstream_lists(table, 0)
}

/// Aborts 5,000 watches 20 ms into their initial events. This runs twice, and the second round is checked.
pub(super) async fn aborted(fixture: &Fixture, weir: &mut Server, table: &mut Table) -> Result<()> {
    let persistent = fixture.dialer.connect(Protocol::Http2).await?;
    let round = || {
        stream::iter(0..5_000)
            .map(Ok)
            .try_for_each_concurrent(50, |number| abort(fixture, &persistent, number))
    };
    // Long-lived state from the first round is not a leak: threads for heavy clients, upstream connections.
    round().await?;
    sleep(Duration::from_secs(5)).await;
    let before = weir.resources().await?;
    round().await?;
    let leaked = |now: ResourceUsage| {
        [(now.tasks, before.tasks), (now.files, before.files), (now.hubs, before.hubs)]
            .map(|(now, then)| now.saturating_sub(then))
    };
    let deadline = Instant::now() + Duration::from_secs(30);
    let mut after = weir.resources().await?;
    while leaked(after) != [0; 3] && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        after = weir.resources().await?;
    }
    let name = "ov08: 5,000 watches of 50,000 objects aborted after 20 ms: leaked tasks, files, hubs";
    table.check(
        name,
        &format!("{:?}", leaked(after)),
        "none after 30 s",
        Verdict::of(leaked(after) == [0; 3]),
    )?;
    bytes_within(table, "… leaked heap", after.heap.saturating_sub(before.heap), 5_000_000)
}

/// Aborts a watch in one of three ways: closing a socket with unread data, closing an HTTP/2 connection, or
/// resetting a stream.
async fn abort(fixture: &Fixture, persistent: &Client, number: usize) -> Result<()> {
    let mut client = match number % 3 {
        0 => fixture.dialer.connect(Protocol::Http1).await?,
        1 => fixture.dialer.connect(Protocol::Http2).await?,
        _ => persistent.share()?,
    };
    let _watch = client.get("/api/v1/pods?watch=1&resourceVersion=0").await?;
    sleep(Duration::from_millis(20)).await;
    Ok(())
}

/// Opens `each` watches of all updates on each of `connections` connections.
pub(super) async fn open(
    fixture: &Fixture,
    connections: usize,
    each: usize,
    protocol: Protocol,
) -> Result<Vec<Incoming>> {
    let (path, _) = fixture.script.watch(0);
    let mut watches = Vec::new();
    for mut client in fixture.connect(connections, protocol).await? {
        for _ in 0..each {
            watches.push(client.get(&path).await?.into_body());
        }
    }
    Ok(watches)
}

/// Delivery latencies in microseconds. Fails unless every watch delivers every update exactly once, in order.
pub(super) async fn follow(
    fixture: &Fixture,
    watches: Vec<Incoming>,
    updates: Schedule,
) -> Result<Histogram<u64>> {
    let read = watches.into_iter().map(async |mut watch| {
        let (_, mut verifier) = fixture.script.watch(0);
        let mut received = 0;
        let mut latency = Histogram::<u64>::new(2)?;
        while received < updates.len() {
            let chunk = watch.frame().await.context("a watch ended early")??.into_data().unwrap_or_default();
            let events = verifier.verify(&chunk)?;
            latency.record_n(updates.due(received).elapsed().as_micros() as u64, events)?;
            received += events;
        }
        anyhow::Ok(latency)
    });
    Ok(try_join_all(read).await?.into_iter().sum())
}
