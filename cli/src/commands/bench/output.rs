//! The reports of `weir bench`, and the exit code that they lead to.

use std::path::{Path, PathBuf};

use clap::Args;
use weir_bench::measure::Endpoints;
use weir_bench::report::Report;
use weir_bench::{Document, Requirement};
use weir_daemon::escape;

use crate::error::CliError;
use crate::output;
use crate::output_file::{self, Content};

/// Where the results go, and what they must meet.
#[derive(Debug, Args)]
#[command(next_help_heading = "Results")]
pub(super) struct OutputArguments {
    /// Also write the results to this file as JSON; - is standard output.
    #[arg(long, value_name = "FILE", global = true)]
    json: Option<PathBuf>,
    /// Also write a self-contained HTML report with plots to this file; - is standard output.
    #[arg(long, value_name = "FILE", global = true)]
    html: Option<PathBuf>,
    /// Exit with code 4 unless every row meets this bound, such as 'p99<1s'; repeatable. The metrics are p50, p90, p99,
    /// p999 and max, and the apiserver's cpu, requests, rejected and rss-mb. 'steady:p99<1s' applies only to rows that
    /// contain "steady".
    #[arg(long, value_name = "BOUND", global = true)]
    require: Vec<Requirement>,
}

impl OutputArguments {
    /// Fails if a report could not be written, without touching an earlier one. Reserves stdout for a report
    /// that goes there.
    pub(super) fn prepare_files(&self) -> Result<(), CliError> {
        for (option, path) in [("--json", &self.json), ("--html", &self.html)] {
            let Some(path) = path else { continue };
            output_file::check(path).map_err(|error| unwritable(option, path, &error))?;
        }
        match [&self.json, &self.html].map(|path| path.as_deref().is_some_and(output_file::is_stdout)) {
            [true, true] => {
                return Err(CliError::Usage("--json, --html: only one can go to standard output".to_owned()));
            }
            [false, false] => {}
            _ => output::reserve_stdout(),
        }
        Ok(())
    }

    /// Prints and writes the report, also of a run that has failed.
    pub(super) fn conclude(
        &self,
        report: &Report,
        endpoints: &Endpoints,
        measured: Result<(), CliError>,
    ) -> Result<(), CliError> {
        let endpoints = match endpoints {
            Endpoints::One(endpoint) => vec![endpoint],
            Endpoints::Two { a, b, .. } => vec![a, b],
        };
        let error = measured.as_ref().err().map(|error| match error {
            CliError::Failed { source, .. } => format!("{source:#}"),
            other => other.to_string(),
        });
        let document = Document::new(report, &endpoints, &self.require, error);
        let printed = if report.rows.is_empty() { Ok(()) } else { output::print_result(&document.text()) };
        if let Some(path) = &self.json {
            output_file::write(path, &output::json(&document), Content::Report)
                .map_err(|error| unwritable("--json", path, &error))?;
        }
        if let Some(path) = &self.html {
            output_file::write(path, &escape::lines(&document.html()), Content::Report)
                .map_err(|error| unwritable("--html", path, &error))?;
        }
        measured.and(printed)?;
        match document.misses().as_slice() {
            [] => document.invalidity().map_or(Ok(()), |reason| Err(CliError::InvalidResults(reason))),
            misses => Err(CliError::Unmet(misses.to_vec())),
        }
    }
}

fn unwritable(option: &str, path: &Path, error: &std::io::Error) -> CliError {
    CliError::Usage(format!("{option}: cannot write {}: {error}", path.display()))
}

/// The command line for a report, which people pass on, without the value of `--token`.
pub(super) fn without_token(arguments: impl Iterator<Item = String>) -> Vec<String> {
    let mut shown: Vec<String> = Vec::new();
    for argument in arguments {
        if shown.last().is_some_and(|last| last == "--token") {
            shown.push("REDACTED".to_owned());
        } else if argument.starts_with("--token=") {
            shown.push("--token=REDACTED".to_owned());
        } else {
            shown.push(argument);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_do_not_contain_the_token() {
        let arguments = ["weir", "--token", "secret", "--token=secret", "--tokens", "file"];
        let shown = without_token(arguments.into_iter().map(str::to_owned));
        assert_eq!(shown.join(" "), "weir --token REDACTED --token=REDACTED --tokens file");
    }
}
