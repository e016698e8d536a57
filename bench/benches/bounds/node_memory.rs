//! Memory of a shard node with one of four shards, compared with a node that holds everything. Each runs in
//! its own process and follows another node's feed, as most nodes do.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::time::{Instant, sleep};
use weir_bench::harness::processes::{ClusterSetup, ShardNode, ShardPosition};
use weir_bench::harness::report::{Table, Verdict};
use weir_bench::harness::simulated::{Collection, SimulatedUpstream};
use weir_bench::memory::Megabytes;
use weir_daemon::Lifecycle;

use crate::workers::Worker;

const COLLECTION: Collection = Collection { objects: 20_000, data_bytes: 4_000 };
const SHARDS: usize = 4;
/// Changes after the initial list, which the logs retain.
const WRITES: usize = 10_000;
const WRITE_INTERVAL: Duration = Duration::from_millis(1);
/// Time allowed for a node to catch up with the writes.
const CATCH_UP_DELAY: Duration = Duration::from_secs(5);
/// Allowed excess over a shard's proportional share, in percent.
const MAX_EXCESS_PERCENT: usize = 10;

/// A node's reported memory growth in bytes, and its object count.
struct NodeMemory {
    heap: usize,
    rss: usize,
    objects: usize,
}

/// Runs the measurement.
pub(crate) async fn measure() -> Result<bool> {
    let mut table =
        Table::new("a node with 1 of 4 shards of 20,000 objects of 4 KB, compared with an unsharded node")?;
    let lifecycle = Lifecycle::new();
    let upstream = SimulatedUpstream::start(COLLECTION).await?;
    let setup = ClusterSetup::new(upstream.origin.clone(), &upstream.files, &[1, SHARDS])?;
    let unsharded = ShardPosition { index: 0, count: 1 };
    let port = unsharded.bind(&setup)?;
    let address = port.local_address();
    let _feed = ShardNode::launch(&setup, unsharded, port, &[address], &lifecycle).await?;
    let mut unsharded = spawn_node(&setup, unsharded, address).await?;
    let mut sharded = spawn_node(&setup, ShardPosition { index: 0, count: SHARDS }, address).await?;
    compare(&mut table, "after the list", &mut unsharded, &mut sharded).await?;
    let started = Instant::now();
    for write in 0..WRITES {
        upstream.write(write, write as u64)?;
        sleep(WRITE_INTERVAL).await;
    }
    sleep(CATCH_UP_DELAY).await;
    let name = format!("{WRITES} changes later ({} s)", started.elapsed().as_secs());
    compare(&mut table, &name, &mut unsharded, &mut sharded).await?;
    unsharded.end().await?;
    sharded.end().await?;
    Ok(table.holds())
}

async fn spawn_node(setup: &ClusterSetup, position: ShardPosition, feed: SocketAddr) -> Result<Worker> {
    let mut arguments = setup.arguments();
    arguments.extend([position.index.to_string(), position.count.to_string(), feed.to_string()]);
    let mut worker = Worker::spawn("node", &arguments)?;
    worker.read_response("listens").await?;
    Ok(worker)
}

async fn memory(worker: &mut Worker) -> Result<NodeMemory> {
    let response: Vec<u64> = worker.query("memory").await?;
    let [heap, rss, objects] = response[..] else {
        anyhow::bail!("unexpected response from a node: {response:?}")
    };
    Ok(NodeMemory { heap: heap as usize, rss: rss as usize, objects: objects as usize })
}

async fn compare(table: &mut Table, when: &str, unsharded: &mut Worker, sharded: &mut Worker) -> Result<()> {
    let unsharded = memory(unsharded).await?;
    let sharded = memory(sharded).await?;
    ensure!(unsharded.objects == COLLECTION.objects, "the unsharded node has {} objects", unsharded.objects);
    let share = sharded.objects.checked_mul(SHARDS).context("the object count overflows")?;
    table.figure(&format!("{when}: unsharded node, heap; RSS"), &text(&unsharded))?;
    table.figure(
        &format!("{when}: objects of the sharded node"),
        &format!("{}, {:.1} % of a share", sharded.objects, share as f64 * 100.0 / unsharded.objects as f64),
    )?;
    let max = unsharded.heap * (100 + MAX_EXCESS_PERCENT) / 100 / SHARDS;
    let percent = sharded.heap as f64 * SHARDS as f64 * 100.0 / unsharded.heap as f64;
    table.check(
        &format!("{when}: sharded node, heap; RSS"),
        &format!("{}; {percent:.1} % of a share", text(&sharded)),
        &format!("a share + {MAX_EXCESS_PERCENT} % = {}", Megabytes(max)),
        Verdict::of(sharded.heap <= max),
    )
}

fn text(memory: &NodeMemory) -> String {
    format!("{}; {}", Megabytes(memory.heap), Megabytes(memory.rss))
}
