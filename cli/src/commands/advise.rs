//! `weir advise`: forecasts from an apiserver's audit log which reads mirrors would serve, or from its
//! [metrics] how much CPU time weir could save.

use std::io::{IsTerminal, stderr, stdin};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgAction, Args};
use serde::Serialize;
use tokio::time::Instant;
use weir_daemon::Lifecycle;
use weir_forecast::{audit, metrics};
use weir_upstream::{Origin, Upstream, UpstreamOptions};

use crate::args::parse;
use crate::error::CliError;
use crate::output::{self, OutputFormat};

const EXAMPLES: &str = "\
Examples:
  # Forecast how much of the apiserver's CPU time weir would save.
  weir advise --from-cluster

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
    /// Forecast the saving of CPU time instead, from the apiservers' /metrics. Reads them up to 16 times at each
    /// end of the interval, to find all apiservers. Changes nothing in the cluster.
    #[arg(long, conflicts_with_all = ["logs", "metrics"])]
    from_cluster: bool,
    /// Forecast the saving of CPU time from two saved scrapes of one apiserver's /metrics, or two exports of
    /// several apiservers from Prometheus. Plain or gzip, of up to 1 GiB each.
    #[arg(long, num_args = 2, value_names = ["BEFORE", "AFTER"], action = ArgAction::Set, conflicts_with = "logs")]
    metrics: Vec<PathBuf>,
    /// Time between the two scrapes. With --metrics, it counts only if the scrapes do not tell.
    #[arg(long, value_name = "DURATION", default_value = "50s", value_parser = scrape_interval)]
    #[arg(conflicts_with = "logs")]
    duration: Duration,
    /// Kubeconfig for --from-cluster. Defaults to the files in $KUBECONFIG, then ~/.kube/config, then the
    /// pod's service account.
    #[arg(long, value_name = "FILE", value_parser = parse::path_or_empty())]
    kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use instead of the current one.
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Use the pod's service account instead of a kubeconfig.
    #[arg(long, conflicts_with = "kubeconfig")]
    in_cluster: bool,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

fn scrape_interval(text: &str) -> Result<Duration, String> {
    let duration = parse::duration(text)?;
    if duration < Duration::from_secs(1) { Err("must be at least 1s".to_owned()) } else { Ok(duration) }
}

/// Prints the forecast that the arguments select.
pub(crate) async fn advise(arguments: AdviseArguments) -> Result<(), CliError> {
    let AdviseArguments {
        logs,
        from_cluster,
        metrics: scrapes,
        duration,
        kubeconfig,
        context,
        in_cluster,
        output,
    } = arguments;
    if from_cluster {
        let origin =
            if in_cluster { Origin::InCluster } else { Origin::Kubeconfig { path: kubeconfig, context } };
        return print(&Box::pin(observe_cluster(origin, duration)).await?, metrics::render, output);
    }
    if kubeconfig.is_some() || context.is_some() || in_cluster {
        return Err(CliError::Usage(
            "--kubeconfig, --context and --in-cluster need --from-cluster".to_owned(),
        ));
    }
    match scrapes.as_slice() {
        [before, after] => print(&compare_files(before, after, duration)?, metrics::render, output),
        _ => print(&read_audit_logs(logs)?, audit::render, output),
    }
}

/// Scrapes the cluster's apiservers twice, `duration` apart.
async fn observe_cluster(origin: Origin, duration: Duration) -> Result<metrics::Forecast, CliError> {
    let lifecycle = Lifecycle::new();
    let upstream = Upstream::load(UpstreamOptions::new(origin, Vec::new()), &lifecycle).await;
    let upstream = upstream.map_err(|error| CliError::usage("--kubeconfig", error))?;

    let start = Instant::now();
    let before = metrics::scrape_round(&upstream, None, start).await;
    let before = before.map_err(|error| CliError::failed("read /metrics", error))?;
    if stderr().is_terminal() {
        output::note(&format!("Apiservers found: {}. Reading /metrics again in {duration:?}.", before.len()));
    }
    tokio::time::sleep(duration).await;
    let after = metrics::scrape_round(&upstream, Some(&before), start).await;
    let after = after.map_err(|error| CliError::failed("read /metrics again", error))?;
    metrics::between(&before, &after, duration)
        .map_err(|error| CliError::failed("compare the scrapes", error))
}

fn compare_files(before: &Path, after: &Path, duration: Duration) -> Result<metrics::Forecast, CliError> {
    let read = |path: &Path| {
        metrics::read_file(path)
            .map_err(|error| CliError::usage(&format!("--metrics {}", path.display()), error))
    };
    metrics::between(&read(before)?, &read(after)?, duration)
        .map_err(|error| CliError::usage("--metrics", error))
}

fn read_audit_logs(mut logs: Vec<PathBuf>) -> Result<audit::Report, CliError> {
    if logs.is_empty() {
        if stdin().is_terminal() {
            return Err(CliError::Usage(
                "name an audit log, or pipe one to standard input, or use --from-cluster".to_owned(),
            ));
        }
        logs.push(PathBuf::from("-"));
    }
    audit::report(&logs).map_err(|error| CliError::usage(&error.name, error.source))
}

fn print<T: Serialize>(report: &T, render: fn(&T) -> String, format: OutputFormat) -> Result<(), CliError> {
    let printed = match format {
        OutputFormat::Text => render(report),
        OutputFormat::Json => output::json(report),
    };
    output::print(&printed).map(drop)
}
