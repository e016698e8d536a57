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
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::mix::{Flow, Mix};
pub use self::spec::{Begin, Watch};
use self::stats::Hearing;
use self::watcher::{Ended, Watcher};
use super::report::{Figure, Row};
use super::run::{Endpoint, RunError, Tally};
use super::schedule::{Held, Plan, Schedule};
use super::writer::Clock;

/// Timeout for opening all watches, long enough to read the initial state of a large collection.
const OPEN_LIMIT: Duration = Duration::from_secs(300);

/// Timeout for deliveries after the last write. Events that take longer count as missing.
const SETTLE_LIMIT: Duration = Duration::from_secs(30);

/// Maximum number of watches being opened concurrently.
const OPENING: usize = 64;

/// The watchers of a measurement. Dropping it stops them.
pub struct Audience {
    endpoint: Endpoint,
    watches: Vec<Watch>,
    hearing: Arc<Hearing>,
    done: CancellationToken,
    ended: mpsc::Receiver<Result<Ended, RunError>>,
    /// Results of the opening phase.
    opening: Row,
}

/// Results of the write phase.
struct Written {
    schedule: Schedule,
    tally: Tally,
}

// === impl Audience ===

impl Audience {
    /// Opens all watches and waits until each is established and in sync.
    pub async fn open(endpoint: &Endpoint, watches: Vec<Watch>, begin: Begin) -> Result<Self, RunError> {
        let before = endpoint.reading()?;
        let hearing = Arc::new(Hearing::new(Clock::start(), (watches.len(), OPENING)));
        let (outcomes, ended) = mpsc::channel(OPENING);
        let done = CancellationToken::new();
        for (number, watch) in watches.iter().enumerate() {
            let watcher = Watcher::new(endpoint, &hearing, (number, watch), begin);
            let (outcomes, done) = (outcomes.clone(), done.clone());
            endpoint.lifecycle.spawn("watcher", async move {
                // The receiver is dropped after an error.
                let _ = outcomes.send(watcher.run(&done).await).await;
            });
        }
        let opening = Row::empty(&endpoint.name, Held(1.0));
        let mut audience = Self { endpoint: endpoint.clone(), watches, hearing, done, ended, opening };
        audience.opened().await?;
        audience.opening = endpoint.row(&audience.hearing.take_openings(), &before)?;
        Ok(audience)
    }

    /// Returns the rows for the initial sync and for deliveries. Neither is reported until all watches are
    /// verified.
    pub async fn rows(self, what: &str, mix: Mix, plan: Plan) -> Result<Vec<Row>, RunError> {
        let opening = Row {
            what: format!("{what}, sync"),
            unit: "informers",
            checked: self.opening.count,
            seconds: self.opening.latency.max / 1e3,
            // There were no writes yet, so there is nothing to subtract from the other endpoint's CPU time.
            other_cpu_seconds: 0.0,
            ..self.opening.clone()
        };
        Ok(vec![opening, self.deliveries(what, mix, plan).await?])
    }

    /// Runs the writes, waits for their delivery, then stops and verifies all watches.
    pub async fn deliveries(mut self, what: &str, mix: Mix, plan: Plan) -> Result<Row, RunError> {
        let before = self.endpoint.reading()?;
        let written = self.write(mix, plan).await?;
        let wanted = self.settle().await?;
        let seconds = written.schedule.began().elapsed().as_secs_f64();
        let heard = self.hearing.tally(written.schedule.began());
        let mut row = self.endpoint.row(&heard, &before)?;
        row.checked = self.finish().await?;
        (row.what, row.unit, row.seconds) = (what.to_owned(), "deliveries", seconds);
        row.planned_rate = Some(plan.rate.per_second() * wanted as f64 / written.schedule.len() as f64);
        row.hold(held(&written, &heard, wanted));
        row.failures = written.tally.failures();
        row.figures = self.figures(&written.tally);
        Ok(row)
    }

    fn figures(&self, writes: &Tally) -> Vec<Figure> {
        vec![
            Figure { what: "writes", value: writes.count() as f64 },
            Figure { what: "write p50 ms", value: writes.latency.ranks().p50 },
            Figure { what: "write p99 ms", value: writes.latency.ranks().p99 },
            Figure { what: "watches open after s", value: self.opening.latency.max / 1e3 },
            Figure { what: "streams resumed", value: self.hearing.reopened() as f64 },
        ]
    }

    async fn opened(&mut self) -> Result<(), RunError> {
        let (hearing, count) = (self.hearing.clone(), self.watches.len() as u64);
        let opened = self.watched(OPEN_LIMIT, async move { hearing.open_at_least(count).await }).await?;
        opened.ok_or_else(|| RunError::Unfit("timed out opening the watches".to_owned()))
    }

    async fn write(&mut self, mut mix: Mix, plan: Plan) -> Result<Written, RunError> {
        let schedule = plan.begin(Instant::now());
        let mut tally = Tally::new(schedule.began());
        let ask = |number, since| mix.write(number, since);
        let paced = self.endpoint.paced(schedule, ask, |outcome| tally.take(outcome));
        tokio::select! {
            biased;
            ended = self.ended.recv() => return Err(early(ended)),
            written = paced => written?,
        }
        Ok(Written { schedule, tally })
    }

    /// Waits until each watcher has received its last matching write. Returns the expected number of
    /// deliveries.
    async fn settle(&mut self) -> Result<u64, RunError> {
        let (targets, counts): (Vec<_>, Vec<_>) = self.watches.iter().map(Watch::wanted).unzip();
        let (hearing, awaited) = (self.hearing.clone(), targets.clone());
        if self.watched(SETTLE_LIMIT, async move { hearing.reached(&awaited).await }).await?.is_none() {
            let (endpoint, watchers) = (self.endpoint.name.clone(), self.hearing.lacking(&targets));
            return Err(RunError::Silent { endpoint, watchers, limit: SETTLE_LIMIT });
        }
        Ok(counts.iter().sum())
    }

    /// Awaits `awaited`, returning `None` after `limit`. Fails if a watcher exits first.
    async fn watched<T>(
        &mut self,
        limit: Duration,
        awaited: impl Future<Output = T>,
    ) -> Result<Option<T>, RunError> {
        tokio::select! {
            biased;
            ended = self.ended.recv() => Err(early(ended)),
            () = self.endpoint.lifecycle.token().cancelled() => Err(RunError::Stopped),
            awaited = tokio::time::timeout(limit, awaited) => Ok(awaited.ok()),
        }
    }

    /// Stops and verifies all watches. Returns the number of events checked.
    async fn finish(&mut self) -> Result<u64, RunError> {
        self.done.cancel();
        let mut checked = 0;
        for _ in 0..self.watches.len() {
            let Some(ended) = self.ended.recv().await else { break };
            let Ended { number, check, path, events } = ended?;
            let judged = self.watches[number].writer.judge(|truth| check.finish(truth)).await;
            judged.map_err(|wrong| self.endpoint.wrong(&path, wrong))?;
            checked += events;
        }
        Ok(checked)
    }
}

impl Drop for Audience {
    fn drop(&mut self) {
        self.done.cancel();
    }
}

/// The error for a watcher that exited before it was stopped.
fn early(ended: Option<Result<Ended, RunError>>) -> RunError {
    match ended {
        Some(Err(error)) => error,
        Some(Ok(_)) | None => RunError::Stopped,
    }
}

/// The achieved fraction of the schedule: the lower of the writes' and the deliveries'.
fn held(written: &Written, deliveries: &Tally, wanted: u64) -> Held {
    let Written { schedule, tally } = written;
    let planned = schedule.time_for(schedule.len());
    let came = deliveries.count() as f64 / wanted.max(1) as f64;
    Held(tally.held(schedule).0.min(came * deliveries.pace(planned)))
}
