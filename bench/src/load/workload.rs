//! Runs a workload against one endpoint, or alternately against two.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::fleet::FleetSettings;
use super::measure::{Endpoints, Scenario};
use super::profile::Profile;
use super::report::compare::Comparison;
use super::report::{Report, Row};
use super::run::{Endpoint, RunError};
use super::schedule::Plan;
use super::servers::sample;
use super::soak::annotate_iterations;

/// The time that an interrupted workload gets to complete its row.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// Anything that yields rows.
pub enum Workload {
    /// A scenario at one rate.
    Planned(Scenario, Plan),
    /// The phases of a fleet.
    Fleet(FleetSettings),
    /// The phases of a load profile.
    Profile(Profile),
}

impl Scenario {
    /// Runs the scenario and adds its results to `report`. Completed rounds are kept if a later one fails.
    pub async fn run(&self, endpoints: &Endpoints, plan: Plan, report: &mut Report) -> Result<(), RunError> {
        Workload::Planned(self.clone(), plan).run(endpoints, report).await
    }
}

impl Workload {
    /// The time that the load takes at one endpoint, as far as it is known in advance.
    pub fn planned(&self) -> Duration {
        match self {
            Self::Planned(Scenario::Storm(_), _) => Duration::ZERO,
            Self::Planned(_, plan) => {
                let schedule = plan.begin(Instant::now());
                plan.duration.min(schedule.time_for(schedule.len()))
            }
            Self::Fleet(fleet) => 2 * fleet.duration,
            Self::Profile(profile) => profile.planned(),
        }
    }

    /// Runs the workload and adds its results to `report`. The rows so far are kept if it fails or is interrupted.
    pub async fn run(&self, endpoints: &Endpoints, report: &mut Report) -> Result<(), RunError> {
        let (sides, rounds) = match endpoints {
            Endpoints::One(_) => (1, 1),
            Endpoints::Two { rounds, .. } => (2, *rounds),
        };
        let Self::Planned(Scenario::Soak(soak), plan) = self else {
            return self.run_rounds(endpoints, rounds.max(1), report).await;
        };
        let first = report.rows.len();
        let measured = self.run_rounds(endpoints, soak.iterations(plan.duration).max(1), report).await;
        for side in 0..sides {
            annotate_iterations(report.rows.iter_mut().skip(first + side).step_by(sides));
        }
        measured
    }

    async fn run_rounds(
        &self,
        endpoints: &Endpoints,
        rounds: u32,
        report: &mut Report,
    ) -> Result<(), RunError> {
        // For each row of the measurement, the pairs of all rounds.
        let mut compared: Vec<Vec<(Row, Row)>> = Vec::new();
        let measured = async {
            for round in 0..rounds {
                match endpoints {
                    Endpoints::One(endpoint) => self.measure(endpoint, rounds, &mut report.rows).await?,
                    Endpoints::Two { a, b, .. } => {
                        let pairs = self.pairs([a, b], round, rounds, &mut report.rows).await?;
                        compared.resize_with(pairs.len(), Vec::new);
                        compared.iter_mut().zip(pairs).for_each(|(all, pair)| all.push(pair));
                    }
                }
            }
            Ok(())
        };
        let measured = measured.await;
        report.comparisons.extend(compared.iter().filter_map(|pairs| Comparison::of(pairs)));
        measured
    }

    /// Measures one round at both endpoints.
    async fn pairs(
        &self,
        endpoints: [&Endpoint; 2],
        round: u32,
        rounds: u32,
        rows: &mut Vec<Row>,
    ) -> Result<Vec<(Row, Row)>, RunError> {
        let mut sides = [Vec::new(), Vec::new()];
        // Alternate the order, because the endpoint that runs first warms the machine's caches.
        for side in if round.is_multiple_of(2) { [0, 1] } else { [1, 0] } {
            if let Err(error) = self.measure(endpoints[side], rounds, &mut sides[side]).await {
                rows.extend(sides.into_iter().flatten());
                return Err(error);
            }
        }
        let [rows_a, rows_b] = sides;
        let mut pairs: Vec<_> = rows_a.into_iter().zip(rows_b).collect();
        if let Self::Planned(..) = self {
            // The cost of the writes includes the idle cost.
            for (a, b) in &mut pairs {
                a.background_cpu_seconds = a.background_cpu_seconds.max(b.other_cpu_seconds);
                b.background_cpu_seconds = b.background_cpu_seconds.max(a.other_cpu_seconds);
            }
        }
        rows.extend(pairs.iter().cloned().flat_map(<[Row; 2]>::from));
        Ok(pairs)
    }

    /// Measures one of `rounds` equal parts.
    async fn measure(&self, endpoint: &Endpoint, rounds: u32, rows: &mut Vec<Row>) -> Result<(), RunError> {
        let first = rows.len();
        let mut samples = Vec::new();
        let load = async {
            match self {
                Self::Planned(scenario, plan) => {
                    scenario.rows(endpoint, plan.part(rounds)).await.map(|new| rows.extend(new))
                }
                Self::Fleet(fleet) => Box::pin(fleet.part(rounds).run(endpoint, rows)).await,
                Self::Profile(profile) => Box::pin(profile.run(endpoint, rounds, rows)).await,
            }
        };
        let overdue = async {
            endpoint.lifecycle.token().cancelled().await;
            sleep(STOP_GRACE).await;
        };
        let measured = tokio::select! {
            measured = load => measured,
            () = overdue => Err(RunError::Stopped),
            Err(error) = sample(&endpoint.pids, &mut samples), if !endpoint.pids.is_empty() => Err(error.into()),
        };
        rows[first..].iter_mut().for_each(|row| row.samples.clone_from(&samples));
        if endpoint.lifecycle.is_stopping() { Err(RunError::Stopped) } else { measured }
    }
}
