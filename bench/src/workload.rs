//! Runs a workload against one endpoint, or alternately against two.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::fleet::FleetSettings;
use crate::measure::{Endpoints, Scenario};
use crate::profile::{Profile, RequestPicker};
use crate::report::compare::Comparison;
use crate::report::{Report, Row};
use crate::run::{Endpoint, RunError};
use crate::schedule::{Plan, Round};
use crate::servers::sample;
use crate::soak::annotate_iterations;

/// The time that an interrupted workload gets to complete its row.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// A load to measure.
pub enum Workload {
    /// A scenario at one rate.
    Planned(Scenario, Plan),
    /// The phases of a fleet.
    Fleet(FleetSettings),
    /// The phases of a load profile.
    Profile(Profile),
}

/// An endpoint, and the state that lasts from one of its rounds to the next.
struct Side<'a> {
    endpoint: &'a Endpoint,
    /// One for each phase of a profile.
    pickers: Vec<RequestPicker>,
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
        let (a, b) = match endpoints {
            Endpoints::One(endpoint) => {
                let mut side = self.side(endpoint);
                for index in 0..rounds {
                    self.measure(&mut side, Round { index, of: rounds }, &mut report.rows).await?;
                }
                return Ok(());
            }
            Endpoints::Two { a, b, .. } => (a, b),
        };
        let [a, b] = with_judge(a, b);
        let mut sides = [self.side(&a), self.side(&b)];
        // For each scenario, the pairs of all rounds.
        let mut compared: Vec<Vec<(Row, Row)>> = Vec::new();
        let measured = async {
            for index in 0..rounds {
                for pair in self.pairs(&mut sides, Round { index, of: rounds }, &mut report.rows).await? {
                    match compared.iter_mut().find(|pairs| pairs[0].0.what == pair.0.what) {
                        Some(pairs) => pairs.push(pair),
                        None => compared.push(vec![pair]),
                    }
                }
            }
            Ok(())
        };
        let measured = measured.await;
        report.comparisons.extend(compared.iter().filter_map(|pairs| Comparison::of(pairs)));
        measured
    }

    fn side<'a>(&self, endpoint: &'a Endpoint) -> Side<'a> {
        let pickers = if let Self::Profile(profile) = self { profile.pickers() } else { Vec::new() };
        Side { endpoint, pickers }
    }

    /// Measures one round at both endpoints, and returns the rows of the scenarios that both have.
    async fn pairs(
        &self,
        sides: &mut [Side<'_>; 2],
        round: Round,
        rows: &mut Vec<Row>,
    ) -> Result<Vec<(Row, Row)>, RunError> {
        let mut measured = [Vec::new(), Vec::new()];
        // Alternate the order, because the endpoint that runs first warms the machine's caches.
        for side in if round.index.is_multiple_of(2) { [0, 1] } else { [1, 0] } {
            if let Err(error) = self.measure(&mut sides[side], round, &mut measured[side]).await {
                rows.extend(measured.into_iter().flatten());
                return Err(error);
            }
        }
        let [rows_a, mut rows_b] = measured;
        let mut pairs = Vec::new();
        for mut a in rows_a {
            // In a phase without a rate, only the faster endpoint may have reached a rare request.
            let Some(index) = rows_b.iter().position(|b| b.what == a.what) else {
                rows.push(a);
                continue;
            };
            let mut b = rows_b.remove(index);
            if let Self::Planned(..) = self {
                // The cost of the writes includes the idle cost.
                a.background_cpu_seconds = a.background_cpu_seconds.max(b.other_cpu_seconds);
                b.background_cpu_seconds = b.background_cpu_seconds.max(a.other_cpu_seconds);
            }
            rows.extend([a.clone(), b.clone()]);
            pairs.push((a, b));
        }
        rows.append(&mut rows_b);
        Ok(pairs)
    }

    /// Measures one round at one endpoint.
    async fn measure(&self, side: &mut Side<'_>, round: Round, rows: &mut Vec<Row>) -> Result<(), RunError> {
        let endpoint = side.endpoint;
        let first = rows.len();
        let mut samples = Vec::new();
        let load = async {
            match self {
                Self::Planned(scenario, plan) => {
                    endpoint.announce(&round.describe("measuring"));
                    scenario.rows(endpoint, plan.part(round.of)).await.map(|new| rows.extend(new))
                }
                Self::Fleet(fleet) => Box::pin(fleet.part(round.of).run(endpoint, round, rows)).await,
                Self::Profile(profile) => {
                    Box::pin(profile.run(endpoint, round, &mut side.pickers, rows)).await
                }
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
        for row in &mut rows[first..] {
            row.samples.clone_from(&samples);
        }
        if endpoint.lifecycle.is_stopping() { Err(RunError::Stopped) } else { measured }
    }
}

/// Lets B judge A, unless only B is a weir. A weir then gets no list for the other side, which could start a mirror.
fn with_judge(a: &Endpoint, b: &Endpoint) -> [Endpoint; 2] {
    let is_weir = |endpoint: &Endpoint| endpoint.target.meter.subject.lock().through_weir;
    let judged = |endpoint: &Endpoint, judge: &Endpoint| Endpoint {
        other_side: Some(Arc::new(judge.clone())),
        ..endpoint.clone()
    };
    if is_weir(b) && !is_weir(a) { [a.clone(), judged(b, a)] } else { [judged(a, b), b.clone()] }
}
