//! The scenarios that follow a plan, and the endpoints to run them against.

use crate::controllers::ControllerSettings;
use crate::kubelets::KubeletSettings;
use crate::lists::ListSettings;
use crate::report::Row;
use crate::run::{Endpoint, RunError};
use crate::schedule::Plan;
use crate::soak::SoakSettings;
use crate::storm::StormSettings;
use crate::watches::WatchSettings;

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
    pub(crate) async fn rows(&self, endpoint: &Endpoint, plan: Plan) -> Result<Vec<Row>, RunError> {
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
