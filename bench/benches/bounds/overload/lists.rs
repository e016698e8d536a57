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
use weir_bench::memory::Megabytes;

use super::watches::{follow, open};
use super::{Fixture, POLL_INTERVAL, bytes_within, growth, schedule, time_within};
use crate::readers::{read_slowly, read_to_end};
use crate::rig::{ResourceUsage, Server};

const PODS: &str = "/api/v1/pods";
/// A consistent list that is quick to read.
const PAGE: &str = "/api/v1/pods?limit=500";

/// The feed of a 200 MB collection stalls for 15 s while clients send 300 consistent full lists per second.
pub(super) async fn frozen(fixture: &Fixture, weir: &mut Server, table: &mut Table) -> Result<()> {
    let clients = fixture.connect(10, Protocol::Http2).await?;
    fixture.script.set_frozen(true);
    fixture.script.release(1);
    let lists = schedule(300.0, 15)?;
    let requests = (0..lists.len()).zip(clients.iter().cycle()).map(async |(number, client)| {
        sleep_until(lists.due(number)).await;
        list(fixture, client.share()?, lists.end()).await
    });
    let recovered = async {
        sleep_until(lists.end()).await;
        fixture.script.set_frozen(false);
        fixture.dialer.connect(Protocol::Http2).await?.get(PAGE).await?;
        Ok(lists.end().elapsed())
    };
    let grown = growth(weir, lists.end() + Duration::from_secs(5));
    let (rejected, recovered, grown) = tokio::try_join!(try_join_all(requests), recovered, grown)?;
    let rejected = rejected.into_iter().filter(|is_rejected| *is_rejected).count();
    let name =
        "ov04: 4,500 consistent lists of 200 MB while the feed is frozen for 15 s: rejected with Retry-After";
    table.figure(name, &rejected.to_string())?;
    fixture.check_upstream_lists(table, 1)?;
    bytes_within(table, "… heap growth", grown, 200_000_000)?;
    time_within(
        table,
        "… from the feed's recovery to a response from the mirror",
        recovered,
        Duration::from_secs(5),
    )
}

/// Sends a list and returns whether it was rejected. Passed-through responses are read slowly and stay open,
/// so all lists that upstream counts were concurrent.
async fn list(fixture: &Fixture, mut client: Client, recovery: Instant) -> Result<bool> {
    let response = client.send(PODS).await?;
    let code = response.status().as_u16();
    if is_mirrored(&response) {
        ensure!(Instant::now() >= recovery, "stale response");
    } else if code == 200 {
        fixture.lifecycle.spawn("slow reader", read_slowly(response.into_body(), Arc::default()));
    } else {
        ensure!(
            matches!(code, 429 | 504) && response.headers().contains_key(RETRY_AFTER),
            "unexpected {code} response"
        );
        read_to_end(response.into_body()).await?;
    }
    Ok(code != 200)
}

/// 150 clients read 200 MB each at 1 MB a second.
pub(super) async fn slow(fixture: &Fixture, weir: &mut Server, table: &mut Table) -> Result<()> {
    let ResourceUsage { heap: before, files, .. } = weir.resources().await?;
    let read = Arc::new(AtomicU64::new(0));
    for (count, protocol) in [(100, Protocol::Http2), (50, Protocol::Http1)] {
        for mut client in fixture.connect(count, protocol).await? {
            let body = client.get(PODS).await?.into_body();
            fixture.lifecycle.spawn("slow reader", read_slowly(body, read.clone()));
        }
    }
    let initial = weir.resources().await?.heap.saturating_sub(before);
    let grown = initial + growth(weir, Instant::now() + Duration::from_secs(15)).await?;
    bytes_within(table, "ov06: 150 lists of 200 MB, read at 1 MB/s: total heap growth", grown, 200_000_000)?;
    let open = weir.resources().await?.files.saturating_sub(files);
    let read = format!("{open}; {}", Megabytes(read.load(Ordering::Relaxed) as usize));
    table.check("… still connected after 15 s; read", &read, "150", Verdict::of(open >= 150))
}

/// 20 clients repeat WatchLists of 100,000 objects, at 500 updates per second.
pub(super) async fn during_watch_lists(fixture: &Fixture, table: &mut Table) -> Result<()> {
    let watch = open(fixture, 1, 1, Protocol::Http2).await?;
    let readers = fixture.connect(20, Protocol::Http2).await?;
    let mut lister = fixture.dialer.connect(Protocol::Http2).await?;
    let updates = schedule(500.0, 10)?;
    let watch_lists = try_join_all(readers.into_iter().map(|reader| watch_lists(reader, updates.end())));
    let lists = async {
        let mut longest = Duration::ZERO;
        while Instant::now() < updates.end() {
            let started = Instant::now();
            read_to_end(lister.get(PAGE).await?.into_body()).await?;
            longest = longest.max(started.elapsed());
            sleep(POLL_INTERVAL).await;
        }
        Ok(longest)
    };
    let ((), latency, _, longest) =
        tokio::try_join!(fixture.write(updates), follow(fixture, watch, updates), watch_lists, lists)?;
    let name = "ov12: 20 concurrent WatchLists of 100,000 objects, 500 updates/s: slowest delivery";
    time_within(table, name, Duration::from_micros(latency.max()), Duration::from_secs(1))?;
    time_within(table, "… the slowest consistent page", longest, Duration::from_secs(3))?;
    fixture.check_upstream_lists(table, 0)
}

async fn watch_lists(mut client: Client, until: Instant) -> Result<()> {
    let path = format!(
        "{PODS}?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
    );
    while Instant::now() < until {
        let mut body = client.get(&path).await?.into_body();
        let mut lines = 0;
        while lines <= 100_000 {
            let chunk = body
                .frame()
                .await
                .context("the initial events were truncated")??
                .into_data()
                .unwrap_or_default();
            lines += memchr::memchr_iter(b'\n', &chunk).count();
        }
    }
    Ok(())
}
