//! Soak scenario: hours of the same load, in iterations. In each, controllers connect, follow writes while
//! another client lists, are verified, and disconnect.
//!
//! One long measurement would retain every revision that every watcher saw, detect gaps only at the end, and
//! never show whether a server leaks the state of disconnected clients.

use std::time::Duration;

use crate::check::ExpectedState;
use crate::controllers::ControllerSettings;
use crate::lists::{BeforeList, ListConsistency, ListEncoding, ListSettings, ListShape};
use crate::report::{Figure, Row};
use crate::run::{Endpoint, RunError};
use crate::schedule::{AchievedFraction, Plan, Rate};
use crate::watchers::{WriteFlow, WriteMix};
use crate::writer::Writer;

/// Settings for a soak test.
#[derive(Clone, Debug)]
pub struct SoakSettings {
    /// The controllers that watch.
    pub controllers: ControllerSettings,
    /// List rate for the first of their resources.
    pub lists: Rate,
    /// Maximum duration of an iteration.
    pub lap: Duration,
}

/// Page size, as in kubectl.
const PAGE_SIZE: u32 = 500;

impl SoakSettings {
    /// Number of iterations in `duration`.
    pub(crate) fn iterations(&self, duration: Duration) -> u32 {
        let iterations = duration.as_millis().div_ceil(self.lap.as_millis().max(1));
        u32::try_from(iterations).unwrap_or(u32::MAX)
    }

    /// Measures one iteration. It yields one row, because the server's cost for lists cannot be separated
    /// from that for concurrent deliveries.
    pub(crate) async fn run(&self, endpoint: &Endpoint, plan: Plan) -> Result<Row, RunError> {
        let writers = self.controllers.writers(endpoint).await?;
        let mix = WriteMix::new(writers.iter().map(WriteFlow::all_objects))?;
        let listed = writers.first().expect("a mix has at least one writer");
        let watchers = self.controllers.open(&endpoint.unmetered(), &writers).await?.measured_at(endpoint);
        let name = format!("soak of {}", self.controllers);
        let (mut row, lists) = tokio::try_join!(
            Box::pin(watchers.deliveries(&name, mix, plan)),
            Box::pin(self.list(endpoint, listed, plan)),
        )?;
        add_lists(&mut row, lists);
        Ok(row)
    }

    async fn list(&self, endpoint: &Endpoint, writer: &Writer, plan: Plan) -> Result<Row, RunError> {
        let lists = ListSettings {
            kind: writer.with_expected(ExpectedState::kind),
            shape: ListShape::Paged(PAGE_SIZE),
            form: ListEncoding::Json,
            version: ListConsistency::Consistent,
            between: BeforeList::Nothing,
        };
        lists
            .run_with(
                &endpoint.unmetered(),
                endpoint.client(),
                writer.clone(),
                Plan { rate: self.lists, ..plan },
            )
            .await
    }
}

/// Numbers one endpoint's iterations and adds to each the RSS growth since the first.
pub(crate) fn annotate_iterations<'a>(iterations: impl Iterator<Item = &'a mut Row>) {
    let mut first = None;
    for (number, row) in iterations.enumerate() {
        row.what = format!("{}, lap {}", row.what, number + 1);
        if row.servers.is_empty() {
            continue;
        }
        let resident = row.rss_bytes() as f64 / 1e6;
        let value = resident - *first.get_or_insert(resident);
        row.figures.push(Figure { what: "RSS MB more than in the first lap", value });
    }
}

fn add_lists(row: &mut Row, lists: Row) {
    row.set_achieved(AchievedFraction(row.held.0.min(lists.held.0)));
    row.checked += lists.checked;
    row.failures.extend(lists.failures);
    row.figures.extend([
        Figure { what: "lists", value: lists.count as f64 },
        Figure { what: "list p50 ms", value: lists.latency.p50 },
        Figure { what: "list p99 ms", value: lists.latency.p99 },
    ]);
}
