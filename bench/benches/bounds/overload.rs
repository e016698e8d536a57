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
use weir_bench::harness::scripted::{Resource, Script, Scripted, Shape};
use weir_bench::load::schedule::{Plan, Rate, Schedule};
use weir_bench::memory::Mega;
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
const LIMIT: Duration = Duration::from_secs(420);
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// A scripted upstream and a dialer for the weir in front of it.
struct Stage {
    script: Arc<Script>,
    upstream: Scripted,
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
        if names.is_empty() || names.iter().any(|wanted| wanted == name) {
            let run = Box::pin(run(name, Shape { objects, bytes, nodes: 1 }, &mut table));
            tokio::time::timeout(LIMIT, run).await.context(name)?.context(name)?;
        }
    }
    Ok(table.holds())
}

async fn run(name: &str, shape: Shape, table: &mut Table) -> Result<()> {
    let (stage, mut weir) = Stage::start(shape).await?;
    match name {
        "ov01" => watches::stuck(&stage, &mut weir, table).await?,
        "ov02" => watches::burst(&stage, &mut weir, table).await?,
        "ov04" => lists::frozen(&stage, &mut weir, table).await?,
        "ov06" => lists::slow(&stage, &mut weir, table).await?,
        "ov08" => watches::aborted(&stage, &mut weir, table).await?,
        "ov12" => lists::beside_states(&stage, table).await?,
        other => bail!("{other} is not implemented"),
    }
    stage.lifecycle.stop(StopCause::Asked);
    weir.end().await
}

// === impl Stage ===

impl Stage {
    async fn start(shape: Shape) -> Result<(Self, Server)> {
        let (script, lifecycle) = (Arc::new(Script::new(Resource::PODS, shape)), Lifecycle::new());
        let upstream = Scripted::start(vec![script.clone()], &lifecycle).await?;
        let ca_file = upstream.files.directory().join("weir-ca.pem");
        let (weir, address) = Server::apart(&Load::USUAL, &upstream.origin, &ca_file).await?;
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

    fn judge_lists(&self, table: &mut Table, most: u64) -> Result<()> {
        let lists = self.upstream.take_lists();
        table.bound("… upstream lists", (&lists.to_string(), &most.to_string()), Verdict::of(lists <= most))
    }
}

/// A steady schedule that starts now.
fn schedule(per_second: f64, seconds: u64) -> Result<Schedule> {
    Ok(Plan::steady(Rate::new(per_second)?, Duration::from_secs(seconds)).begin(Instant::now()))
}

/// Peak growth of weir's heap in bytes, from now until `until`.
async fn growth(weir: &mut Server, until: Instant) -> Result<usize> {
    let (before, mut looks) = (weir.held().await?.heap, interval(LOOK_EVERY));
    let mut most = before;
    while looks.tick().await < until {
        most = most.max(weir.held().await?.heap);
    }
    Ok(most - before)
}

fn bytes_within(table: &mut Table, what: &str, (bytes, most): (usize, usize)) -> Result<()> {
    table.bound(what, (&Mega(bytes).to_string(), &Mega(most).to_string()), Verdict::of(bytes <= most))
}

fn time_within(table: &mut Table, what: &str, (took, most): (Duration, Duration)) -> Result<()> {
    table.bound(what, (&format!("{took:.1?}"), &format!("{most:?}")), Verdict::of_timing(took <= most))
}
