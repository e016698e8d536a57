//! Options shared by the `weir bench` subcommands: target, connections and load.

use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use http::Uri;
use weir_bench::load::client::{Encoding, Manner, Wire};
use weir_bench::load::measure::Endpoints;
use weir_bench::load::run::{Endpoint, Writes};
use weir_bench::load::schedule::{Plan, Rate};
use weir_bench::load::servers::ServerPid;
use weir_bench::load::target::{Reach, Source, Target};
use weir_daemon::Lifecycle;

use crate::args::parse;
use crate::error::CliError;

/// Whom, and how.
#[derive(Debug, Args)]
#[command(next_help_heading = "Target")]
pub(super) struct TargetArguments {
    /// The kubeconfig of the endpoint and of who asks. Without it and --server, $KUBECONFIG or ~/.kube/config.
    #[arg(long, value_name = "FILE", global = true, conflicts_with = "server")]
    kubeconfig: Option<PathBuf>,
    /// Another context of the kubeconfig than the current one.
    #[arg(long, value_name = "NAME", global = true, conflicts_with = "server")]
    context: Option<String>,
    /// The endpoint, instead of a kubeconfig: https://127.0.0.1:6443.
    #[arg(long, value_name = "URL", global = true)]
    server: Option<Uri>,
    /// The bearer token for --server. Other users of the machine can see it on the command line.
    #[arg(long, value_name = "TOKEN", global = true, requires = "server")]
    token: Option<String>,
    /// The CA of --server, in PEM. Without it, those of the system.
    #[arg(long, value_name = "FILE", global = true, requires = "server")]
    ca: Option<PathBuf>,
    /// Load an endpoint that is not on this machine. Only if you own it: this takes a cluster down as an attack does.
    #[arg(long, global = true)]
    i_own_this_cluster: bool,
    /// How many connections there are; more where open watches need them.
    #[arg(long, value_name = "N", global = true, default_value = "4")]
    connections: NonZeroUsize,
    /// Speak HTTP/1.1, where a connection carries one request at a time. Without it, HTTP/2.
    #[arg(long, global = true)]
    http1: bool,
    /// Take compressed answers, as client-go does.
    #[arg(long, global = true)]
    gzip: bool,
    /// A process of the server, whose processor time and memory are part of the figures; repeat it for each. With --compare,
    /// a:PID and b:PID.
    #[arg(long, value_name = "PID", global = true)]
    pid: Vec<SidedPid>,
    /// Measure two endpoints in turn, each a kubeconfig, and print ratios of the first to the second.
    #[arg(long, value_names = ["A", "B"], num_args = 2, global = true, conflicts_with_all = ["kubeconfig", "server", "context"])]
    compare: Vec<PathBuf>,
    /// Write to this one of the two, whoever is read: a or b. What the same writes cost each while the other one is read is
    /// taken off its figures.
    #[arg(long, value_name = "a|b", global = true, requires = "compare")]
    writes: Option<Side>,
    /// Write to a third endpoint, of this kubeconfig. Nothing is taken off: both pay for following the writes.
    #[arg(long, value_name = "FILE", global = true, requires = "compare", conflicts_with = "writes")]
    writes_to: Option<PathBuf>,
    /// In how many rounds --compare takes turns; --duration is for all of them.
    #[arg(long, value_name = "N", global = true, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
}

/// A server process and the compared endpoint that it belongs to.
#[derive(Clone, Copy, Debug)]
struct SidedPid {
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
#[error("the id of a process, with a: or b: before it where two endpoints are compared")]
struct NoPid;

/// How much.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Load")]
pub(super) struct PlanArguments {
    /// How many a second. They are due at fixed times, whatever becomes of those before.
    #[arg(long, value_name = "N", default_value = "10")]
    pub(super) rate: Rate,
    /// How long each row is measured.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse::duration)]
    pub(super) duration: Duration,
    /// How many at most.
    #[arg(long, value_name = "N")]
    pub(super) count: Option<u64>,
}

/// Who clients are.
#[derive(Debug, Args)]
pub(super) struct TokenArguments {
    /// A file with a bearer token a line; clients have them in turn. Without it all are the user of the target.
    #[arg(long, value_name = "FILE")]
    tokens: Option<PathBuf>,
}

// === impl TargetArguments ===

impl TargetArguments {
    /// Loads the endpoint, or both compared endpoints, with their server processes.
    pub(super) async fn endpoints(self, lifecycle: &Lifecycle) -> Result<Endpoints, CliError> {
        let is_compared = !self.compare.is_empty();
        if self.pid.iter().any(|pid| (pid.side == Side::Only) == is_compared) {
            return Err(CliError::Usage("--pid: a:PID and b:PID with --compare, PID without".to_owned()));
        }
        if let [a, b] = &*self.compare {
            return self.compared((a, b), lifecycle).await;
        }
        let source = match &self.server {
            Some(url) => {
                let (token, ca_file) = (self.token.clone(), self.ca.clone());
                ("--server", Source::Server { url: url.clone(), token, ca_file })
            }
            None => {
                let (path, context) = (self.kubeconfig.clone(), self.context.clone());
                ("--kubeconfig", Source::Kubeconfig { path, context })
            }
        };
        Ok(Endpoints::One(self.endpoint(source, Side::Only, lifecycle).await?))
    }

    async fn compared(&self, (a, b): (&Path, &Path), lifecycle: &Lifecycle) -> Result<Endpoints, CliError> {
        let source = |path: &Path| Source::Kubeconfig { path: Some(path.to_owned()), context: None };
        let mut a = self.endpoint(("--compare", source(a)), Side::A, lifecycle).await?;
        let mut b = self.endpoint(("--compare", source(b)), Side::B, lifecycle).await?;
        (a.name, b.name) = (format!("A {}", a.name), format!("B {}", b.name));
        let writes = |taker: &Endpoint, pids: &[ServerPid]| {
            Some(Arc::new(Writes { target: taker.target.clone(), pids: pids.to_vec() }))
        };
        if let Some(side) = self.writes {
            let taker = if side == Side::A { &a } else { &b };
            (a.writes, b.writes) = (writes(taker, &b.pids), writes(taker, &a.pids));
        }
        if let Some(path) = &self.writes_to {
            let taker = self.endpoint(("--writes-to", source(path)), Side::Only, lifecycle).await?;
            (a.writes, b.writes) = (writes(&taker, &[]), writes(&taker, &[]));
        }
        Ok(Endpoints::Two { a, b, rounds: self.rounds })
    }

    async fn endpoint(
        &self,
        (option, source): (&str, Source),
        side: Side,
        lifecycle: &Lifecycle,
    ) -> Result<Endpoint, CliError> {
        let reach = if self.i_own_this_cluster { Reach::Anywhere } else { Reach::Loopback };
        let manner = Manner {
            wire: if self.http1 { Wire::Http1 } else { Wire::Http2 },
            connections: self.connections.get(),
            encoding: if self.gzip { Encoding::Gzip } else { Encoding::Identity },
        };
        let own = self.pid.iter().filter(|pid| pid.side == side);
        let pids: Vec<_> = own.map(|sided| sided.pid).collect();
        for pid in &pids {
            pid.used().map_err(|error| CliError::usage("--pid", error))?;
        }
        let target = Target::load(&source, reach).await.map_err(|error| CliError::usage(option, error))?;
        let name = target.authority().to_owned();
        Ok(Endpoint { name, target, pids, writes: None, manner, lifecycle: lifecycle.clone() })
    }
}

// === impl SidedPid ===

impl FromStr for SidedPid {
    type Err = NoPid;

    fn from_str(text: &str) -> Result<Self, NoPid> {
        let (side, pid) = match text.split_once(':') {
            Some(("a", pid)) => (Side::A, pid),
            Some(("b", pid)) => (Side::B, pid),
            Some(_) => return Err(NoPid),
            None => (Side::Only, text),
        };
        Ok(Self { side, pid: ServerPid(pid.parse().map_err(|_| NoPid)?) })
    }
}

// === impl PlanArguments ===

impl PlanArguments {
    /// The plan for these options, without bursts.
    pub(super) fn plan(&self) -> Plan {
        Plan { rate: self.rate, duration: self.duration, most: self.count, burst: NonZeroU32::MIN }
    }
}

// === impl TokenArguments ===

impl TokenArguments {
    /// Reads the tokens file. Returns no tokens without `--tokens`.
    pub(super) fn read(&self) -> Result<Vec<String>, CliError> {
        let Some(path) = &self.tokens else { return Ok(Vec::new()) };
        let text = std::fs::read_to_string(path).map_err(|error| CliError::usage("--tokens", error))?;
        let tokens: Vec<_> = text.lines().map(str::trim).filter(|token| !token.is_empty()).collect();
        if tokens.is_empty() {
            return Err(CliError::Usage(format!("--tokens: there is none in {}", path.display())));
        }
        Ok(tokens.into_iter().map(str::to_owned).collect())
    }
}

/// Parses a non-zero interval.
pub(super) fn period(text: &str) -> Result<Duration, String> {
    let period = parse::duration(text)?;
    if period.is_zero() { Err("a period is longer than zero".to_owned()) } else { Ok(period) }
}
