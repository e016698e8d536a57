//! Effect of a bulk read (snapshot and log, at full speed) by one proxy on another proxy's event latency.
//!
//! Three cases alternate, so that background load affects them equally: no bulk read, a read from another
//! node process, and a read from the node that delivers the events. A bulk read keeps two cores busy, so on a
//! small machine only the difference between the last two is free of CPU contention.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use weir_bench::cpu;
use weir_bench::harness::processes::{ClusterSetup, ProxyNode};
use weir_bench::harness::report::{SortedSamples, Table, Verdict};
use weir_bench::harness::simulated::{Collection, SimulatedUpstream, mirror};
use weir_bench::memory::Megabytes;
use weir_core::interest::Interest;
use weir_core::message::{LogRequest, SnapshotRequest};
use weir_core::selector::FieldTable;
use weir_core::window::Window;
use weir_core::{History, ResourceVersion, SlotSet};
use weir_daemon::Lifecycle;
use weir_proto::limits::MAX_MESSAGE_BYTES;
use weir_proto::read::{List, Log, WindowRequest, Windows};
use weir_proto::wire;
use weir_proto::wire::shard_client::ShardClient;
use weir_proxy::hub::follow::{HubFollower, Next};

use crate::workers::{Worker, next_command, print_line};

const COLLECTION: Collection = Collection { objects: 20_000, data_bytes: 5_000 };
const WRITE_INTERVAL: Duration = Duration::from_millis(2);
const ROUNDS: usize = 24;
/// Labels of the three cases.
const CASES: [&str; 3] =
    ["no bulk read", "1 GB is read from another node", "1 GB is read from the same node"];
/// Duration of a round without a bulk read.
const IDLE_ROUND: Duration = Duration::from_millis(500);
/// Minimum total size of the bulk reads.
const MIN_BYTES: u64 = 1_000_000_000;
const MAX_EXTRA_MICROS: i64 = 2_000;
/// Delay between rounds, for outstanding events to arrive.
const ROUND_DELAY: Duration = Duration::from_millis(200);

/// The proxy whose event latency is measured.
struct LatencyProbe {
    /// Write times of the changes not yet received.
    written: Arc<Mutex<VecDeque<Instant>>>,
    latencies: Arc<Mutex<Vec<u64>>>,
}

/// A node, and a proxy that reads everything from it.
struct BulkReader {
    node: Worker,
    replayer: Worker,
    bytes: u64,
    reading: Duration,
}

/// Runs the measurement.
pub(crate) async fn measure() -> Result<bool> {
    let mut table = Table::new("1 GB of snapshots and logs to one proxy, 500 events/s to another")?;
    let lifecycle = Lifecycle::new();
    let upstream = SimulatedUpstream::start(COLLECTION).await?;
    let setup = ClusterSetup::new(upstream.origin.clone(), &upstream.files, &[1])?;
    let (mut other, other_address) = BulkReader::start(&setup).await?;
    let (mut same, address) = BulkReader::start(&setup).await?;
    ensure!(other_address != address, "both nodes have the same address");
    let proxy = ProxyNode::launch(&setup, 1, &[address.parse()?], &lifecycle).await?;
    let probe = LatencyProbe::start(&proxy, &lifecycle);
    let mut latencies: [Vec<Vec<u64>>; 3] = Default::default();
    for _ in 0..ROUNDS {
        latencies[0].push(probe.round(&upstream, sleep(IDLE_ROUND)).await?);
        latencies[1].push(other.round(&probe, &upstream).await?);
        latencies[2].push(same.round(&probe, &upstream).await?);
    }
    same.report(&mut table)?;
    let mut p99s = Vec::new();
    for (case, rounds) in CASES.into_iter().zip(latencies) {
        let samples = SortedSamples::new(rounds.concat());
        p99s.push(samples.percentile(99) as i64);
        let [p50, p99, max] = [50, 99, 100].map(|percent| samples.percentile(percent) as f64 / 1e3);
        let median = median_p99(rounds) as f64 / 1e3;
        let measured = format!(
            "{p50:.2} / {p99:.2} / {max:.2} ms, median p99 of the rounds {median:.2} ms, {} events",
            samples.len()
        );
        table.figure(&format!("write to release, {case}: p50 / p99 / max"), &measured)?;
    }
    table.figure("p99, read from the same node minus no bulk read", &format!("{} µs", p99s[2] - p99s[0]))?;
    let extra = p99s[2] - p99s[1];
    let verdict = Verdict::of_timing(extra < MAX_EXTRA_MICROS);
    table.check(
        "p99, read from the same node minus read from another",
        &format!("{extra} µs"),
        "2,000 µs",
        verdict,
    )?;
    other.end().await?;
    same.end().await?;
    Ok(table.holds())
}

/// Median of the rounds' p99 latencies, which is robust to a round in which the machine stalled.
fn median_p99(rounds: Vec<Vec<u64>>) -> u64 {
    SortedSamples::new(rounds.into_iter().map(|round| SortedSamples::new(round).percentile(99)).collect())
        .percentile(50)
}

impl BulkReader {
    /// Starts the node and its reader. Also returns the node's address.
    async fn start(setup: &ClusterSetup) -> Result<(Self, String)> {
        let mut arguments = setup.arguments();
        arguments.push("1".to_owned());
        let mut node = Worker::spawn("nodes", &arguments)?;
        let address = node.read_response("listen").await?;
        let mut arguments = setup.arguments();
        arguments.push(address.clone());
        let mut replayer = Worker::spawn("replayer", &arguments)?;
        replayer.read_response("ready").await?;
        Ok((Self { node, replayer, bytes: 0, reading: Duration::ZERO }, address))
    }

    /// Runs one bulk read and returns the event latencies during it.
    async fn round(&mut self, probe: &LatencyProbe, upstream: &SimulatedUpstream) -> Result<Vec<u64>> {
        let started = Instant::now();
        let mut read = Ok(Vec::new());
        let latencies = probe.round(upstream, async { read = self.replayer.query("replayed").await }).await?;
        self.reading += started.elapsed();
        self.bytes += read?.first().context("the response has no byte count")?;
        Ok(latencies)
    }

    fn report(&self, table: &mut Table) -> Result<()> {
        ensure!(self.bytes >= MIN_BYTES, "only {} bytes were read", self.bytes);
        let speed = Megabytes((self.bytes as f64 / self.reading.as_secs_f64()) as usize);
        table.figure("read from the same node", &format!("{} at {speed}/s", Megabytes(self.bytes as usize)))
    }

    async fn end(self) -> Result<()> {
        self.replayer.end().await?;
        self.node.end().await
    }
}

impl LatencyProbe {
    fn start(proxy: &ProxyNode, lifecycle: &Lifecycle) -> Self {
        let fanout = proxy.mirror.fanout();
        let lease = fanout.follow(&Arc::new(Interest::everything()));
        let mut follower = HubFollower::new(lease, *fanout.frontier().borrow(), fanout.shards().history());
        let probe = Self { written: Arc::default(), latencies: Arc::default() };
        let written = probe.written.clone();
        let latencies = probe.latencies.clone();
        lifecycle.spawn("client", async move {
            loop {
                match follower.advance().await {
                    Next::Events(events) => {
                        let now = Instant::now();
                        let started: Vec<_> = written.lock().drain(..events.len()).collect();
                        latencies.lock().extend(started.into_iter().map(|at| (now - at).as_micros() as u64));
                    }
                    Next::Nothing(_) => follower.changed().await,
                    Next::Ended(_) => return,
                }
            }
        });
        probe
    }

    /// Writes until `until` completes. Returns each change's latency in microseconds.
    async fn round(&self, upstream: &SimulatedUpstream, until: impl Future<Output = ()>) -> Result<Vec<u64>> {
        let mut due = interval(WRITE_INTERVAL);
        due.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut until = std::pin::pin!(until);
        let started = Instant::now();
        let mut writes = 0_usize;
        loop {
            tokio::select! {
                biased;
                () = until.as_mut() => break,
                _ = due.tick() => {
                    self.written.lock().push_back(Instant::now());
                    upstream.write(writes * 7 % COLLECTION.objects, started.elapsed().as_nanos() as u64)?;
                    writes += 1;
                }
            }
        }
        sleep(ROUND_DELAY).await;
        let latencies = std::mem::take(&mut *self.latencies.lock());
        ensure!(
            self.written.lock().is_empty() && latencies.len() == writes,
            "not every change arrived exactly once"
        );
        Ok(latencies)
    }
}

/// Bulk reader process: on each `replayed` command, reads the snapshot and log and prints the object bytes
/// read.
pub(crate) async fn replayer(arguments: &[String]) -> Result<bool> {
    let (setup, rest) = ClusterSetup::read(arguments)?;
    let [address] = rest else { bail!("NODE is missing") };
    let lifecycle = Lifecycle::new();
    let address: SocketAddr = address.parse()?;
    let channel = setup.proxy_dialer(&lifecycle)?.connect(&address.to_string()).await?;
    let mut client = ShardClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    print_line("ready")?;
    while let Some(command) = next_command().await? {
        ensure!(command == "replayed", "unknown command {command:?}");
        let message = wire::WindowRequest::from(&WindowRequest(vec![mirror()]));
        let windows = Windows::try_from(client.window(message).await?.into_inner())?;
        let mirror = windows.mirrors.first().context("the node has no mirror")?;
        let history = mirror.history;
        let window = mirror.window.context("the mirror has no window")?;
        let list = read_snapshot(&mut client, history, window.frontier).await?;
        let log = read_log(&mut client, history, window).await?;
        print_line(&format!("replayed {} {}", list + log, cpu::used().as_micros()))?;
    }
    Ok(true)
}

type Client = ShardClient<tonic::transport::Channel>;

/// Reads the whole snapshot and returns its object bytes.
async fn read_snapshot(client: &mut Client, history: History, at: ResourceVersion) -> Result<u64> {
    let interest = Arc::new(Interest::everything());
    let slots = SlotSet::ALL;
    let request = SnapshotRequest { history, interest, slots, at, from: None, max_objects: usize::MAX };
    let message = wire::List::from(&List::of(&mirror(), &request, &table()?)?);
    let mut responses = client.list(message).await?.into_inner();
    let mut bytes = 0;
    while let Some(response) = responses.message().await? {
        let Some(wire::list_answer::Message::Chunk(chunk)) = response.message else {
            bail!("the list response has no chunk")
        };
        bytes += chunk.objects.iter().map(|object| object.content.len() as u64).sum::<u64>();
    }
    Ok(bytes)
}

/// Reads the whole log and returns its object bytes.
async fn read_log(client: &mut Client, history: History, window: Window) -> Result<u64> {
    let interest = Arc::new(Interest::everything());
    let slots = SlotSet::ALL;
    let request = LogRequest { history, interest, slots, after: window.floor, to: window.frontier };
    let message = wire::Log::from(&Log::of(&mirror(), &request, &table()?)?);
    let mut responses = client.log(message).await?.into_inner();
    let mut bytes = 0;
    while let Some(response) = responses.message().await? {
        let Some(wire::log_answer::Message::Statement(statement)) = response.message else {
            bail!("the log response has no statement")
        };
        let objects = statement.events.iter().filter_map(|event| event.object.as_ref());
        bytes += objects.map(|object| object.content.len() as u64).sum::<u64>();
    }
    Ok(bytes)
}

fn table() -> Result<FieldTable> {
    FieldTable::of(&mirror().resource, None).context("config maps have no field table")
}
