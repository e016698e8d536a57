//! Overload cases with many concurrent lists of large collections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use http::header::RETRY_AFTER;
use http_body_util::BodyExt as _;
use tokio::time::{Instant, sleep, sleep_until};
use weir_bench::harness::client::{Client, Protocol, is_mirrored};
use weir_bench::harness::report::{Table, Verdict};
use weir_bench::memory::Mega;

use super::watches::{follow, open};
use super::{LOOK_EVERY, Stage, bytes_within, growth, schedule, time_within};
use crate::readers::{slowly, whole};
use crate::rig::{Held, Server};

const PODS: &str = "/api/v1/pods";
/// A consistent list that is quick to read.
const PAGE: &str = "/api/v1/pods?limit=500";

/// The feed of a 200 MB collection stalls for 15 s while clients send 300 consistent full lists per second.
pub(super) async fn frozen(stage: &Stage, weir: &mut Server, table: &mut Table) -> Result<()> {
    let clients = stage.connect(10, Protocol::Http2).await?;
    stage.script.set_frozen(true);
    stage.script.release(1);
    let lists = schedule(300.0, 15)?;
    let asked = (0..lists.len()).zip(clients.iter().cycle()).map(async |(number, client)| {
        sleep_until(lists.due(number)).await;
        list(stage, client.share()?, lists.end()).await
    });
    let recovered = async {
        sleep_until(lists.end()).await;
        stage.script.set_frozen(false);
        stage.dialer.connect(Protocol::Http2).await?.get(PAGE).await?;
        Ok(lists.end().elapsed())
    };
    let grown = growth(weir, lists.end() + Duration::from_secs(5));
    let (refused, recovered, grown) = tokio::try_join!(try_join_all(asked), recovered, grown)?;
    let refused = refused.into_iter().filter(|is_refused| *is_refused).count();
    let what =
        "ov04: 4,500 consistent lists of 200 MB while the feed is frozen for 15 s: rejected with Retry-After";
    table.figure(what, &refused.to_string())?;
    stage.judge_lists(table, 1)?;
    bytes_within(table, "… heap growth", (grown, 200_000_000))?;
    time_within(
        table,
        "… from the feed's recovery to a response from the mirror",
        (recovered, Duration::from_secs(5)),
    )
}

/// Sends a list and returns whether it was rejected. Passed-through responses are read slowly and stay open,
/// so all lists that upstream counts were concurrent.
async fn list(stage: &Stage, mut client: Client, thaw: Instant) -> Result<bool> {
    let answer = client.ask(PODS).await?;
    let code = answer.status().as_u16();
    if is_mirrored(&answer) {
        ensure!(Instant::now() >= thaw, "stale response");
    } else if code == 200 {
        stage.lifecycle.spawn("slow reader", slowly(answer.into_body(), Arc::default()));
    } else {
        ensure!(
            matches!(code, 429 | 504) && answer.headers().contains_key(RETRY_AFTER),
            "unexpected {code} response"
        );
        whole(answer.into_body()).await?;
    }
    Ok(code != 200)
}

/// 150 clients read 200 MB each at 1 MB a second.
pub(super) async fn slow(stage: &Stage, weir: &mut Server, table: &mut Table) -> Result<()> {
    let (Held { heap: before, files, .. }, read) = (weir.held().await?, Arc::new(AtomicU64::new(0)));
    for (count, protocol) in [(100, Protocol::Http2), (50, Protocol::Http1)] {
        for mut client in stage.connect(count, protocol).await? {
            let body = client.get(PODS).await?.into_body();
            stage.lifecycle.spawn("slow reader", slowly(body, read.clone()));
        }
    }
    let at_once = weir.held().await?.heap.saturating_sub(before);
    let grown = at_once + growth(weir, Instant::now() + Duration::from_secs(15)).await?;
    bytes_within(
        table,
        "ov06: 150 lists of 200 MB, read at 1 MB/s: total heap growth",
        (grown, 200_000_000),
    )?;
    let open = weir.held().await?.files.saturating_sub(files);
    let read = format!("{open}; {}", Mega(read.load(Ordering::Relaxed) as usize));
    table.bound("… still connected after 15 s; read", (&read, "150"), Verdict::of(open >= 150))
}

/// 20 clients repeat WatchLists of 100,000 objects, at 500 updates per second.
pub(super) async fn beside_states(stage: &Stage, table: &mut Table) -> Result<()> {
    let (watch, readers) =
        (open(stage, (1, 1), Protocol::Http2).await?, stage.connect(20, Protocol::Http2).await?);
    let (mut lister, updates) = (stage.dialer.connect(Protocol::Http2).await?, schedule(500.0, 10)?);
    let states = try_join_all(readers.into_iter().map(|reader| states(reader, updates.end())));
    let lists = async {
        let mut longest = Duration::ZERO;
        while Instant::now() < updates.end() {
            let begun = Instant::now();
            whole(lister.get(PAGE).await?.into_body()).await?;
            longest = longest.max(begun.elapsed());
            sleep(LOOK_EVERY).await;
        }
        Ok(longest)
    };
    let ((), late, _, longest) =
        tokio::try_join!(stage.write(updates), follow(stage, watch, updates), states, lists)?;
    let what = "ov12: 20 concurrent WatchLists of 100,000 objects, 500 updates/s: slowest delivery";
    time_within(table, what, (Duration::from_micros(late.max()), Duration::from_secs(1)))?;
    time_within(table, "… the slowest consistent page", (longest, Duration::from_secs(3)))?;
    stage.judge_lists(table, 0)
}

async fn states(mut client: Client, until: Instant) -> Result<()> {
    let path = format!(
        "{PODS}?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
    );
    while Instant::now() < until {
        let (mut body, mut lines) = (client.get(&path).await?.into_body(), 0);
        while lines <= 100_000 {
            let piece = body
                .frame()
                .await
                .context("the initial events were truncated")??
                .into_data()
                .unwrap_or_default();
            lines += memchr::memchr_iter(b'\n', &piece).count();
        }
    }
    Ok(())
}
