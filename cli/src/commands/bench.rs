//! `weir bench`: the load generator for any Kubernetes API endpoint. An incorrect response or an aborted run
//! exits with code 1, a usage error with code 2, a run with a void row or with a failed request that was not retried
//! with code 3, and one that misses a `--require` with code 4. The rows measured until then are always printed.

mod arguments;
mod clean;
mod controllers;
mod cost;
mod fill;
mod fleet;
mod kubelets;
mod lists;
mod output;
mod progress;
mod run;
mod soak;
mod storm;
mod watches;

use clap::{Args, Subcommand};
use weir_bench::measure::Endpoints;
use weir_bench::report::Report;
use weir_bench::run::{Endpoint, RunError};
use weir_bench::{DECISIVE_ROUNDS, Workload, attach_meters};
use weir_daemon::telemetry::{self, LogFormat};
use weir_daemon::{Lifecycle, Signals, StopCause};

use self::arguments::TargetArguments;
use self::cost::CostArguments;
use self::output::OutputArguments;
use self::progress::Progress;
use crate::error::CliError;

const EXAMPLES: &str = "\
Examples:
  # Create 1,000 pods in a test cluster, then list them through weir.
  weir bench fill --i-own-this-cluster --kind pods --count 1000
  weir bench lists --i-own-this-cluster --kubeconfig ~/.kube/weir.kubeconfig --form json,protobuf

  # What do 100 nodes cost the apiserver, through weir and directly?
  weir bench fleet --i-own-this-cluster --compare ~/.kube/weir.kubeconfig ~/.kube/config

  # Run a load profile of kperf, and fail if it is slow.
  weir bench run --i-own-this-cluster profile.yaml --require 'p99<1s'

  # Delete everything that was created.
  weir bench clean";

/// Arguments of `weir bench`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct BenchArguments {
    #[command(flatten)]
    target: TargetArguments,
    #[command(flatten)]
    cost: CostArguments,
    #[command(flatten)]
    output: OutputArguments,
    #[command(subcommand)]
    command: BenchCommand,
}

#[derive(Debug, Subcommand)]
enum BenchCommand {
    /// Measure what kubelets and node agents cost the apiserver as they start, run and restart. Creates its own objects.
    Fleet(fleet::FleetArguments),
    /// Run a load profile of kperf: phases of weighted requests for any resource.
    Run(run::RunArguments),
    /// Create realistic objects in weir-bench-* namespaces. Run it again to complete an interrupted fill.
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
    lifecycle.stop(StopCause::Requested);
    measured
}

async fn measure(arguments: BenchArguments, lifecycle: &Lifecycle) -> Result<(), CliError> {
    let BenchArguments { target, cost, output, command } = arguments;
    let workloads = command.workloads()?;
    output.prepare_files()?;
    // A fleet's round takes minutes.
    let rounds = if matches!(command, BenchCommand::Fleet(_)) { 1 } else { DECISIVE_ROUNDS };
    let is_guarded = !target.i_own_this_cluster;
    // A credential plugin may wait for a login.
    let loaded = lifecycle.token().run_until_cancelled(Box::pin(target.endpoints(rounds, lifecycle))).await;
    let mut endpoints = loaded.ok_or_else(|| classify_error(RunError::Stopped))??;
    let mut report = Report::begin(output::without_token(std::env::args()));
    let measured = async {
        if is_guarded {
            for endpoint in sides(&mut endpoints) {
                endpoint.require_local_cluster().await.map_err(classify_error)?;
                // A clean deletes only what an earlier run was allowed to create.
                if !matches!(command, BenchCommand::Clean(_)) {
                    endpoint.require_no_real_nodes().await.map_err(classify_error)?;
                }
            }
        }
        // Compared endpoints serve the same objects, so filling or cleaning one is enough.
        let (Endpoints::One(first) | Endpoints::Two { a: first, .. }) = &endpoints;
        match command {
            BenchCommand::Fill(arguments) => arguments.run(first).await,
            BenchCommand::Clean(arguments) => arguments.run(first).await,
            _ => Box::pin(run_all(&workloads, &cost, &mut endpoints, &mut report))
                .await
                .map_err(classify_error),
        }
    };
    let measured = measured.await;
    output.conclude(&report, &endpoints, measured)
}

fn sides(endpoints: &mut Endpoints) -> Vec<&mut Endpoint> {
    match endpoints {
        Endpoints::One(endpoint) => vec![endpoint],
        Endpoints::Two { a, b, .. } => vec![a, b],
    }
}

impl BenchCommand {
    fn workloads(&self) -> Result<Vec<Workload>, CliError> {
        let (scenarios, plans) = match self {
            Self::Fill(_) | Self::Clean(_) => return Ok(Vec::new()),
            Self::Fleet(arguments) => return Ok(vec![arguments.workload()]),
            Self::Run(arguments) => return Ok(vec![arguments.workload()?]),
            Self::Lists(arguments) => arguments.scenarios(),
            Self::Watches(arguments) => arguments.scenarios(),
            Self::Storm(arguments) => arguments.scenarios()?,
            Self::Controllers(arguments) => arguments.scenarios()?,
            Self::Kubelets(arguments) => arguments.scenarios()?,
            Self::Soak(arguments) => arguments.scenarios()?,
        };
        let steps = scenarios
            .iter()
            .flat_map(|scenario| plans.iter().map(|plan| Workload::Planned(scenario.clone(), *plan)));
        Ok(steps.collect())
    }
}

async fn run_all(
    workloads: &[Workload],
    cost: &CostArguments,
    endpoints: &mut Endpoints,
    report: &mut Report,
) -> Result<(), RunError> {
    let mut progress = Progress::new();
    let options = cost.options(workloads, &progress);
    progress.show_while("", attach_meters(sides(endpoints), &options)).await?;
    let rate =
        |workload: &Workload| if let Workload::Planned(_, plan) = workload { Some(plan.rate) } else { None };
    let has_steps = workloads.iter().any(|workload| rate(workload) != rate(&workloads[0]));
    for (done, workload) in workloads.iter().enumerate() {
        let total = workloads.len();
        let prefix = if total > 1 { format!("load {} of {total}, ", done + 1) } else { String::new() };
        let mut part = Report::begin(Vec::new());
        let measured = progress.show_while(&prefix, Box::pin(workload.run(endpoints, &mut part))).await;
        if let Some(rate) = rate(workload).filter(|_| has_steps) {
            let compared = part.comparisons.iter_mut().map(|comparison| &mut comparison.what);
            for name in part.rows.iter_mut().map(|row| &mut row.what).chain(compared) {
                *name = format!("at {}/s, {name}", rate.per_second());
            }
        }
        report.rows.append(&mut part.rows);
        report.comparisons.append(&mut part.comparisons);
        measured?;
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
