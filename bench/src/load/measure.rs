//! Runs a scenario against one endpoint, or alternately against two.

use super::controllers::ControllerSettings;
use super::kubelets::KubeletSettings;
use super::lists::ListSettings;
use super::report::compare::Comparison;
use super::report::{Report, Row};
use super::run::{Endpoint, RunError};
use super::schedule::Plan;
use super::servers::sample;
use super::soak::{SoakSettings, annotate_iterations};
use super::storm::StormSettings;
use super::watches::WatchSettings;

/// A scenario and its settings.
#[derive(Clone, Debug)]
pub enum Scenario {
    /// Lists.
    Lists(ListSettings),
    /// Watches.
    Watches(WatchSettings),
    /// Many clients connecting at the same time.
    Storm(StormSettings),
    /// Informers of several kinds.
    Controllers(ControllerSettings),
    /// Kubelets' reads and writes.
    Kubelets(KubeletSettings),
    /// A soak test: one load repeated over many iterations, which replace rounds.
    Soak(SoakSettings),
}

/// The endpoints to measure.
#[derive(Clone)]
pub enum Endpoints {
    /// One endpoint.
    One(Endpoint),
    /// Two endpoints in alternating rounds, so that background load affects both.
    Two {
        /// The endpoint in the numerator of ratios.
        a: Endpoint,
        /// The endpoint in the denominator.
        b: Endpoint,
        /// Number of rounds.
        rounds: u32,
    },
}

impl Scenario {
    /// Runs the scenario and adds its results to `report`. Completed rounds are kept if a later one fails.
    pub async fn run(&self, endpoints: &Endpoints, plan: Plan, report: &mut Report) -> Result<(), RunError> {
        let (sides, rounds) = match endpoints {
            Endpoints::One(_) => (1, 1),
            Endpoints::Two { rounds, .. } => (2, *rounds),
        };
        let Self::Soak(soak) = self else { return self.run_rounds(endpoints, plan, rounds, report).await };
        let first = report.rows.len();
        let measured = self.run_rounds(endpoints, plan, soak.iterations(plan.duration), report).await;
        for side in 0..sides {
            annotate_iterations(report.rows.iter_mut().skip(first + side).step_by(sides));
        }
        measured
    }

    async fn run_rounds(
        &self,
        endpoints: &Endpoints,
        plan: Plan,
        rounds: u32,
        report: &mut Report,
    ) -> Result<(), RunError> {
        let rounds = rounds.max(1);
        let plan = plan.part(rounds);
        // For each row of the measurement, the pairs of all rounds.
        let mut compared: Vec<Vec<(Row, Row)>> = Vec::new();
        for round in 0..rounds {
            match endpoints {
                Endpoints::One(endpoint) => report.rows.extend(self.rows(endpoint, plan).await?),
                Endpoints::Two { a, b, .. } => {
                    let pairs = self.pairs(a, b, plan, round).await?;
                    report.rows.extend(pairs.iter().cloned().flat_map(<[Row; 2]>::from));
                    compared.resize_with(pairs.len(), Vec::new);
                    compared.iter_mut().zip(pairs).for_each(|(all, pair)| all.push(pair));
                }
            }
        }
        report.comparisons.extend(compared.iter().filter_map(|pairs| Comparison::of(pairs)));
        Ok(())
    }

    /// The rows of one round at both endpoints.
    async fn pairs(
        &self,
        a: &Endpoint,
        b: &Endpoint,
        plan: Plan,
        round: u32,
    ) -> Result<Vec<(Row, Row)>, RunError> {
        // Alternate the order, because the endpoint that runs first warms the machine's caches.
        let (rows_a, rows_b) = if round.is_multiple_of(2) {
            let rows_a = self.rows(a, plan).await?;
            (rows_a, self.rows(b, plan).await?)
        } else {
            let rows_b = self.rows(b, plan).await?;
            (self.rows(a, plan).await?, rows_b)
        };
        let mut pairs: Vec<_> = rows_a.into_iter().zip(rows_b).collect();
        for (a, b) in &mut pairs {
            a.background_cpu_seconds = b.other_cpu_seconds;
            b.background_cpu_seconds = a.other_cpu_seconds;
        }
        Ok(pairs)
    }

    async fn rows(&self, endpoint: &Endpoint, plan: Plan) -> Result<Vec<Row>, RunError> {
        let mut samples = Vec::new();
        let rows = tokio::select! {
            rows = self.unsampled(endpoint, plan) => rows?,
            Err(error) = sample(&endpoint.pids, &mut samples), if !endpoint.pids.is_empty() => return Err(error.into()),
        };
        Ok(rows.into_iter().map(|row| Row { samples: samples.clone(), ..row }).collect())
    }

    async fn unsampled(&self, endpoint: &Endpoint, plan: Plan) -> Result<Vec<Row>, RunError> {
        Ok(match self {
            Self::Lists(settings) => vec![Box::pin(settings.run(endpoint, plan)).await?],
            Self::Watches(settings) => vec![Box::pin(settings.run(endpoint, plan)).await?],
            Self::Storm(settings) => vec![Box::pin(settings.run(endpoint)).await?],
            Self::Controllers(settings) => Box::pin(settings.run(endpoint, plan)).await?,
            Self::Kubelets(settings) => Box::pin(settings.run(endpoint, plan)).await?,
            Self::Soak(settings) => vec![Box::pin(settings.run(endpoint, plan)).await?],
        })
    }
}

pub use crate::compat::load_measure::*;
