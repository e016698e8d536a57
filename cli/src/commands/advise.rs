//! `weir advise`: forecasts from an apiserver's audit log which reads mirrors would serve, or from its
//! [metrics] how much CPU time weir would save.

mod clients;
mod event;
mod files;
mod fleets;
mod gke;
mod input;
mod json;
mod metrics;
mod pollers;
mod progress;
mod report;
mod tally;
#[cfg(test)]
mod tests;
mod text;
mod unpack;

use std::io::{IsTerminal, stdin};
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};
use weir_upstream::Origin;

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
        return metrics::from_cluster(origin, duration, output).await;
    }
    if kubeconfig.is_some() || context.is_some() || in_cluster {
        return Err(CliError::Usage(
            "--kubeconfig, --context and --in-cluster need --from-cluster".to_owned(),
        ));
    }
    match scrapes.as_slice() {
        [before, after] => metrics::from_files(before, after, duration, output),
        _ => from_audit_logs(logs, output),
    }
}

/// Reads all logs and prints one report.
fn from_audit_logs(mut logs: Vec<PathBuf>, format: OutputFormat) -> Result<(), CliError> {
    if logs.is_empty() {
        if stdin().is_terminal() {
            return Err(CliError::Usage(
                "name an audit log, or pipe one to standard input, or use --from-cluster".to_owned(),
            ));
        }
        logs.push(PathBuf::from("-"));
    }
    let report = files::report(&logs)?;
    let printed = match format {
        OutputFormat::Text => text::render(&report),
        OutputFormat::Json => output::json(&report),
    };
    output::print(&printed).map(drop)
}
