//! Options shared by the `weir bench` subcommands: target, connections and load.

use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use http::Uri;
use weir_bench::load::client::{ClientOptions, Encoding, HttpVersion};
use weir_bench::load::measure::Endpoints;
use weir_bench::load::run::{Endpoint, WriteTarget};
use weir_bench::load::schedule::{Plan, Rate};
use weir_bench::load::servers::ServerPid;
use weir_bench::load::target::{AllowedTargets, Target, TargetSource};
use weir_daemon::Lifecycle;

use crate::args::parse;
use crate::error::CliError;

/// The endpoints to measure and how to connect to them.
#[derive(Debug, Args)]
#[command(next_help_heading = "Target")]
pub(super) struct TargetArguments {
    /// Kubeconfig with the endpoint and credentials. Defaults to $KUBECONFIG, then ~/.kube/config.
    #[arg(long, value_name = "FILE", global = true, conflicts_with = "server")]
    kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use instead of the current one.
    #[arg(long, value_name = "NAME", global = true, conflicts_with = "server")]
    context: Option<String>,
    /// URL of the endpoint, instead of a kubeconfig, such as https://127.0.0.1:6443.
    #[arg(long, value_name = "URL", global = true)]
    server: Option<Uri>,
    /// Bearer token for --server. Other users of the machine can see it in the process list.
    #[arg(long, value_name = "TOKEN", global = true, requires = "server")]
    token: Option<String>,
    /// PEM file with the CA of --server. Defaults to the system's root certificates.
    #[arg(long, value_name = "FILE", global = true, requires = "server")]
    ca: Option<PathBuf>,
    /// Allow an endpoint that is not on loopback. Use it only on your own cluster: the load can take it down.
    #[arg(long, global = true)]
    i_own_this_cluster: bool,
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
    /// Send all writes to this compared endpoint. The CPU time that each endpoint spends on the writes while
    /// the other is measured is subtracted from its results.
    #[arg(long, value_name = "a|b", global = true, requires = "compare")]
    writes: Option<Side>,
    /// Send all writes to a third endpoint, given by this kubeconfig. No CPU time is subtracted.
    #[arg(long, value_name = "FILE", global = true, requires = "compare", conflicts_with = "writes")]
    writes_to: Option<PathBuf>,
    /// Number of alternating rounds for --compare. --duration is divided among them.
    #[arg(long, value_name = "N", global = true, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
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
    /// Requests per second, sent on a fixed schedule whether or not earlier ones have completed.
    #[arg(long, value_name = "N", default_value = "10")]
    pub(super) rate: Rate,
    /// Duration of each measurement.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse::duration)]
    pub(super) duration: Duration,
    /// Maximum number of requests per measurement.
    #[arg(long, value_name = "N")]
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
    pub(super) async fn endpoints(self, lifecycle: &Lifecycle) -> Result<Endpoints, CliError> {
        let is_compared = !self.compare.is_empty();
        if self.pid.iter().any(|pid| (pid.side == Side::Only) == is_compared) {
            return Err(CliError::Usage(
                "--pid: use a:PID or b:PID with --compare, and a plain PID otherwise".to_owned(),
            ));
        }
        if let [a, b] = &*self.compare {
            return self.compared(a, b, lifecycle).await;
        }
        let (option, source) = match &self.server {
            Some(url) => {
                let token = self.token.clone();
                let ca_file = self.ca.clone();
                ("--server", TargetSource::Server { url: url.clone(), token, ca_file })
            }
            None => {
                let path = self.kubeconfig.clone();
                let context = self.context.clone();
                ("--kubeconfig", TargetSource::Kubeconfig { path, context })
            }
        };
        Ok(Endpoints::One(self.endpoint(option, source, Side::Only, lifecycle).await?))
    }

    async fn compared(&self, a: &Path, b: &Path, lifecycle: &Lifecycle) -> Result<Endpoints, CliError> {
        let source = |path: &Path| TargetSource::Kubeconfig { path: Some(path.to_owned()), context: None };
        let mut a = self.endpoint("--compare", source(a), Side::A, lifecycle).await?;
        let mut b = self.endpoint("--compare", source(b), Side::B, lifecycle).await?;
        a.name = format!("A {}", a.name);
        b.name = format!("B {}", b.name);
        let writes = |target: &Target, pids: &[ServerPid]| {
            Some(Arc::new(WriteTarget { target: target.clone(), pids: pids.to_vec() }))
        };
        if let Some(side) = self.writes {
            let target = if side == Side::A { &a.target } else { &b.target };
            a.writes = writes(target, &b.pids);
            b.writes = writes(target, &a.pids);
        }
        if let Some(path) = &self.writes_to {
            let third = self.endpoint("--writes-to", source(path), Side::Only, lifecycle).await?;
            a.writes = writes(&third.target, &[]);
            b.writes = writes(&third.target, &[]);
        }
        Ok(Endpoints::Two { a, b, rounds: self.rounds })
    }

    async fn endpoint(
        &self,
        option: &str,
        source: TargetSource,
        side: Side,
        lifecycle: &Lifecycle,
    ) -> Result<Endpoint, CliError> {
        let allowed =
            if self.i_own_this_cluster { AllowedTargets::Anywhere } else { AllowedTargets::Loopback };
        let options = ClientOptions {
            wire: if self.http1 { HttpVersion::Http1 } else { HttpVersion::Http2 },
            connections: self.connections.get(),
            encoding: if self.gzip { Encoding::Gzip } else { Encoding::Identity },
        };
        let own = self.pid.iter().filter(|pid| pid.side == side);
        let pids: Vec<_> = own.map(|argument| argument.pid).collect();
        for pid in &pids {
            pid.usage().map_err(|error| CliError::usage("--pid", error))?;
        }
        let target = Target::load(&source, allowed).await.map_err(|error| CliError::usage(option, error))?;
        let name = target.authority().to_owned();
        Ok(Endpoint { name, target, pids, writes: None, manner: options, lifecycle: lifecycle.clone() })
    }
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
    /// The plan for these options, without bursts.
    pub(super) fn plan(&self) -> Plan {
        Plan { rate: self.rate, duration: self.duration, most: self.count, burst: NonZeroU32::MIN }
    }
}

impl TokenArguments {
    /// Reads the tokens file. Returns no tokens without `--tokens`.
    pub(super) fn read(&self) -> Result<Vec<String>, CliError> {
        let Some(path) = &self.tokens else { return Ok(Vec::new()) };
        let text = std::fs::read_to_string(path).map_err(|error| CliError::usage("--tokens", error))?;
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
