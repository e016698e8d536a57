//! A group of watchers on one or more collections, with scheduled writes.
//!
//! Each watcher resumes from its last revision when its stream ends, and is checked for reordered, duplicate
//! and missing events. Delivery latency runs from a write's scheduled time until the watcher has the event's
//! last byte.

mod mix;
mod spec;
mod stats;
mod watcher;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::mix::{WriteFlow, WriteMix};
pub use self::spec::{SyncMode, WatchSpec};
use self::stats::WatchStats;
use self::watcher::{FinishedWatcher, Watcher};
use super::report::{Figure, Row};
use super::run::{Endpoint, RunError, Tally};
use super::schedule::{AchievedFraction, Plan, Schedule};
use super::writer::Clock;

/// Timeout for opening all watches, long enough to read the initial state of a large collection.
const OPEN_TIMEOUT: Duration = Duration::from_secs(300);

/// Timeout for deliveries after the last write. Events that take longer count as missing.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of watches being opened concurrently.
const MAX_CONCURRENT_OPENS: usize = 64;

/// The watchers of a measurement. Dropping it stops them.
pub struct WatcherGroup {
    endpoint: Endpoint,
    watches: Vec<WatchSpec>,
    stats: Arc<WatchStats>,
    done: CancellationToken,
    ended: mpsc::Receiver<Result<FinishedWatcher, RunError>>,
    /// Results of the opening phase.
    opening: Row,
}

impl WatcherGroup {
    /// Opens all watches and waits until each is established and in sync.
    pub async fn open(
        endpoint: &Endpoint,
        watches: Vec<WatchSpec>,
        begin: SyncMode,
    ) -> Result<Self, RunError> {
        let before = endpoint.usage_snapshot()?;
        let stats = Arc::new(WatchStats::new(Clock::start(), watches.len(), MAX_CONCURRENT_OPENS));
        let (outcomes, ended) = mpsc::channel(MAX_CONCURRENT_OPENS);
        let done = CancellationToken::new();
        for (number, watch) in watches.iter().enumerate() {
            let watcher = Watcher::new(endpoint, &stats, number, watch, begin);
            let outcomes = outcomes.clone();
            let done = done.clone();
            endpoint.lifecycle.spawn("watcher", async move {
                // The receiver is dropped after an error.
                let _ = outcomes.send(watcher.run(&done).await).await;
            });
        }
        let opening = Row::empty(&endpoint.name, AchievedFraction(1.0));
        let mut watchers = Self { endpoint: endpoint.clone(), watches, stats, done, ended, opening };
        let stats = watchers.stats.clone();
        let synced = stats.wait_for_open(watchers.watches.len() as u64);
        if watchers.supervise(OPEN_TIMEOUT, synced).await?.is_none() {
            return Err(RunError::Unfit("timed out opening the watches".to_owned()));
        }
        watchers.opening = endpoint.row(&stats.take_openings(), &before)?;
        Ok(watchers)
    }

    /// Returns the rows for the initial sync and for deliveries. Neither is reported until all watches are
    /// verified.
    pub async fn rows(self, name: &str, mix: WriteMix, plan: Plan) -> Result<Vec<Row>, RunError> {
        let opening = Row {
            what: format!("{name}, sync"),
            unit: "informers",
            checked: self.opening.count,
            seconds: self.opening.latency.max / 1e3,
            // There were no writes yet, so there is nothing to subtract from the other endpoint's CPU time.
            other_cpu_seconds: 0.0,
            ..self.opening.clone()
        };
        Ok(vec![opening, self.deliveries(name, mix, plan).await?])
    }

    /// Runs the writes, waits for their delivery, then stops and verifies all watches.
    pub async fn deliveries(mut self, name: &str, mix: WriteMix, plan: Plan) -> Result<Row, RunError> {
        let before = self.endpoint.usage_snapshot()?;
        let (schedule, writes) = self.write(mix, plan).await?;
        let expected = self.wait_for_deliveries().await?;
        let seconds = schedule.started_at().elapsed().as_secs_f64();
        let deliveries = self.stats.tally(schedule.started_at());
        let mut row = self.endpoint.row(&deliveries, &before)?;
        row.checked = self.finish().await?;
        row.what = name.to_owned();
        row.unit = "deliveries";
        row.seconds = seconds;
        row.planned_rate = Some(plan.rate.per_second() * expected as f64 / schedule.len() as f64);
        // The achieved fraction is the lower of the writes' and the deliveries'.
        let delivered = deliveries.count() as f64 / expected.max(1) as f64;
        let pace = deliveries.pace(schedule.time_for(schedule.len()));
        row.set_achieved(AchievedFraction(writes.achieved(&schedule).0.min(delivered * pace)));
        row.failures = writes.failures();
        let write_latency = writes.latency.percentiles();
        row.figures = vec![
            Figure { what: "writes", value: writes.count() as f64 },
            Figure { what: "write p50 ms", value: write_latency.p50 },
            Figure { what: "write p99 ms", value: write_latency.p99 },
            Figure { what: "watches open after s", value: self.opening.latency.max / 1e3 },
            Figure { what: "streams resumed", value: self.stats.resumed.load(Ordering::Relaxed) as f64 },
        ];
        Ok(row)
    }

    async fn write(&mut self, mut mix: WriteMix, plan: Plan) -> Result<(Schedule, Tally), RunError> {
        let schedule = plan.begin(Instant::now());
        let mut tally = Tally::new(schedule.started_at());
        let write = |number, since| mix.write(number, since);
        let writes = self.endpoint.run_schedule(schedule, write, |outcome| tally.record(outcome));
        tokio::select! {
            biased;
            ended = self.ended.recv() => return Err(early_exit_error(ended)),
            written = writes => written?,
        }
        Ok((schedule, tally))
    }

    /// Waits until each watcher has received its last matching write. Returns the expected number of
    /// deliveries.
    async fn wait_for_deliveries(&mut self) -> Result<u64, RunError> {
        let (targets, counts): (Vec<_>, Vec<_>) = self.watches.iter().map(WatchSpec::expected_writes).unzip();
        let stats = self.stats.clone();
        if self.supervise(DELIVERY_TIMEOUT, stats.wait_for_revisions(&targets)).await?.is_none() {
            let endpoint = self.endpoint.name.clone();
            let watchers = self.stats.lagging(&targets);
            return Err(RunError::Silent { endpoint, watchers, limit: DELIVERY_TIMEOUT });
        }
        Ok(counts.iter().sum())
    }

    /// Awaits `future`, returning `None` after `timeout`. Fails if a watcher exits first.
    async fn supervise<T>(
        &mut self,
        timeout: Duration,
        future: impl Future<Output = T>,
    ) -> Result<Option<T>, RunError> {
        tokio::select! {
            biased;
            ended = self.ended.recv() => Err(early_exit_error(ended)),
            () = self.endpoint.lifecycle.token().cancelled() => Err(RunError::Stopped),
            output = tokio::time::timeout(timeout, future) => Ok(output.ok()),
        }
    }

    /// Stops and verifies all watches. Returns the number of events checked.
    async fn finish(&mut self) -> Result<u64, RunError> {
        self.done.cancel();
        let mut checked = 0;
        for _ in 0..self.watches.len() {
            let Some(ended) = self.ended.recv().await else { break };
            let FinishedWatcher { number, check, path, events } = ended?;
            let verified = self.watches[number].writer.verify(|expected| check.finish(expected)).await;
            verified.map_err(|violation| self.endpoint.violation_error(&path, violation))?;
            checked += events;
        }
        Ok(checked)
    }
}

impl Drop for WatcherGroup {
    fn drop(&mut self) {
        self.done.cancel();
    }
}

/// The error for a watcher that exited before it was stopped.
fn early_exit_error(ended: Option<Result<FinishedWatcher, RunError>>) -> RunError {
    match ended {
        Some(Err(error)) => error,
        Some(Ok(_)) | None => RunError::Stopped,
    }
}

pub use crate::compat::load_watchers::*;
