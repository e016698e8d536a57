//! `weir bench soak`: takes the options of `controllers`, but `--duration` covers all iterations.

use std::time::Duration;

use clap::Args;
use weir_bench::load::measure::Measure;
use weir_bench::load::schedule::{Plan, Rate};
use weir_bench::load::soak::SoakSettings;

use super::arguments::period;
use super::controllers::ControllerArguments;
use crate::error::CliError;

/// Arguments of `weir bench soak`.
#[derive(Debug, Args)]
#[command(mut_arg("duration", |duration| duration.default_value("1h").help("How long all laps take together")))]
pub(super) struct SoakArguments {
    /// How long controllers stay until they are judged and replaced; each lap is a row.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = period)]
    lap: Duration,
    /// How many times a second the first kind is listed.
    #[arg(long, value_name = "N", default_value = "0.2")]
    list_rate: Rate,
    #[command(flatten)]
    controllers: ControllerArguments,
}

// === impl SoakArguments ===

impl SoakArguments {
    /// One soak test per `--begin` mode.
    pub(super) fn measures(&self) -> Result<(Vec<Measure>, Plan), CliError> {
        let (lists, lap) = (self.list_rate, self.lap);
        self.controllers.measures_as(|controllers| Measure::Soak(SoakSettings { controllers, lists, lap }))
    }
}
