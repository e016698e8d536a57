//! `weir advise`: forecasts from an apiserver's audit log which reads mirrors would serve. It needs no cluster.

mod clients;
mod event;
mod files;
mod fleets;
mod format;
mod gke;
mod input;
mod json;
mod progress;
mod report;
mod tally;
#[cfg(test)]
mod tests;
mod text;

use std::io::{IsTerminal, stdin};
use std::path::PathBuf;

use clap::Args;

use crate::error::CliError;
use crate::output::{self, OutputFormat};

const EXAMPLES: &str = "\
Examples:
  # Forecast from the current log and a rotated one.
  weir advise audit.log audit-2026-01-05.log.gz

  # List all workloads that are worth routing.
  weir advise --output json audit.log | jq .route
";

/// Arguments of `weir advise`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct AdviseArguments {
    /// Audit logs in JSON, plain or gzip, or folders of them, also as exported by EKS, AKS, GKE or a log store.
    /// Without one, or for `-`, standard input is read.
    #[arg(value_name = "AUDIT_LOG")]
    logs: Vec<PathBuf>,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

/// Reads all logs and prints one report.
pub(crate) fn advise(mut arguments: AdviseArguments) -> Result<(), CliError> {
    if arguments.logs.is_empty() {
        if stdin().is_terminal() {
            return Err(CliError::Usage("name an audit log, or pipe one to standard input".to_owned()));
        }
        arguments.logs.push(PathBuf::from("-"));
    }
    let report = files::report(&arguments.logs)?;
    let printed = match arguments.output {
        OutputFormat::Text => text::render(&report),
        OutputFormat::Json => output::json(&report),
    };
    output::print(&printed).map(drop)
}
