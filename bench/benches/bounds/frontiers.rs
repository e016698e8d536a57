//! CPU cost of progress reporting. Upstream writes 1,500 revisions per second and only one object is watched,
//! but every node must still report its frontier to every proxy.
//!
//! One shard node with 10 proxies and one proxy with 16 nodes are measured separately, because the full
//! topology would not fit a small machine.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::time::{Instant, MissedTickBehavior, sleep};
use weir_bench::cpu::Utilization;
use weir_bench::harness::processes::{ClusterSetup, ShardNode, ShardPosition};
use weir_bench::harness::report::{SortedSamples, Table, Verdict};
use weir_bench::harness::simulated::{Collection, SimulatedUpstream};
use weir_daemon::Lifecycle;

use crate::roles::now;
use crate::workers::Worker;

const COLLECTION: Collection = Collection { objects: 1_000, data_bytes: 500 };
const SHARDS: usize = 16;
const PROXIES: usize = 10;
const REVISIONS_PER_SECOND: f64 = 1_500.0;
/// One in this many writes goes to the watched object.
const WATCHED_RATIO: u64 = 50;
const SAMPLE_DURATION: Duration = Duration::from_secs(10);
/// Warm-up before each measurement.
const WARM_UP: Duration = Duration::from_secs(2);
const MAX_CPU_PERCENT: f64 = 5.0;

/// Writes to upstream and counts the revisions.
struct Writer {
    upstream: SimulatedUpstream,
    written: u64,
    /// Times of the writes to the watched object.
    watched_writes: Vec<u64>,
}

/// Upstream load during a measurement.
#[derive(Clone, Copy)]
enum Load {
    Quiet,
    Writes,
}

/// A process's CPU utilization, and message and revision rates, during a measurement.
struct LoadSample {
    cpu: Utilization,
    messages: f64,
    revisions: f64,
}

/// Runs the measurement.
pub(crate) async fn measure() -> Result<bool> {
    let mut table = Table::new("1,500 revisions/s with one watched object, 16 shards, 10 proxies")?;
    let upstream = SimulatedUpstream::start(COLLECTION).await?;
    let setup = ClusterSetup::new(upstream.origin.clone(), &upstream.files, &[1, SHARDS])?;
    let mut writer = Writer { upstream, written: 0, watched_writes: Vec::new() };
    measure_node(&mut table, &setup, &mut writer).await?;
    measure_proxy(&mut table, &setup, &mut writer).await?;
    Ok(table.holds())
}

/// Measures a shard node. It serves one session per proxy, whatever the number of shards.
async fn measure_node(table: &mut Table, setup: &ClusterSetup, writer: &mut Writer) -> Result<()> {
    let lifecycle = Lifecycle::new();
    let position = ShardPosition { index: 0, count: 1 };
    let port = position.bind(setup)?;
    let feed = port.local_address();
    let _feed = ShardNode::launch(setup, position, port, &[feed], &lifecycle).await?;
    let mut arguments = setup.arguments();
    arguments.extend(["0".to_owned(), "1".to_owned(), feed.to_string()]);
    let mut node = Worker::spawn("node", &arguments)?;
    let address: SocketAddr = node.read_response("listens").await?.parse()?;
    let alone = writer.sample(&mut node, Load::Writes).await?;
    table.figure("node without proxies: subscription, store, log", &alone.cpu.to_string())?;
    let mut proxies = spawn_proxies(setup, PROXIES, 1, &[address]).await?;
    let quiet = writer.sample(&mut node, Load::Quiet).await?;
    table.figure("node with 10 proxies, no writes", &quiet.cpu.to_string())?;
    let started = Instant::now();
    let before = messages_received(&mut proxies).await?;
    let loaded = writer.sample(&mut node, Load::Writes).await?;
    let elapsed = started.elapsed();
    let after = messages_received(&mut proxies).await?;
    let flushes = (after - before) as f64 / elapsed.as_secs_f64() / PROXIES as f64;
    let added = loaded.cpu.beyond(alone.cpu);
    table.figure("revisions written per second", &format!("{:.0}", loaded.revisions))?;
    table.figure("node with 10 proxies, total", &loaded.cpu.to_string())?;
    table.figure("messages per second and session", &format!("{flushes:.0}"))?;
    let verdict = Verdict::of_timing(added.is_below(MAX_CPU_PERCENT));
    table.check("node: added cost of 10 proxies", &added.to_string(), "5 % of a core", verdict)?;
    proxies.end().await?;
    node.end().await
}

async fn measure_proxy(table: &mut Table, setup: &ClusterSetup, writer: &mut Writer) -> Result<()> {
    let mut arguments = setup.arguments();
    arguments.push(SHARDS.to_string());
    let mut nodes = Worker::spawn("nodes", &arguments)?;
    let response = nodes.read_response("listen").await?;
    let addresses: Vec<SocketAddr> = response.split(' ').map(str::parse).collect::<Result<_, _>>()?;
    ensure!(addresses.len() == SHARDS, "{} nodes", addresses.len());
    let mut proxy = spawn_proxies(setup, 1, SHARDS, &addresses).await?;
    let quiet = writer.sample(&mut proxy, Load::Quiet).await?;
    table.figure("proxy with 16 nodes, no writes", &quiet.cpu.to_string())?;
    writer.watched_writes.clear();
    let earlier_events = proxy.query("events").await?.len();
    let loaded = writer.sample(&mut proxy, Load::Writes).await?;
    table.figure("revisions written per second", &format!("{:.0}", loaded.revisions))?;
    table.figure("messages per second from all nodes", &format!("{:.0}", loaded.messages))?;
    let verdict = Verdict::of_timing(loaded.cpu.is_below(MAX_CPU_PERCENT));
    table.check("proxy with 16 nodes", &loaded.cpu.to_string(), "5 % of a core", verdict)?;
    sleep(WARM_UP).await;
    let arrivals = proxy.query("events").await?.split_off(earlier_events);
    ensure!(
        arrivals.len() == writer.watched_writes.len(),
        "{} of {} events arrived",
        arrivals.len(),
        writer.watched_writes.len()
    );
    let latencies = arrivals
        .iter()
        .zip(&writer.watched_writes)
        .map(|(arrival, written)| arrival.saturating_sub(*written));
    let samples = SortedSamples::new(latencies.collect());
    let [p50, p99] = [50, 99].map(|percent| samples.percentile(percent) as f64 / 1e3);
    table.figure("the watched object, write to release: p50 / p99", &format!("{p50:.1} / {p99:.1} ms"))?;
    proxy.end().await?;
    nodes.end().await
}

/// Number of messages that the proxies have received.
async fn messages_received(proxies: &mut Worker) -> Result<u64> {
    proxies.query("cpu").await?.get(1).copied().context("expected two numbers")
}

async fn spawn_proxies(
    setup: &ClusterSetup,
    proxies: usize,
    shards: usize,
    nodes: &[SocketAddr],
) -> Result<Worker> {
    let mut arguments = setup.arguments();
    arguments.extend([proxies.to_string(), shards.to_string()]);
    arguments.extend(nodes.iter().map(SocketAddr::to_string));
    let mut worker = Worker::spawn("proxies", &arguments)?;
    worker.read_response("ready").await?;
    Ok(worker)
}

impl Writer {
    /// Measures a process under `load`, after a warm-up.
    async fn sample(&mut self, worker: &mut Worker, load: Load) -> Result<LoadSample> {
        self.load(load, WARM_UP).await?;
        let before = worker.query("cpu").await?;
        let written = self.written;
        let started = Instant::now();
        self.load(load, SAMPLE_DURATION).await?;
        let after = worker.query("cpu").await?;
        let elapsed = started.elapsed();
        let used = |index: usize| Some(after.get(index)?.saturating_sub(*before.get(index)?));
        let (used, messages) = used(0).zip(used(1)).context("expected two numbers")?;
        let per_second = |count: u64| count as f64 / elapsed.as_secs_f64();
        let messages = per_second(messages);
        let revisions = per_second(self.written - written);
        Ok(LoadSample { cpu: Utilization::of(Duration::from_micros(used), elapsed), messages, revisions })
    }

    async fn load(&mut self, load: Load, within: Duration) -> Result<()> {
        match load {
            Load::Quiet => sleep(within).await,
            Load::Writes => self.write(within).await?,
        }
        Ok(())
    }

    /// Writes at the target rate in 1 ms steps, or more slowly if the machine is too busy.
    async fn write(&mut self, within: Duration) -> Result<()> {
        let mut ticks = tokio::time::interval(Duration::from_millis(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let started = Instant::now();
        let mut count = 0.0;
        while started.elapsed() < within {
            ticks.tick().await;
            while count < started.elapsed().as_secs_f64() * REVISIONS_PER_SECOND && started.elapsed() < within
            {
                self.write_one()?;
                count += 1.0;
            }
        }
        Ok(())
    }

    fn write_one(&mut self) -> Result<()> {
        self.written += 1;
        let number = if self.written.is_multiple_of(WATCHED_RATIO) {
            self.watched_writes.push(now()?);
            0
        } else {
            1 + self.written as usize % (COLLECTION.objects - 1)
        };
        self.upstream.write(number, self.written)?;
        Ok(())
    }
}
