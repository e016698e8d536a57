//! `weir bench`: the load generator for any Kubernetes API endpoint. An incorrect response or an aborted run
//! exits with code 1, a usage error with code 2, and a run with failed requests or a void row with code 3. The
//! rows measured until then are always printed.

mod arguments;
mod clean;
mod controllers;
mod fill;
mod kubelets;
mod lists;
mod progress;
mod soak;
mod storm;
mod watches;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use weir_bench::load::measure::{Endpoints, Scenario};
use weir_bench::load::report::{Report, Row, comparisons, html, table};
use weir_bench::load::run::RunError;
use weir_bench::load::schedule::Plan;
use weir_daemon::telemetry::{self, LogFormat};
use weir_daemon::{Lifecycle, Signals, StopCause};

use self::arguments::TargetArguments;
use self::progress::Progress;
use crate::error::CliError;
use crate::process::{print_line, write_atomically};

const EXAMPLES: &str = "\
Examples:
  # Create 1,000 pods in a test cluster, then list them through weir.
  weir bench fill --kubeconfig test.kubeconfig --kind pods --count 1000
  weir bench lists --kubeconfig weir.kubeconfig --form json,protobuf --rate 2

  # Compare weir with the apiserver.
  weir bench watches --compare weir.kubeconfig test.kubeconfig

  # Delete everything that was created.
  weir bench clean --kubeconfig test.kubeconfig";

/// Arguments of `weir bench`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct BenchArguments {
    #[command(flatten)]
    target: TargetArguments,
    /// Also write the results to this file as JSON.
    #[arg(long, value_name = "FILE", global = true)]
    json: Option<PathBuf>,
    /// Also write a self-contained HTML report with plots to this file.
    #[arg(long, value_name = "FILE", global = true)]
    html: Option<PathBuf>,
    #[command(subcommand)]
    command: BenchCommand,
}

#[derive(Debug, Subcommand)]
enum BenchCommand {
    /// Create realistic objects in weir-bench-* namespaces. Existing objects are left unchanged.
    Fill(fill::FillArguments),
    /// Delete the objects, nodes and namespaces that weir bench has created.
    Clean(clean::CleanArguments),
    /// Send lists at a fixed rate and verify that each matches the collection at its resourceVersion.
    Lists(lists::ListArguments),
    /// Open watches, write at a fixed rate, and verify that each write is delivered once and in order.
    Watches(watches::WatchArguments),
    /// Connect all clients concurrently and measure the time until each has synced through a WatchList.
    Storm(storm::StormArguments),
    /// Run controllers with informers for several resources, and measure initial sync and event delivery.
    Controllers(controllers::ControllerArguments),
    /// Simulate kubelets: their informers, lease renewals, and node and pod status updates.
    Kubelets(kubelets::KubeletArguments),
    /// Repeat a load of controllers, writes and lists to detect memory growth and slowdown.
    Soak(soak::SoakArguments),
}

/// Runs the benchmark and prints its results. Fails on an incorrect response, a failed request or a void row.
pub(crate) async fn bench(arguments: BenchArguments) -> Result<(), CliError> {
    telemetry::start(LogFormat::Text, None).map_err(|error| CliError::usage("logging", error))?;
    if let Err(error) = weir_daemon::limits::raise_open_files() {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
    let lifecycle = Lifecycle::new();
    let mut signals =
        Signals::install().map_err(|error| CliError::failed("install signal handlers", error))?;
    let stop = lifecycle.clone();
    lifecycle.spawn("signals", async move {
        tokio::select! {
            biased;
            () = stop.token().cancelled() => {}
            signal = signals.next() => stop.stop(StopCause::Signal(signal)),
        }
    });
    let measured = measure(arguments, &lifecycle).await;
    lifecycle.stop(StopCause::Asked);
    measured
}

async fn measure(arguments: BenchArguments, lifecycle: &Lifecycle) -> Result<(), CliError> {
    let BenchArguments { target, json, html: page, command } = arguments;
    let endpoints = target.endpoints(lifecycle).await?;
    let mut report = Report::begin(without_token(std::env::args()));
    let measured = command.run(&endpoints, &mut report).await;
    if !report.rows.is_empty() {
        print_line(&table(&report.rows));
    }
    if !report.comparisons.is_empty() {
        print_line(&comparisons(&report.comparisons));
    }
    if let Some(path) = json {
        let text = serde_json::to_string_pretty(&report);
        let text = text.map_err(|error| CliError::failed("serialize the report", error))?;
        write("--json", &path, &text)?;
    }
    if let Some(path) = page {
        write("--html", &path, &html(&report))?;
    }
    measured.and_then(|()| check_validity(&report.rows))
}

/// The command line for a report, which people pass on, without the value of `--token`.
fn without_token(arguments: impl Iterator<Item = String>) -> Vec<String> {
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

/// Fails if a request failed or a row is void.
fn check_validity(rows: &[Row]) -> Result<(), CliError> {
    let failed: u64 = rows.iter().map(Row::failed).sum();
    let void = rows.iter().filter(|row| row.void).count();
    let reason = match (failed, void) {
        (0, 0) => return Ok(()),
        (0, _) => format!("the planned rate was missed in {void} of {} rows", rows.len()),
        _ => format!("{failed} of the requests failed, with the errors below the table"),
    };
    Err(CliError::InvalidResults(format!("{reason}; lower --rate or use fewer objects")))
}

fn write(option: &str, path: &Path, text: &str) -> Result<(), CliError> {
    write_atomically(path, text).map_err(|error| CliError::usage(option, error))
}

impl BenchCommand {
    async fn run(self, endpoints: &Endpoints, report: &mut Report) -> Result<(), CliError> {
        // Compared endpoints serve the same objects, so filling or cleaning one is enough.
        let (Endpoints::One(first) | Endpoints::Two { a: first, .. }) = endpoints;
        let (scenarios, plan) = match self {
            Self::Fill(arguments) => return arguments.run(first).await,
            Self::Clean(arguments) => return arguments.run(first).await,
            Self::Lists(arguments) => arguments.scenarios(),
            Self::Watches(arguments) => arguments.scenarios(),
            Self::Storm(arguments) => arguments.scenarios()?,
            Self::Controllers(arguments) => arguments.scenarios()?,
            Self::Kubelets(arguments) => arguments.scenarios()?,
            Self::Soak(arguments) => arguments.scenarios()?,
        };
        run(&scenarios, plan, endpoints, report).await
    }
}

async fn run(
    scenarios: &[Scenario],
    plan: Plan,
    endpoints: &Endpoints,
    report: &mut Report,
) -> Result<(), CliError> {
    let sides = if matches!(endpoints, Endpoints::One(_)) { 1 } else { 2 };
    for (done, scenario) in scenarios.iter().enumerate() {
        let progress = Progress { done, total: scenarios.len(), planned: plan.duration * sides };
        progress.show_while(scenario.run(endpoints, plan, report)).await.map_err(classify_error)?;
    }
    Ok(())
}

/// Classifies a run error as a usage error or a failure.
fn classify_error(error: RunError) -> CliError {
    match error {
        RunError::Unfit(_) | RunError::Process(_) | RunError::Target(_) => {
            CliError::usage("weir bench", error)
        }
        _ => CliError::failed("bench", error),
    }
}

#[cfg(test)]
mod tests {
    use weir_bench::load::report::Failure;
    use weir_bench::load::schedule::AchievedFraction;

    use super::*;

    #[test]
    fn one_failed_request_or_void_row_invalidates_the_run() {
        let row = |achieved| Row::empty("e", AchievedFraction(achieved));
        let failures = vec![Failure { what: "429".to_owned(), count: 1 }];
        assert!(check_validity(&[row(1.0), row(0.96)]).is_ok());
        for (invalid, reason) in
            [(row(0.9), "missed in 1 of 2 rows"), (Row { failures, ..row(1.0) }, "1 of the requests failed")]
        {
            let error = check_validity(&[row(1.0), invalid]).unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
    }

    #[test]
    fn reports_do_not_contain_the_token() {
        let arguments = ["weir", "--token", "secret", "--token=secret", "--tokens", "file"];
        let shown = without_token(arguments.into_iter().map(str::to_owned));
        assert_eq!(shown.join(" "), "weir --token REDACTED --token=REDACTED --tokens file");
    }
}
