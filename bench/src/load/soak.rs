//! Hours of the same load, in laps: controllers connect, follow writes while somebody lists, are judged, and leave. One long
//! measurement would keep every revision that every watcher saw, find a gap only at its end, and never show what a server
//! keeps of clients that have gone.

use std::time::Duration;

use super::audience::{Flow, Mix};
use super::check::Truth;
use super::controllers::ControllerSettings;
use super::lists::{Between, Form, ListSettings, Shape, Version};
use super::report::{Figure, Row};
use super::run::{Endpoint, RunError};
use super::schedule::{Held, Plan, Rate};
use super::writer::Writer;

/// A soak.
#[derive(Clone, Debug)]
pub struct SoakSettings {
    /// Who watches.
    pub controllers: ControllerSettings,
    /// How often the first of their kinds is listed.
    pub lists: Rate,
    /// How long a lap is at most.
    pub lap: Duration,
}

/// Objects of a page, as kubectl asks.
const PAGE: u32 = 500;

// === impl SoakSettings ===

impl SoakSettings {
    /// How many laps fill this time.
    pub(super) fn laps(&self, duration: Duration) -> u32 {
        let laps = duration.as_millis().div_ceil(self.lap.as_millis().max(1));
        u32::try_from(laps).unwrap_or(u32::MAX)
    }

    /// Measures one lap. It is one row, since what lists cost a server cannot be told from what deliveries cost it meanwhile.
    pub(super) async fn run(&self, endpoint: &Endpoint, plan: Plan) -> Result<Row, RunError> {
        let writers = self.controllers.writers(endpoint).await?;
        let mix = Mix::new(writers.iter().map(Flow::of_all))?;
        let listed = writers.first().expect("a mix has at least one writer");
        let audience = self.controllers.open(endpoint, &writers).await?;
        let what = format!("soak of {}", self.controllers);
        let (mut row, lists) = tokio::try_join!(
            Box::pin(audience.deliveries(&what, mix, plan)),
            Box::pin(self.list(endpoint, listed, plan)),
        )?;
        add_lists(&mut row, lists);
        Ok(row)
    }

    async fn list(&self, endpoint: &Endpoint, writer: &Writer, plan: Plan) -> Result<Row, RunError> {
        let lists = ListSettings {
            kind: writer.with_truth(Truth::kind),
            shape: Shape::Paged(PAGE),
            form: Form::Json,
            version: Version::Consistent,
            between: Between::Nothing,
        };
        lists.run_with(endpoint, (endpoint.client(), writer.clone()), Plan { rate: self.lists, ..plan }).await
    }
}

/// Numbers the laps of one endpoint, and says in each how much its processes have grown since the first.
pub(super) fn note_growth<'a>(laps: impl Iterator<Item = &'a mut Row>) {
    let mut first = None;
    for (number, row) in laps.enumerate() {
        row.what = format!("{}, lap {}", row.what, number + 1);
        if row.servers.is_empty() {
            continue;
        }
        let resident = row.servers.iter().map(|usage| usage.rss_bytes).sum::<u64>() as f64 / 1e6;
        let value = resident - *first.get_or_insert(resident);
        row.figures.push(Figure { what: "RSS MB more than in the first lap", value });
    }
}

fn add_lists(row: &mut Row, lists: Row) {
    row.hold(Held(row.held.0.min(lists.held.0)));
    row.checked += lists.checked;
    row.failures.extend(lists.failures);
    row.figures.extend([
        Figure { what: "lists", value: lists.count as f64 },
        Figure { what: "list p50 ms", value: lists.latency.p50 },
        Figure { what: "list p99 ms", value: lists.latency.p99 },
    ]);
}
