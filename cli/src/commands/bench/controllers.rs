//! `weir bench controllers`: two rows for each `--begin` mode.

use clap::Args;
use weir_bench::collection::ResourceKind;
use weir_bench::controllers::ControllerSettings;
use weir_bench::measure::Scenario;
use weir_bench::schedule::Plan;
use weir_bench::watchers::SyncMode;

use super::arguments::{PlanArguments, TokenArguments};
use crate::error::CliError;

/// Arguments of `weir bench controllers`.
#[derive(Debug, Args)]
pub(super) struct ControllerArguments {
    /// Number of controllers, each with its own connection.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    controllers: u32,
    /// Resources that each controller has an informer for. Writes go to them round-robin.
    #[arg(
        long,
        value_name = "KIND,…",
        value_delimiter = ',',
        default_value = "pods,configmaps,secrets,services"
    )]
    kind: Vec<ResourceKind>,
    /// How informers sync: watchlist, list, or now (no initial state). Several modes are measured in
    /// sequence.
    #[arg(long, value_name = "BEGIN,…", value_delimiter = ',', default_value = "watchlist")]
    begin: Vec<SyncMode>,
    #[command(flatten)]
    tokens: TokenArguments,
    #[command(flatten)]
    plan: PlanArguments,
}

impl ControllerArguments {
    /// One measurement per `--begin` mode.
    pub(super) fn scenarios(&self) -> Result<(Vec<Scenario>, Vec<Plan>), CliError> {
        self.scenarios_with(Scenario::Controllers)
    }

    /// Like [`Self::scenarios`], for any scenario built on controller settings.
    pub(super) fn scenarios_with(
        &self,
        scenario: impl Fn(ControllerSettings) -> Scenario,
    ) -> Result<(Vec<Scenario>, Vec<Plan>), CliError> {
        let kinds = &self.kind;
        if let Some(duplicate) = (0..kinds.len()).find(|index| kinds[..*index].contains(&kinds[*index])) {
            return Err(CliError::Usage(format!("--kind: {} is listed twice", kinds[duplicate])));
        }
        let count = self.controllers as usize;
        let tokens = self.tokens.read()?;
        let settings =
            |begin| ControllerSettings { count, kinds: kinds.clone(), begin, tokens: tokens.clone() };
        Ok((self.begin.iter().copied().map(settings).map(scenario).collect(), self.plan.plans()))
    }
}
