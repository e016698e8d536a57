//! `weir bench soak`: takes the options of `controllers`, but `--duration` covers all iterations.

use std::time::Duration;

use clap::Args;
use weir_bench::measure::Scenario;
use weir_bench::schedule::{Plan, Rate};
use weir_bench::soak::SoakSettings;

use super::arguments::parse_interval;
use super::controllers::ControllerArguments;
use crate::error::CliError;

/// Arguments of `weir bench soak`.
#[derive(Debug, Args)]
#[command(mut_arg("duration", |duration| duration.default_value("1h").help("Total duration of all iterations")))]
pub(super) struct SoakArguments {
    /// Duration of one iteration, after which the controllers are verified and replaced. Each is one row.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_interval)]
    lap: Duration,
    /// Lists per second of the first resource in --kind.
    #[arg(long, value_name = "N", default_value = "0.2")]
    list_rate: Rate,
    #[command(flatten)]
    controllers: ControllerArguments,
}

impl SoakArguments {
    /// One soak test per `--begin` mode.
    pub(super) fn scenarios(&self) -> Result<(Vec<Scenario>, Vec<Plan>), CliError> {
        let lists = self.list_rate;
        let lap = self.lap;
        self.controllers
            .scenarios_with(|controllers| Scenario::Soak(SoakSettings { controllers, lists, lap }))
    }
}
