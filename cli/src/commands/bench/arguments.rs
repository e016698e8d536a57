//! Options shared by the `weir bench` subcommands: target, connections and load.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use http::Uri;
use weir_bench::client::{ClientOptions, Encoding, HttpVersion};
use weir_bench::measure::Endpoints;
use weir_bench::run::{Endpoint, WriteTarget};
use weir_bench::schedule::{Plan, Rate};
use weir_bench::servers::ServerPid;
use weir_bench::target::{AllowedTargets, Target, TargetSource};
use weir_daemon::Lifecycle;
use weir_upstream::Origin;

use crate::args::parse;
use crate::error::CliError;

/// The endpoints to measure and how to connect to them.
#[derive(Debug, Args)]
#[command(next_help_heading = "Target")]
pub(super) struct TargetArguments {
    /// Kubeconfig with the endpoint and credentials. Defaults to $KUBECONFIG, then ~/.kube/config, then the pod's
    /// service account.
    #[arg(long, value_name = "FILE", global = true, conflicts_with = "server")]
    kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use instead of the current one.
    #[arg(long, value_name = "NAME", global = true, conflicts_with = "server")]
    context: Option<String>,
    /// Use the pod's service account, even if there is a kubeconfig.
    #[arg(long, global = true, conflicts_with_all = ["kubeconfig", "context", "server", "compare"])]
    in_cluster: bool,
    /// URL of the endpoint, instead of a kubeconfig, such as https://127.0.0.1:6443.
    #[arg(long, value_name = "URL", global = true)]
    server: Option<Uri>,
    /// Bearer token for --server. Other users of the machine can see it in the process list.
    #[arg(long, value_name = "TOKEN", global = true, requires = "server")]
    token: Option<String>,
    /// PEM file with the CA of --server. Defaults to the system's root certificates.
    #[arg(long, value_name = "FILE", global = true, requires = "server")]
    ca: Option<PathBuf>,
    /// Allow a cluster that may be in use: one that is not on loopback, also behind a weir that is, or one that has Nodes,
    /// as kind and minikube do. Use it only on your own cluster: the load can take it down.
    #[arg(long, global = true)]
    pub(super) i_own_this_cluster: bool,
    /// Number of connections. More are opened if the watches need them.
    #[arg(long, value_name = "N", global = true, default_value = "4")]
    connections: NonZeroUsize,
    /// Use HTTP/1.1, with one request per connection at a time, instead of HTTP/2.
    #[arg(long, global = true)]
    http1: bool,
    /// Accept gzip-compressed responses, as client-go does.
    #[arg(long, global = true)]
    gzip: bool,
    /// Server process whose CPU time and memory to report; repeatable. With --compare, use a:PID and b:PID.
    #[arg(long, value_name = "PID", global = true)]
    pid: Vec<PidArgument>,
    /// Kubeconfigs of two endpoints to measure alternately. Prints the ratios of A to B.
    #[arg(long, value_names = ["A", "B"], num_args = 2, global = true, conflicts_with_all = ["kubeconfig", "server", "context"])]
    compare: Vec<PathBuf>,
    /// Send all writes to this compared endpoint, and judge both by its objects. Except in fleet and run, the CPU time
    /// that each --pid uses while the other endpoint is measured is subtracted from its results.
    #[arg(long, value_name = "a|b", global = true, requires = "compare")]
    writes: Option<Side>,
    /// Send all writes to another endpoint, given by this kubeconfig, and judge the responses by its objects.
    #[arg(long, value_name = "FILE", global = true, conflicts_with = "writes")]
    writes_to: Option<PathBuf>,
    /// Number of alternating rounds for --compare. --duration is divided among them. Defaults to 8, the fewest
    /// that give a verdict, or to 1 for fleet.
    #[arg(long, value_name = "N", global = true, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: Option<u32>,
}

/// A server process and the compared endpoint that it belongs to.
#[derive(Clone, Copy, Debug)]
struct PidArgument {
    side: Side,
    pid: ServerPid,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Side {
    #[value(skip)]
    Only,
    A,
    B,
}

/// Error for an invalid `--pid`.
#[derive(Debug, thiserror::Error)]
#[error("expected a process ID, prefixed with a: or b: when using --compare")]
struct InvalidPid;

/// The rate and duration of the load.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Load")]
pub(super) struct PlanArguments {
    /// Requests per second, sent on a fixed schedule whether or not earlier ones have completed. Several rates
    /// are measured in sequence.
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_value = "10")]
    rate: Vec<Rate>,
    /// Duration of each measurement.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse::duration)]
    pub(super) duration: Duration,
    /// Maximum number of requests per measurement.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) count: Option<u64>,
}

/// The credentials of simulated clients.
#[derive(Debug, Args)]
pub(super) struct TokenArguments {
    /// File with one bearer token per line, assigned to clients round-robin. By default all clients use the
    /// endpoint's credentials.
    #[arg(long, value_name = "FILE")]
    tokens: Option<PathBuf>,
}

impl TargetArguments {
    /// Loads the endpoint, or both compared endpoints, with their server processes.
    pub(super) async fn endpoints(
        self,
        default_rounds: u32,
        lifecycle: &Lifecycle,
    ) -> Result<Endpoints, CliError> {
        let is_compared = !self.compare.is_empty();
        if self.pid.iter().any(|pid| (pid.side == Side::Only) == is_compared) {
            return Err(CliError::Usage(
                "--pid: use a:PID or b:PID with --compare, and a plain PID otherwise".to_owned(),
            ));
        }
        let mut writes = None;
        if let Some(path) = &self.writes_to {
            let target = self.load("--writes-to", kubeconfig(path)).await?;
            let name = target.authority().to_owned();
            writes = Some(Arc::new(WriteTarget { name, target, pids: Vec::new() }));
        }
        let endpoint = |target, side| {
            self.endpoint(target, side, lifecycle)
                .map(|endpoint| Endpoint { writes: writes.clone(), ..endpoint })
        };
        let [a, b] = &*self.compare else {
            return endpoint(self.only_target().await?, Side::Only).map(Endpoints::One);
        };
        let mut a = endpoint(self.load("--compare", kubeconfig(a)).await?, Side::A)?;
        let mut b = endpoint(self.load("--compare", kubeconfig(b)).await?, Side::B)?;
        a.name = format!("A {}", a.name);
        b.name = format!("B {}", b.name);
        if let Some(side) = self.writes {
            let Endpoint { name, target, .. } = if side == Side::A { a.clone() } else { b.clone() };
            let writes = |pids: &[ServerPid]| {
                Some(Arc::new(WriteTarget {
                    name: name.clone(),
                    target: target.clone(),
                    pids: pids.to_vec(),
                }))
            };
            a.writes = writes(&b.pids);
            b.writes = writes(&a.pids);
        }
        Ok(Endpoints::Two { a, b, rounds: self.rounds.unwrap_or(default_rounds) })
    }

    async fn only_target(&self) -> Result<Target, CliError> {
        if let Some(url) = self.server.clone() {
            let source = TargetSource::Server { url, token: self.token.clone(), ca_file: self.ca.clone() };
            return Target::load(&source, self.allowed())
                .await
                .map_err(|error| CliError::usage("--server", error));
        }
        if self.in_cluster {
            return self.load("--in-cluster", Origin::InCluster).await;
        }
        self.load(
            "--kubeconfig",
            Origin::Kubeconfig { path: self.kubeconfig.clone(), context: self.context.clone() },
        )
        .await
    }

    async fn load(&self, option: &str, origin: Origin) -> Result<Target, CliError> {
        Target::load_origin(&origin, self.allowed()).await.map_err(|error| CliError::usage(option, error))
    }

    fn allowed(&self) -> AllowedTargets {
        if self.i_own_this_cluster { AllowedTargets::Anywhere } else { AllowedTargets::Loopback }
    }

    fn endpoint(&self, target: Target, side: Side, lifecycle: &Lifecycle) -> Result<Endpoint, CliError> {
        let options = ClientOptions {
            wire: if self.http1 { HttpVersion::Http1 } else { HttpVersion::Http2 },
            connections: self.connections.get(),
            encoding: if self.gzip { Encoding::Gzip } else { Encoding::Identity },
        };
        let own = self.pid.iter().filter(|pid| pid.side == side);
        let mut pids: Vec<_> = own.map(|argument| argument.pid).collect();
        if !cfg!(target_os = "linux") && !pids.is_empty() {
            tracing::warn!("--pid needs Linux; the CPU time and memory of processes are left out");
            pids.clear();
        }
        for pid in &pids {
            pid.usage().map_err(|error| CliError::usage("--pid", error))?;
        }
        let name = target.authority().to_owned();
        Ok(Endpoint {
            name,
            target,
            pids,
            writes: None,
            other_side: None,
            client_options: options,
            lifecycle: lifecycle.clone(),
        })
    }
}

fn kubeconfig(path: &Path) -> Origin {
    Origin::Kubeconfig { path: Some(path.to_owned()), context: None }
}

impl FromStr for PidArgument {
    type Err = InvalidPid;

    fn from_str(text: &str) -> Result<Self, InvalidPid> {
        let (side, pid) = match text.split_once(':') {
            Some(("a", pid)) => (Side::A, pid),
            Some(("b", pid)) => (Side::B, pid),
            Some(_) => return Err(InvalidPid),
            None => (Side::Only, text),
        };
        Ok(Self { side, pid: ServerPid(pid.parse().map_err(|_| InvalidPid)?) })
    }
}

impl PlanArguments {
    /// A plan for each rate, without bursts.
    pub(super) fn plans(&self) -> Vec<Plan> {
        self.rate.iter().map(|rate| Plan { most: self.count, ..Plan::steady(*rate, self.duration) }).collect()
    }
}

impl TokenArguments {
    /// Reads the tokens file. Returns no tokens without `--tokens`.
    pub(super) fn read(&self) -> Result<Vec<String>, CliError> {
        let Some(path) = &self.tokens else { return Ok(Vec::new()) };
        let text = weir_daemon::text::read(path).map_err(|error| CliError::usage("--tokens", error))?;
        let tokens: Vec<_> = text.lines().map(str::trim).filter(|token| !token.is_empty()).collect();
        if tokens.is_empty() {
            return Err(CliError::Usage(format!("--tokens: {} contains no tokens", path.display())));
        }
        Ok(tokens.into_iter().map(str::to_owned).collect())
    }
}

/// Parses a non-zero interval.
pub(super) fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = parse::duration(text)?;
    if interval.is_zero() { Err("the interval must be longer than zero".to_owned()) } else { Ok(interval) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::saved_text::windows_forms;

    #[test]
    fn a_tokens_file_may_come_from_windows() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let arguments = TokenArguments { tokens: Some(file.path().to_owned()) };
        for bytes in windows_forms("a\n\nb\n") {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(arguments.read().unwrap(), ["a", "b"]);
        }
    }
}
