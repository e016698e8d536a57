//! `weir bench controllers`: two rows for each `--begin` mode.

use clap::Args;
use weir_bench::load::collection::Kind;
use weir_bench::load::controllers::ControllerSettings;
use weir_bench::load::measure::Measure;
use weir_bench::load::schedule::Plan;
use weir_bench::load::watchers::Begin;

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
    kind: Vec<Kind>,
    /// How informers sync: watchlist, list, or now (no initial state). Several modes are measured in
    /// sequence.
    #[arg(long, value_name = "BEGIN,…", value_delimiter = ',', default_value = "watchlist")]
    begin: Vec<Begin>,
    #[command(flatten)]
    tokens: TokenArguments,
    #[command(flatten)]
    plan: PlanArguments,
}

// === impl ControllerArguments ===

impl ControllerArguments {
    /// One measurement per `--begin` mode.
    pub(super) fn measures(&self) -> Result<(Vec<Measure>, Plan), CliError> {
        self.measures_as(Measure::Controllers)
    }

    /// Like [`Self::measures`], for any scenario built on controller settings.
    pub(super) fn measures_as(
        &self,
        measure: impl Fn(ControllerSettings) -> Measure,
    ) -> Result<(Vec<Measure>, Plan), CliError> {
        let kinds = &self.kind;
        if let Some(twice) = (0..kinds.len()).find(|index| kinds[..*index].contains(&kinds[*index])) {
            return Err(CliError::Usage(format!("--kind: {} is listed twice", kinds[twice])));
        }
        let (count, tokens) = (self.controllers as usize, self.tokens.read()?);
        let settings =
            |begin| ControllerSettings { count, kinds: kinds.clone(), begin, tokens: tokens.clone() };
        Ok((self.begin.iter().copied().map(settings).map(measure).collect(), self.plan.plan()))
    }
}
