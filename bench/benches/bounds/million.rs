//! A million pods over eight `weir shard` processes and a `weir proxy` without a local replica: their memory
//! beside that of one `weir serve`, and the cost of each kind of read.
//!
//! Only the `weir` binary has to be optimized. This program mostly copies and compares bytes.

mod processes;
mod reads;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep, timeout};
use weir_bench::harness::report::{Table, Verdict};
use weir_bench::harness::scripted::{CollectionShape, Resource, Script, ScriptedUpstream};
use weir_bench::load::client::HttpVersion;
use weir_bench::memory::Megabytes;
use weir_daemon::Lifecycle;

use self::processes::{Launcher, Process};
use self::reads::Readers;

const SHARDS: usize = 8;
/// Allowed excess of a node's heap over its share of one `weir serve`, in percent.
const MAX_EXCESS_PERCENT: usize = 15;
const MAX_PROXY_BYTES: usize = 300_000_000;
/// Each watch gets this many events, within `UPDATE_SECONDS`.
const EVENTS_PER_WATCH: u64 = 3;
const UPDATE_SECONDS: u64 = 15;
const IDLE_SECONDS: u64 = 5;
/// A feed keeps its list for late subscribers for 10 s and a few ticks. The heap is at rest only after that.
const REST_DELAY: Duration = Duration::from_secs(18);
const STEP_TIMEOUT: Duration = Duration::from_secs(300);

/// The sharded topology, and the table of its results.
struct Sharded {
    table: Table,
    /// Dropped before the nodes, so that it does not report their loss.
    proxy: Process,
    nodes: Vec<Process>,
    /// The verdict for a bound on memory. In a trial, the processes' fixed memory outweighs the objects.
    verdict: fn(bool) -> Verdict,
}

/// Runs the measurement, in full or as a trial.
pub(crate) async fn measure(is_full: bool) -> Result<bool> {
    weir_daemon::limits::raise_open_files()?;
    let nodes = if is_full { 10_000 } else { 100 };
    let verdict: fn(bool) -> Verdict = if is_full { Verdict::of } else { Verdict::of_timing };
    let shape = CollectionShape { objects: 100 * nodes, bytes: 2_000, nodes };
    let trial = if is_full { "" } else { "TRIAL at a hundredth of the stated load: " };
    let mut table =
        Table::new(&format!("{trial}1,000,000 pods of 2 KB on 10,000 nodes, over 8 shard nodes"))?;
    let lifecycle = Lifecycle::new();
    let script = Arc::new(Script::new(Resource::PODS, shape));
    let upstream = ScriptedUpstream::start(vec![script.clone()], &lifecycle).await?;
    let launcher = Launcher::new(&upstream, &lifecycle)?;

    let unsharded = Box::pin(unsharded_heap(&launcher, shape, &mut table)).await?;
    upstream.take_lists();

    let mut nodes = launcher.sharded(SHARDS)?;
    let loaded = load(&mut nodes, shape).await?;
    table.figure(
        "start of the nodes and the proxy",
        &format!("{loaded}; upstream lists: {}", upstream.take_lists()),
    )?;
    let proxy = nodes.pop().context("the proxy is missing")?;
    let mut sharded = Sharded { table, proxy, nodes, verdict };
    Box::pin(sharded.check_rest(shape, unsharded)).await?;

    let client = launcher.client(HttpVersion::Http2.connections_for(shape.nodes as usize)).await?;
    let readers = Readers::new(client, script, EVENTS_PER_WATCH * shape.nodes);
    Box::pin(sharded.watches(&readers, shape, &lifecycle)).await?;
    Box::pin(sharded.lists(&readers, shape)).await?;
    ensure!(readers.delivered()? == EVENTS_PER_WATCH * shape.nodes, "the watches have extra events");
    let lists = upstream.take_lists();
    sharded.table.check(
        "upstream lists since the start",
        &lists.to_string(),
        "0",
        Verdict::of(lists == 0),
    )?;
    sharded.check_peaks()?;
    Ok(sharded.table.holds())
}

/// The heap of one `weir serve` with all objects. It ends before the nodes start.
async fn unsharded_heap(launcher: &Launcher, shape: CollectionShape, table: &mut Table) -> Result<usize> {
    let mut serve = [launcher.serve()?];
    table.figure("start of one `weir serve`", &load(&mut serve, shape).await?)?;
    sleep(REST_DELAY).await;
    let objects = serve[0].metric("weir_mirror_objects").await?;
    ensure!(objects as u64 == shape.objects, "`weir serve` has {objects} objects");
    let heap = serve[0].heap().await?;
    table.figure("its heap at rest", &Megabytes(heap).to_string())?;
    Ok(heap)
}

/// Waits until the processes are ready, and describes the cost.
async fn load(processes: &mut [Process], shape: CollectionShape) -> Result<String> {
    let started = Instant::now();
    let ready = try_join_all(processes.iter_mut().map(Process::ready));
    timeout(STEP_TIMEOUT, ready).await.context("wait until weir is ready")??;
    let used = cpu_seconds(processes)?;
    Ok(format!("{:.1} s; CPU an object: {}", started.elapsed().as_secs_f64(), spread(&used, shape.objects)))
}

fn cpu_seconds(processes: &[Process]) -> Result<Vec<f64>> {
    processes.iter().map(|process| Ok(process.cpu()?.as_secs_f64())).collect()
}

/// Describes the CPU seconds of several processes for each of `count` units.
fn spread(seconds: &[f64], count: u64) -> String {
    let each = |seconds: f64| seconds * 1e6 / count as f64;
    let busiest = seconds.iter().copied().fold(0.0, f64::max);
    format!("{:.1} µs, of which {:.1} in the busiest", each(seconds.iter().sum()), each(busiest))
}

impl Sharded {
    async fn check_rest(&mut self, shape: CollectionShape, unsharded: usize) -> Result<()> {
        sleep(REST_DELAY).await;
        let objects = try_join_all(self.nodes.iter().map(|node| node.metric("weir_mirror_objects"))).await?;
        ensure!(objects.iter().sum::<usize>() as u64 == shape.objects, "the nodes have {objects:?} objects");
        self.table.figure("objects of the nodes", &format!("{objects:?}"))?;
        let largest = self.report_heaps("at rest").await?;
        let bound = unsharded / SHARDS * (100 + MAX_EXCESS_PERCENT) / 100;
        let percent = (largest * SHARDS * 100) as f64 / unsharded as f64;
        self.table.check(
            "largest heap of a node at rest",
            &format!("{}, {percent:.1} % of a share", Megabytes(largest)),
            &format!("a share + {MAX_EXCESS_PERCENT} % = {}", Megabytes(bound)),
            (self.verdict)(largest <= bound),
        )
    }

    async fn watches(
        &mut self,
        readers: &Readers,
        shape: CollectionShape,
        lifecycle: &Lifecycle,
    ) -> Result<()> {
        self.step("new watches of one node's pods", shape.nodes, readers.open_watches(lifecycle)).await?;
        self.report_heaps("with the watches").await?;
        let idle = async {
            sleep(Duration::from_secs(IDLE_SECONDS)).await;
            Ok(())
        };
        self.step("seconds without updates", IDLE_SECONDS, idle).await?;
        let updates = EVENTS_PER_WATCH * shape.nodes;
        self.step("updates, each to one watch", updates, readers.deliver_updates(updates / UPDATE_SECONDS))
            .await?;
        self.report_heaps("after the updates").await?;
        Ok(())
    }

    async fn lists(&mut self, readers: &Readers, shape: CollectionShape) -> Result<()> {
        self.step("objects of one whole list", shape.objects, readers.list_whole()).await?;
        self.step("objects of one list in pages of 500", shape.objects, readers.list_pages()).await?;
        let lists = shape.nodes / 10;
        self.step("lists of one node's 100 pods", lists, readers.list_nodes(lists)).await
    }

    fn check_peaks(&mut self) -> Result<()> {
        let peaks = self.nodes.iter().map(Process::peak_rss).collect::<Result<Vec<_>>>()?;
        self.table.figure("peak RSS of a node", &range(&peaks))?;
        let peak = self.proxy.peak_rss()?;
        let bound = Megabytes(MAX_PROXY_BYTES).to_string();
        let verdict = (self.verdict)(peak <= MAX_PROXY_BYTES);
        self.table.check("peak RSS of the proxy", &Megabytes(peak).to_string(), &bound, verdict)
    }

    /// Reports the heaps, and returns the largest of a node.
    async fn report_heaps(&mut self, when: &str) -> Result<usize> {
        let heaps = try_join_all(self.nodes.iter().map(Process::heap)).await?;
        let proxy = Megabytes(self.proxy.heap().await?);
        self.table
            .figure(&format!("heap {when}"), &format!("a node {}; the proxy {proxy}", range(&heaps)))?;
        Ok(heaps.into_iter().max().unwrap_or_default())
    }

    /// Runs `work`, and reports its CPU time for each of its `count` units.
    async fn step(&mut self, units: &str, count: u64, work: impl Future<Output = Result<()>>) -> Result<()> {
        let before = cpu_seconds(&self.nodes)?;
        let proxy_before = self.proxy.cpu()?;
        let started = Instant::now();
        timeout(STEP_TIMEOUT, Box::pin(work)).await.with_context(|| format!("wait for the {units}"))??;
        let seconds = started.elapsed().as_secs_f64();
        let after = cpu_seconds(&self.nodes)?;
        let used: Vec<_> = after.iter().zip(&before).map(|(after, before)| after - before).collect();
        let proxy = (self.proxy.cpu()? - proxy_before).as_secs_f64() * 1e6 / count as f64;
        let cost =
            format!("{seconds:.1} s; CPU for each: proxy {proxy:.1} µs; nodes {}", spread(&used, count));
        self.table.figure(&format!("{count} {units}"), &cost)
    }
}

fn range(bytes: &[usize]) -> String {
    let least = bytes.iter().copied().min().unwrap_or_default();
    let most = bytes.iter().copied().max().unwrap_or_default();
    format!("{} to {}", Megabytes(least), Megabytes(most))
}
