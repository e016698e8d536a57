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

use super::{LOOK_EVERY, Stage, bytes_within, growth, schedule, time_within};
use crate::rig::{Held, Server};

/// 100 watchers read and 5 do not, at 1,000 updates a second for five minutes.
pub(super) async fn stuck(stage: &Stage, weir: &mut Server, table: &mut Table) -> Result<()> {
    let healthy = open(stage, (10, 10), Protocol::Http2).await?;
    let files = weir.held().await?.files;
    let _stuck = (open(stage, (3, 1), Protocol::Http1).await?, open(stage, (2, 1), Protocol::Http2).await?);
    let updates = schedule(1_000.0, 300)?;
    let grown = async {
        // By then the window is full.
        let filling = growth(weir, updates.due(updates.len() / 3)).await?;
        let grown = growth(weir, updates.end() - Duration::from_secs(2)).await?;
        Ok((filling, grown, weir.held().await?.files.saturating_sub(files)))
    };
    let ((), late, (filling, grown, left)) =
        tokio::try_join!(stage.write(updates), follow(stage, healthy, updates), grown)?;
    let what = "ov01: 100 watchers and 5 stalled ones, 1,000 updates/s for 5 min, none lost: p99";
    time_within(
        table,
        what,
        (Duration::from_micros(late.value_at_quantile(0.99)), Duration::from_millis(100)),
    )?;
    table.bound("… stalled watchers still connected", (&left.to_string(), "0"), Verdict::of(left == 0))?;
    // The window takes about 125 MB. A queue for each of the 5 stalled watchers would take 75 MB.
    bytes_within(table, "… heap growth in the first 100 s", (filling, 175_000_000))?;
    bytes_within(table, "… heap growth in the last 200 s", (grown, 10_000_000))
}

/// 10,000 updates in two seconds, for 1,000 watchers of everything.
pub(super) async fn burst(stage: &Stage, weir: &mut Server, table: &mut Table) -> Result<()> {
    let watches = open(stage, (100, 10), Protocol::Http2).await?;
    let updates = schedule(5_000.0, 2)?;
    let grown = growth(weir, updates.end() + Duration::from_secs(10));
    let ((), late, grown) = tokio::try_join!(stage.write(updates), follow(stage, watches, updates), grown)?;
    let what = "ov02: 10,000 updates in 2 s to 1,000 watchers, no stream ended: slowest delivery";
    table.figure(what, &format!("{:.1?}", Duration::from_micros(late.max())))?;
    bytes_within(table, "… heap growth, for 4.5 GB of events", (grown, 250_000_000))?;
    stage.judge_lists(table, 0)
}

/// Aborts 5,000 watches 20 ms into their initial events. This runs twice, and the second round is checked.
pub(super) async fn aborted(stage: &Stage, weir: &mut Server, table: &mut Table) -> Result<()> {
    let kept = stage.dialer.connect(Protocol::Http2).await?;
    let round =
        || stream::iter(0..5_000).map(Ok).try_for_each_concurrent(50, |number| abort(stage, &kept, number));
    // Long-lived state from the first round is not a leak: threads for heavy clients, upstream connections.
    round().await?;
    sleep(Duration::from_secs(5)).await;
    let before = weir.held().await?;
    round().await?;
    let more = |now: Held| {
        [(now.tasks, before.tasks), (now.files, before.files), (now.hubs, before.hubs)]
            .map(|(now, then)| now.saturating_sub(then))
    };
    let (deadline, mut after) = (Instant::now() + Duration::from_secs(30), weir.held().await?);
    while more(after) != [0; 3] && Instant::now() < deadline {
        sleep(LOOK_EVERY).await;
        after = weir.held().await?;
    }
    let what = "ov08: 5,000 watches of 50,000 objects aborted after 20 ms: leaked tasks, files, hubs";
    table.bound(
        what,
        (&format!("{:?}", more(after)), "none after 30 s"),
        Verdict::of(more(after) == [0; 3]),
    )?;
    bytes_within(table, "… leaked heap", (after.heap.saturating_sub(before.heap), 5_000_000))
}

/// Aborts a watch in one of three ways: closing a socket with unread data, closing an HTTP/2 connection, or
/// resetting a stream.
async fn abort(stage: &Stage, kept: &Client, number: usize) -> Result<()> {
    let mut client = match number % 3 {
        0 => stage.dialer.connect(Protocol::Http1).await?,
        1 => stage.dialer.connect(Protocol::Http2).await?,
        _ => kept.share()?,
    };
    let _watch = client.get("/api/v1/pods?watch=1&resourceVersion=0").await?;
    sleep(Duration::from_millis(20)).await;
    Ok(())
}

/// Opens `each` watches of all updates on each of `connections` connections.
pub(super) async fn open(
    stage: &Stage,
    (connections, each): (usize, usize),
    protocol: Protocol,
) -> Result<Vec<Incoming>> {
    let (path, mut watches) = (stage.script.watch(0).0, Vec::new());
    for mut client in stage.connect(connections, protocol).await? {
        for _ in 0..each {
            watches.push(client.get(&path).await?.into_body());
        }
    }
    Ok(watches)
}

/// Delivery latencies in microseconds. Fails unless every watch delivers every update exactly once, in order.
pub(super) async fn follow(
    stage: &Stage,
    watches: Vec<Incoming>,
    updates: Schedule,
) -> Result<Histogram<u64>> {
    let read = watches.into_iter().map(async |mut watch| {
        let (mut expected, mut heard, mut late) = (stage.script.watch(0).1, 0, Histogram::<u64>::new(2)?);
        while heard < updates.len() {
            let piece = watch.frame().await.context("a watch ended early")??.into_data().unwrap_or_default();
            let events = expected.take(&piece)?;
            late.record_n(updates.due(heard).elapsed().as_micros() as u64, events)?;
            heard += events;
        }
        anyhow::Ok(late)
    });
    Ok(try_join_all(read).await?.into_iter().sum())
}
