//! Overload scenarios that have taken down other watch caches, at the scale of those incidents. The tests
//! with the same ids are smaller and check neither memory nor time. Case ids may follow the measurement's
//! name.

mod lists;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use futures_util::future::try_join_all;
use tokio::time::{Instant, interval, sleep_until};
use weir_bench::harness::client::{Client, Dialer, Protocol};
use weir_bench::harness::report::{Table, Verdict};
use weir_bench::harness::scripted::{CollectionShape, Resource, Script, ScriptedUpstream};
use weir_bench::load::schedule::{Plan, Rate, Schedule};
use weir_bench::memory::Megabytes;
use weir_daemon::{Lifecycle, StopCause};

use crate::rig::{Load, Server};

/// Case id, number of pods and pod size in bytes.
const CASES: [(&str, u64, usize); 6] = [
    ("ov01", 10_000, 1_000),
    ("ov02", 8_000, 400),
    ("ov04", 20_000, 10_000),
    ("ov06", 20_000, 10_000),
    ("ov08", 50_000, 1_000),
    ("ov12", 100_000, 1_000),
];
/// Timeout per case, reached only if something hangs.
const CASE_TIMEOUT: Duration = Duration::from_secs(420);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A scripted upstream and a dialer for the weir in front of it.
struct Fixture {
    script: Arc<Script>,
    upstream: ScriptedUpstream,
    dialer: Dialer,
    lifecycle: Lifecycle,
}

/// Runs the cases that are named, or all.
pub(crate) async fn measure(names: &[String]) -> Result<bool> {
    if let Some(name) = names.iter().find(|name| CASES.iter().all(|(known, ..)| known != name)) {
        bail!("unknown case {name:?}");
    }
    weir_daemon::limits::raise_open_files()?;
    let mut table = Table::new("overload")?;
    for (name, objects, bytes) in CASES {
        if names.is_empty() || names.iter().any(|selected| selected == name) {
            let run = Box::pin(run(name, CollectionShape { objects, bytes, nodes: 1 }, &mut table));
            tokio::time::timeout(CASE_TIMEOUT, run).await.context(name)?.context(name)?;
        }
    }
    Ok(table.holds())
}

async fn run(name: &str, shape: CollectionShape, table: &mut Table) -> Result<()> {
    let (fixture, mut weir) = Fixture::start(shape).await?;
    match name {
        "ov01" => watches::stalled(&fixture, &mut weir, table).await?,
        "ov02" => watches::burst(&fixture, &mut weir, table).await?,
        "ov04" => lists::frozen(&fixture, &mut weir, table).await?,
        "ov06" => lists::slow(&fixture, &mut weir, table).await?,
        "ov08" => watches::aborted(&fixture, &mut weir, table).await?,
        "ov12" => lists::during_watch_lists(&fixture, table).await?,
        other => bail!("{other} is not implemented"),
    }
    fixture.lifecycle.stop(StopCause::Asked);
    weir.end().await
}

impl Fixture {
    async fn start(shape: CollectionShape) -> Result<(Self, Server)> {
        let script = Arc::new(Script::new(Resource::PODS, shape));
        let lifecycle = Lifecycle::new();
        let upstream = ScriptedUpstream::start(vec![script.clone()], &lifecycle).await?;
        let ca_file = upstream.files.directory().join("weir-ca.pem");
        let (weir, address) = Server::spawn(&Load::BASELINE, &upstream.origin, &ca_file).await?;
        let dialer = Dialer::new(address, &ca_file, lifecycle.clone())?;
        upstream.take_lists();
        Ok((Self { script, upstream, dialer, lifecycle }, weir))
    }

    async fn connect(&self, count: usize, protocol: Protocol) -> Result<Vec<Client>> {
        try_join_all((0..count).map(|_| self.dialer.connect(protocol))).await
    }

    async fn write(&self, updates: Schedule) -> Result<()> {
        for update in 0..updates.len() {
            sleep_until(updates.due(update)).await;
            self.script.release(update + 1);
        }
        Ok(())
    }

    fn check_upstream_lists(&self, table: &mut Table, max: u64) -> Result<()> {
        let lists = self.upstream.take_lists();
        table.check("… upstream lists", &lists.to_string(), &max.to_string(), Verdict::of(lists <= max))
    }
}

/// A steady schedule that starts now.
fn schedule(per_second: f64, seconds: u64) -> Result<Schedule> {
    Ok(Plan::steady(Rate::new(per_second)?, Duration::from_secs(seconds)).begin(Instant::now()))
}

/// Peak growth of weir's heap in bytes, from now until `until`.
async fn growth(weir: &mut Server, until: Instant) -> Result<usize> {
    let before = weir.resources().await?.heap;
    let mut polls = interval(POLL_INTERVAL);
    let mut max = before;
    while polls.tick().await < until {
        max = max.max(weir.resources().await?.heap);
    }
    Ok(max - before)
}

fn bytes_within(table: &mut Table, name: &str, bytes: usize, max: usize) -> Result<()> {
    table.check(name, &Megabytes(bytes).to_string(), &Megabytes(max).to_string(), Verdict::of(bytes <= max))
}

fn time_within(table: &mut Table, name: &str, elapsed: Duration, max: Duration) -> Result<()> {
    table.check(name, &format!("{elapsed:.1?}"), &format!("{max:?}"), Verdict::of_timing(elapsed <= max))
}
