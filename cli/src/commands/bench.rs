//! `weir bench`: the load generator for any Kubernetes API endpoint. An incorrect response or a failed
//! measurement exits with code 1, and a usage error with code 2. Rows measured until then are still printed.

mod arguments;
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
use weir_bench::load::report::{Report, comparisons, html, table};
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
  weir bench lists --kubeconfig weir.kubeconfig --form json,protobuf

  # Compare weir with the apiserver.
  weir bench watches --compare weir.kubeconfig test.kubeconfig";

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

/// Runs the benchmark and prints its results. Fails on an incorrect response.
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
    let mut report = Report::begin(std::env::args().collect());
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
    measured
}

fn write(option: &str, path: &Path, text: &str) -> Result<(), CliError> {
    write_atomically(path, text).map_err(|error| CliError::usage(option, error))
}

impl BenchCommand {
    async fn run(self, endpoints: &Endpoints, report: &mut Report) -> Result<(), CliError> {
        let (scenarios, plan) = match self {
            Self::Fill(arguments) => {
                // Compared endpoints serve the same objects, so filling one is enough.
                let (Endpoints::One(endpoint) | Endpoints::Two { a: endpoint, .. }) = endpoints;
                return arguments.run(endpoint).await;
            }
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
