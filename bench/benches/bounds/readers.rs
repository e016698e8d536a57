//! Slow readers of a large list: weir's memory per reader, and their effect on ingest latency.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::time::Instant;
use weir_bench::harness::client::{Dialer, Protocol};
use weir_bench::harness::report::{SortedSamples, Table, Verdict};
use weir_bench::harness::server::{Collection, ServerFixture};
use weir_bench::memory::{Megabytes, Memory};
use weir_daemon::Lifecycle;

use crate::workers::{Worker, expect_command, print_line, wait_for_eof};

const READERS: usize = 8;
const COLLECTION: Collection = Collection { objects: 10_000, data_bytes: 3_800 };
const PATH: &str = "/api/v1/configmaps?resourceVersion=0";
/// Read rate of a slow reader.
const BYTES_PER_SECOND: f64 = 1e6;
/// How long memory is sampled before the writes start, because writes allocate too.
const SAMPLE_DURATION: Duration = Duration::from_millis(2_500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const WRITES: u64 = 500;
const WRITE_INTERVAL: Duration = Duration::from_millis(5);
/// Memory bound per reader.
const MAX_BYTES: usize = 4_000_000;
/// Allowed increase in p99 ingest latency: enough for machine noise, but not for waiting on a list.
const MAX_EXTRA_MICROS: u64 = 5_000;

/// Runs the measurement.
pub(crate) async fn measure() -> Result<bool> {
    let mut table = Table::new("8 clients that read a list of 10,000 objects of 4 KB at 1 MB/s each")?;
    let server = ServerFixture::start(COLLECTION).await?;
    // The first list makes each object's bytes shareable. That one-time cost belongs to the mirror, not to a
    // client.
    let mut fast = Worker::spawn_client("readers", &server, &["http2".to_owned(), "fast".to_owned()])?;
    let read = fast.read_response("read").await?;
    table.figure("8 concurrent lists, read at full speed", &read)?;
    fast.end().await?;
    let baseline = ingest(&server, 0).await?;
    table.figure("ingest without readers, p50 / p99", &latency(&baseline))?;
    for (round, protocol) in ["http1", "http2"].into_iter().enumerate() {
        slow(&mut table, &server, protocol, round as u64 + 1, &baseline).await?;
    }
    Ok(table.holds())
}

/// Measures slow readers over one protocol.
async fn slow(
    table: &mut Table,
    server: &ServerFixture,
    protocol: &str,
    round: u64,
    baseline: &SortedSamples,
) -> Result<()> {
    let before = Memory::settled().await?;
    let mut readers = Worker::spawn_client("readers", server, &[protocol.to_owned(), "slow".to_owned()])?;
    readers.read_response("started").await?;
    let mut heap = 0;
    let mut rss = 0;
    let mut queued = 0;
    let started = Instant::now();
    while started.elapsed() < SAMPLE_DURATION {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = Memory::now()?.since(before);
        heap = heap.max(now.heap);
        rss = rss.max(now.rss);
        queued = queued.max(send_queues(server.address)?);
    }
    let during = ingest(server, round).await?;
    let read = started.elapsed();
    let bytes: f64 = readers.bytes_read().await?;
    let speed = bytes / READERS as f64 / read.as_secs_f64() / 1e6;
    readers.end().await?;
    let memory = (heap + queued) / READERS;
    let measured = format!(
        "{} (heap {}, socket {})",
        Megabytes(memory),
        Megabytes(heap / READERS),
        Megabytes(queued / READERS)
    );
    let name = format!("{protocol}: memory per client");
    table.check(&name, &measured, "4 MB", Verdict::of(memory < MAX_BYTES))?;
    table.figure(
        &format!("{protocol}: RSS per client, speed"),
        &format!("{}, {speed:.2} MB/s", Megabytes(rss / READERS)),
    )?;
    let extra = during.percentile(99).saturating_sub(baseline.percentile(99));
    let name = format!("{protocol}: ingest during the reads, p50 / p99");
    table.check(&name, &latency(&during), "p99 + 5 ms", Verdict::of_timing(extra <= MAX_EXTRA_MICROS))
}

/// Measures the latency from a write until all shards have it.
async fn ingest(server: &ServerFixture, round: u64) -> Result<SortedSamples> {
    let mut due = tokio::time::interval(WRITE_INTERVAL);
    let mut latencies = Vec::new();
    for write in 0..WRITES {
        due.tick().await;
        let number = write as usize * 7 % COLLECTION.objects;
        latencies.push(server.ingest(number, round << 32 | write).await?);
    }
    Ok(SortedSamples::new(latencies))
}

fn latency(samples: &SortedSamples) -> String {
    let [p50, p99] = [50, 99].map(|percent| samples.percentile(percent) as f64 / 1e3);
    format!("{p50:.2} / {p99:.2} ms")
}

/// Bytes in the kernel send queues of a listener's connections.
fn send_queues(local: SocketAddr) -> Result<usize> {
    let table = std::fs::read_to_string("/proc/net/tcp").context("read /proc/net/tcp")?;
    let port = format!(":{:04X}", local.port());
    let waiting = table.lines().skip(1).filter_map(|line| {
        let mut columns = line.split_whitespace().skip(1);
        let is_ours = columns.next()?.ends_with(&port);
        let queues = columns.nth(2)?;
        let (send, _) = queues.split_once(':')?;
        is_ours.then(|| usize::from_str_radix(send, 16).ok())?
    });
    Ok(waiting.sum())
}

impl Worker {
    /// Queries the number of bytes read so far.
    async fn bytes_read(&mut self) -> Result<f64> {
        self.send("bytes")?;
        Ok(self.read_response("bytes").await?.parse()?)
    }
}

/// Client process: reads lists at full or limited speed and reports the bytes read.
pub(crate) async fn readers(arguments: &[String]) -> Result<bool> {
    let [address, ca_file, protocol, speed] = arguments else {
        anyhow::bail!("readers ADDRESS CA PROTOCOL SPEED")
    };
    let lifecycle = Lifecycle::new();
    let dialer = Dialer::new(address.parse()?, Path::new(ca_file), lifecycle.clone())?;
    let protocol = if protocol == "http1" { Protocol::Http1 } else { Protocol::Http2 };
    let mut clients = try_join_all((0..READERS).map(|_| dialer.connect(protocol))).await?;
    let started = Instant::now();
    let responses = clients.iter_mut().map(|client| client.get(PATH));
    let bodies = try_join_all(responses).await.context("start the lists")?;
    if speed == "fast" {
        let read: Vec<u64> =
            try_join_all(bodies.into_iter().map(|response| read_to_end(response.into_body()))).await?;
        let bytes = read.iter().sum::<u64>();
        let elapsed = started.elapsed();
        ensure!(read.iter().all(|one| *one == read[0]), "the lists differ in size: {read:?}");
        let speed = bytes as f64 / elapsed.as_secs_f64() / 1e6;
        print_line(&format!(
            "read {} in {} ms, {speed:.0} MB/s in total",
            Megabytes(bytes as usize),
            elapsed.as_millis()
        ))?;
    } else {
        let count = Arc::new(AtomicU64::new(0));
        for response in bodies {
            lifecycle.spawn("slow reader", read_slowly(response.into_body(), count.clone()));
        }
        print_line("started")?;
        expect_command("bytes").await?;
        print_line(&format!("bytes {}", count.load(Ordering::Relaxed)))?;
    }
    wait_for_eof().await?;
    Ok(true)
}

pub(crate) async fn read_to_end(mut body: Incoming) -> Result<u64> {
    let mut bytes = 0;
    while let Some(frame) = body.frame().await {
        bytes += frame?.data_ref().map_or(0, |data| data.len() as u64);
    }
    Ok(bytes)
}

/// Reads a body at no more than `BYTES_PER_SECOND`.
pub(crate) async fn read_slowly(mut body: Incoming, count: Arc<AtomicU64>) {
    let started = Instant::now();
    let mut bytes = 0;
    while let Some(Ok(frame)) = body.frame().await {
        let length = frame.data_ref().map_or(0, |data| data.len() as u64);
        bytes += length;
        count.fetch_add(length, Ordering::Relaxed);
        tokio::time::sleep_until(started + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND)).await;
    }
}
