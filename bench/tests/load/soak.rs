//! Tests of the soak scenario, with three iterations that each end after a fixed number of writes.

use std::time::Duration;

use weir_bench::measure::{Endpoints, Scenario};
use weir_bench::report::Report;
use weir_bench::run::RunError;
use weir_bench::schedule::Rate;
use weir_bench::soak::SoakSettings;
use weir_bench::watchers::SyncMode;

use crate::common::{Fixture, figure, plan};
use crate::controllers::{KINDS, three_controllers};

async fn soak(endpoints: Endpoints) -> Result<Report, RunError> {
    let lists = Rate::new(200.0).unwrap();
    let lap = Duration::from_secs(20);
    let soak =
        Scenario::Soak(SoakSettings { controllers: three_controllers(SyncMode::WatchList), lists, lap });
    let mut report = Report::begin(Vec::new());
    // Callers may spawn a run, so it must be `Send`.
    futures_util::FutureExt::boxed(soak.run(&endpoints, plan(18), &mut report)).await?;
    Ok(report)
}

#[tokio::test]
async fn each_iteration_is_a_row() {
    let fixture = Fixture::filled_with(&KINDS, 10).await;
    let Report { rows, .. } = soak(Endpoints::One(fixture.endpoint.clone())).await.unwrap();
    let counts: Vec<_> = rows.iter().map(|row| (row.count, figure(row, "lists"), row.failed())).collect();
    assert_eq!(counts, [(3 * 6, 6.0, 0); 3]);
    #[cfg(target_os = "linux")]
    {
        let resident = |lap: usize| rows[lap].servers[0].rss_bytes as f64 / 1e6;
        assert_eq!(figure(&rows[2], "RSS MB more than in the first lap"), resident(2) - resident(0));
    }
}

#[tokio::test]
async fn two_endpoints_alternate_each_iteration() {
    let fixture = Fixture::filled_with(&KINDS, 10).await;
    let endpoints = Endpoints::Two { a: fixture.endpoint.clone(), b: fixture.endpoint.clone(), rounds: 1 };
    let report = soak(endpoints).await.unwrap();
    let laps: Vec<_> = report.rows.iter().map(|row| row.what.split_once(", lap ").unwrap().1).collect();
    assert_eq!(laps, ["1", "1", "2", "2", "3", "3"]);
    assert_eq!(report.comparisons.len(), 1);
}

#[tokio::test]
async fn incorrect_response_fails_the_soak() {
    let fixture = Fixture::filled_with(&KINDS, 10).await;
    fixture.sim.instance(0).lose_next(fixture.sim.resource("pods").unwrap());
    let result = soak(Endpoints::One(fixture.endpoint.clone())).await;
    assert!(matches!(result, Err(RunError::Wrong { .. })), "{result:?}");
}
