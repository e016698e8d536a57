//! Watch latency over 8 shards compared with 1 shard, at 1,000 events per second, from the feed's push to the
//! response body frame. The two alternate every 250 ms so that background load affects both equally.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use http_body_util::BodyExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use weir_bench::harness::mirror::{LocalMirror, list, puts};
use weir_bench::harness::pods::{PodBytes, PodMirror, PodNumber};
use weir_bench::harness::report::{SortedSamples, Table, Verdict};
use weir_core::interest::Interest;
use weir_core::message::FeedMessage;
use weir_core::{Object, ResourceVersion, WindowBounds};
use weir_daemon::Lifecycle;
use weir_proxy::response::body::ProxyBody;

const PODS: usize = 1_000;
const SIZE: PodBytes = PodBytes::about(2_000);
const EVENT_INTERVAL: Duration = Duration::from_millis(1);
/// Events per round.
const EVENTS_PER_ROUND: usize = 250;
const ROUNDS: usize = 40;
const LISTED_AT: ResourceVersion = ResourceVersion::new(1);
const MAX_EXTRA_MICROS: u64 = 2_000;
/// Body parts per event: type, kind, object and terminator.
const PARTS: usize = 4;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// One mirror with one watch.
struct WatchedMirror {
    mirror: LocalMirror,
    at: ResourceVersion,
    /// Push times of the events not yet received.
    pushed: Arc<Mutex<VecDeque<Instant>>>,
    latencies: watch::Receiver<Vec<u64>>,
}

/// Runs the measurement.
pub(crate) async fn measure() -> Result<bool> {
    let mut table = Table::new("a watch over 8 shards compared with 1 shard, 1,000 events/s, 10 s each")?;
    let lifecycle = Lifecycle::new();
    let pods = PodMirror::new();
    let objects = pods.objects(PODS, LISTED_AT, SIZE);
    let mut one = WatchedMirror::start(1, &pods, &objects, &lifecycle).await;
    let mut eight = WatchedMirror::start(8, &pods, &objects, &lifecycle).await;
    for round in 0..ROUNDS {
        one.round(&objects, round).await;
        eight.round(&objects, round).await;
    }
    let one = one.samples().await?;
    let eight = eight.samples().await?;
    for (shards, samples) in [(1, &one), (8, &eight)] {
        let [p50, p99, max] = [50, 99, 100].map(|percent| samples.percentile(percent));
        table.figure(&format!("{shards} shards: p50 / p99 / max"), &format!("{p50} / {p99} / {max} µs"))?;
    }
    let difference = eight.percentile(99) as i64 - one.percentile(99) as i64;
    let holds = difference <= MAX_EXTRA_MICROS as i64;
    table.check(
        "p99 over 8 minus p99 over 1",
        &format!("{difference} µs"),
        "2,000 µs",
        Verdict::of_timing(holds),
    )?;
    Ok(table.holds())
}

impl WatchedMirror {
    async fn start(shards: usize, pods: &PodMirror, objects: &[Arc<Object>], lifecycle: &Lifecycle) -> Self {
        let mirror = LocalMirror::new(shards, WindowBounds::default());
        mirror.start(lifecycle);
        for message in list(LISTED_AT, objects.iter().cloned()) {
            mirror.feed.push(&message);
        }
        mirror.reached(LISTED_AT).await;
        let body = mirror.watch_body(pods, &Arc::new(Interest::everything()), LISTED_AT, None);
        let (sender, latencies) = watch::channel(Vec::with_capacity(EVENTS_PER_ROUND * ROUNDS));
        let pushed = Arc::new(Mutex::new(VecDeque::new()));
        lifecycle.spawn("client", read(body, pushed.clone(), sender));
        Self { mirror, at: LISTED_AT, pushed, latencies }
    }

    /// Pushes one round of events, one per millisecond.
    async fn round(&mut self, objects: &[Arc<Object>], round: usize) {
        let mut due = tokio::time::interval(EVENT_INTERVAL);
        due.set_missed_tick_behavior(MissedTickBehavior::Burst);
        for event in 0..EVENTS_PER_ROUND {
            let after = self.at;
            let number = PodNumber((round * EVENTS_PER_ROUND + event) % objects.len());
            self.at = after.next();
            let object = Arc::new(objects[number.0].with_rv(self.at));
            let message = FeedMessage::Statement(puts(after, [object]));
            due.tick().await;
            self.pushed.lock().unwrap_or_else(PoisonError::into_inner).push_back(Instant::now());
            self.mirror.feed.push(&message);
        }
    }

    /// Waits for all events and returns their latencies in microseconds.
    async fn samples(&mut self) -> Result<SortedSamples> {
        let all = self.latencies.wait_for(|latencies| latencies.len() == EVENTS_PER_ROUND * ROUNDS);
        let latencies =
            tokio::time::timeout(DRAIN_TIMEOUT, all).await.context("events are missing")??.clone();
        ensure!(
            self.pushed.lock().unwrap_or_else(PoisonError::into_inner).is_empty(),
            "not every event arrived exactly once"
        );
        Ok(SortedSamples::new(latencies))
    }
}

/// Polls the body as a connection would, recording each event's latency.
async fn read(
    mut body: ProxyBody,
    pushed: Arc<Mutex<VecDeque<Instant>>>,
    latencies: watch::Sender<Vec<u64>>,
) {
    while let Some(Ok(frame)) = body.frame().await {
        let now = Instant::now();
        let events = frame.data_ref().map_or(0, |data| data.parts().count() / PARTS);
        let waited: Vec<Instant> =
            pushed.lock().unwrap_or_else(PoisonError::into_inner).drain(..events).collect();
        latencies.send_modify(|latencies| {
            latencies.extend(waited.iter().map(|at| (now - *at).as_micros() as u64));
        });
    }
}
