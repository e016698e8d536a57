//! The measurements of a group of watchers during one phase.

use std::time::Duration;

use tokio::time::Instant;

use crate::client::RequestError;
use crate::meter::Window;
use crate::report::{Figure, Row};
use crate::run::{RunError, Sources, Tally};
use crate::schedule::AchievedFraction;

pub(crate) struct PhaseStats {
    /// The initial syncs, and the gets for a fleet's new pods.
    pub(crate) reads: Tally,
    pub(crate) deliveries: Tally,
    /// The writes, and the failures of requests of every kind.
    pub(crate) writes: Tally,
    pub(crate) sources: Sources,
    /// The part of `writes` that simulated nodes have sent.
    pub(crate) node_writes: u64,
    /// Failed requests that were repeated.
    retries: u64,
    /// Watches that went on after their stream had ended.
    pub(super) resumed: u64,
    /// Events and responses that were checked.
    pub(crate) checked: u64,
}

impl PhaseStats {
    pub(super) fn new() -> Self {
        let [reads, deliveries, writes] = [Instant::now(); 3].map(Tally::new);
        Self {
            reads,
            deliveries,
            writes,
            sources: Sources::default(),
            node_writes: 0,
            retries: 0,
            resumed: 0,
            checked: 0,
        }
    }

    /// Starts a phase. It inherits the failures since the last one, so that none goes unreported.
    pub(crate) fn begin(&mut self) {
        let between = self.take();
        self.writes.add_failures(&between.writes);
        self.retries = between.retries;
    }

    pub(crate) fn take(&mut self) -> Self {
        std::mem::replace(self, Self::new())
    }

    pub(crate) fn record_retry(&mut self, error: &RequestError) {
        self.retries += 1;
        self.writes.record_retry(error);
    }

    /// The error for a start that took longer than `limit`. `count` is the number of its watchers, if that is known.
    pub(crate) fn sync_timeout(&self, count: Option<usize>, limit: Duration) -> RunError {
        let of = count.map_or_default(|count| format!(" of {count}"));
        let mut parts =
            vec![format!("only {}{of} watches were in sync after {} s", self.reads.count(), limit.as_secs())];
        parts.extend(
            self.writes
                .failures()
                .iter()
                .map(|failure| format!("failed {} times: {}", failure.count, failure.what)),
        );
        RunError::Unfit(parts.join("; "))
    }

    /// The row for a start of `count` watchers.
    pub(crate) async fn sync_row(&mut self, window: Window<'_>, count: usize) -> Result<Row, RunError> {
        let mut row = Row { unit: "informers", ..self.read_row(window).await? };
        row.seconds = row.latency.max / 1e3;
        row.set_achieved(AchievedFraction(row.count as f64 / count.max(1) as f64));
        row.figures.push(Figure { what: "all in sync after s", value: row.seconds });
        Ok(row)
    }

    /// The row with the latencies of the reads.
    pub(crate) async fn read_row(&mut self, window: Window<'_>) -> Result<Row, RunError> {
        self.reads.sources = self.sources;
        Ok(self.complete(window.close(&self.reads).await?))
    }

    /// The row with the latencies of the deliveries.
    pub(crate) async fn delivery_row(&mut self, window: Window<'_>) -> Result<Row, RunError> {
        self.deliveries.sources = self.sources;
        Ok(Row { unit: "deliveries", ..self.complete(window.close(&self.deliveries).await?) })
    }

    fn complete(&self, mut row: Row) -> Row {
        if self.writes.count() > 0 || self.reads.count() == 0 {
            row.figures.extend(Figure::of_writes(&self.writes.latency));
            row.figures.push(Figure { what: "streams resumed", value: self.resumed as f64 });
        }
        row.figures.push(Figure { what: "retries", value: self.retries as f64 });
        Row { failures: self.writes.failures(), checked: self.checked, ..row }
    }
}
