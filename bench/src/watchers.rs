//! A group of watchers on one or more collections, with scheduled writes.
//!
//! Each watcher resumes from its last revision when its stream ends, and is checked for reordered, duplicate
//! and missing events. Delivery latency runs from a write's scheduled time until the watcher has the event's
//! last byte.

mod mix;
mod spec;
mod stats;
mod style;
mod supervisor;
mod watcher;

use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::time::{Instant, timeout};

pub use self::mix::{WriteFlow, WriteMix};
pub(crate) use self::spec::FixedCollection;
pub use self::spec::{SyncMode, WatchSpec};
pub(crate) use self::stats::PhaseStats;
pub(crate) use self::style::{MIN_FIRST_TIMEOUT, Stagger};
pub(crate) use self::supervisor::{Supervisor, WatchHandle};
use crate::meter::Window;
use crate::report::{Figure, Row};
use crate::run::{Endpoint, RunError, keep_if_stopped};
use crate::schedule::{AchievedFraction, Plan};

/// Timeout for opening all watches, long enough to read the initial state of a large collection.
const OPEN_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum number of watches being opened concurrently.
const MAX_CONCURRENT_OPENS: usize = 64;

/// The watchers of a measurement. Dropping it stops them.
pub struct WatcherGroup {
    endpoint: Endpoint,
    supervisor: Arc<Supervisor>,
    watchers: Vec<WatchHandle>,
    /// Results of the opening phase.
    pub(crate) opening: Row,
    /// Events that were checked in the opening phase.
    initial_events: u64,
}

impl WatcherGroup {
    /// Opens all watches and waits until each is established and in sync.
    pub async fn open(
        endpoint: &Endpoint,
        watches: Vec<WatchSpec>,
        begin: SyncMode,
    ) -> Result<Self, RunError> {
        Self::open_within(endpoint, watches, begin, MAX_CONCURRENT_OPENS, OPEN_TIMEOUT).await
    }

    /// Like [`Self::open`], with other limits.
    pub(crate) async fn open_within(
        endpoint: &Endpoint,
        watches: Vec<WatchSpec>,
        begin: SyncMode,
        concurrency: usize,
        limit: Duration,
    ) -> Result<Self, RunError> {
        let window = Window::open(endpoint).await?;
        let supervisor = Supervisor::new(endpoint, begin);
        let count = watches.len();
        let since = Instant::now();
        let mut watchers = Vec::new();
        let starts = stream::iter(watches).map(|watch| supervisor.start(watch, since));
        let synced = async {
            let all = timeout(limit, starts.buffer_unordered(concurrency.max(1)).collect()).await;
            watchers = all.map_err(|_| supervisor.stats.lock().sync_timeout(Some(count), limit))?;
            Ok(())
        };
        keep_if_stopped(supervisor.supervise(synced).await)?;
        let mut stats = supervisor.stats.lock().take();
        let opening = Row { checked: stats.reads.count(), ..stats.sync_row(window, count).await? };
        Ok(Self { endpoint: endpoint.clone(), supervisor, watchers, opening, initial_events: stats.checked })
    }

    /// Measures the deliveries with the meter of `endpoint`.
    pub(crate) fn measured_at(mut self, endpoint: &Endpoint) -> Self {
        self.endpoint = endpoint.clone();
        self
    }

    /// Returns the rows for the initial sync and for deliveries. Neither is reported if a watch was incorrect.
    pub async fn rows(mut self, name: &str, mix: WriteMix, plan: Plan) -> Result<Vec<Row>, RunError> {
        // There were no writes yet, so there is nothing to subtract from the other endpoint's CPU time.
        let opening = Row { what: format!("{name}, sync"), other_cpu_seconds: 0.0, ..self.opening.clone() };
        if self.endpoint.lifecycle.is_stopping() {
            return Ok(vec![opening]);
        }
        self.opening.failures.clear();
        Ok(vec![opening, self.deliveries(name, mix, plan).await?])
    }

    /// Runs the writes, waits for their delivery, then stops and verifies all watches.
    pub(crate) async fn deliveries(
        mut self,
        name: &str,
        mut mix: WriteMix,
        plan: Plan,
    ) -> Result<Row, RunError> {
        let Self { endpoint, supervisor, watchers, .. } = &self;
        let window = Window::open(endpoint).await?;
        supervisor.stats.lock().begin();
        let schedule = plan.begin(Instant::now());
        let load = async {
            let record = |outcome| supervisor.stats.lock().writes.record(outcome);
            endpoint.run_schedule(schedule, |number, since| mix.write(number, since), record).await?;
            supervisor.catch_up(watchers).await
        };
        keep_if_stopped(supervisor.supervise(load).await)?;
        let mut stats = supervisor.stats.lock().take();
        let mut row = stats.delivery_row(window).await?;
        let expected: usize = watchers.iter().map(|watcher| watcher.0.spec.expected_writes()).sum();
        self.finish().await?;
        row.what = name.to_owned();
        row.checked += self.initial_events;
        row.planned_rate =
            Some(plan.rate.per_second() * expected as f64 / stats.writes.count().max(1) as f64);
        // The achieved fraction is the lower of the writes' and the deliveries'.
        let delivered = row.count as f64 / expected.max(1) as f64;
        let pace = stats.deliveries.pace(schedule.time_for(schedule.len()));
        row.set_achieved(AchievedFraction(stats.writes.achieved(&schedule).0.min(delivered * pace)));
        row.failures.append(&mut self.opening.failures);
        row.figures.push(Figure { what: "watches open after s", value: self.opening.seconds });
        Ok(row)
    }

    /// Stops and verifies all watches.
    pub(crate) async fn finish(&mut self) -> Result<(), RunError> {
        let verified = WatchHandle::finish_all(std::mem::take(&mut self.watchers));
        keep_if_stopped(self.supervisor.supervise(verified.map(Ok)).await)
    }
}

impl Drop for WatcherGroup {
    fn drop(&mut self) {
        self.watchers.clear();
    }
}
