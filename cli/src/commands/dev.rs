//! `weir dev`: runs weir for experiments, against the embedded simulator with a churning cluster or against a
//! real cluster. It runs in one process like `weir serve`, or as separate shard node and proxy processes. All
//! communication with upstream and between processes is real: TLS, HTTP/2, tokens and access reviews.

mod agents;
mod children;
mod simulated;

use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use http::Uri;
use tempfile::TempDir;
use weir_daemon::Destination;
use weir_proxy::UpstreamAuthorizers;
use weir_sim::{Churn, ChurnHandle, ChurnShape, Cluster, ClusterConfig, Sim, SimConfig};

use self::agents::Agents;
use self::children::{ChildOptions, Children, ProcessCounts, numbered_kubeconfig};
use self::simulated::{SimulatedCluster, TOKEN, define_bindings, define_gauges};
use crate::args::common::FeedArguments;
use crate::args::heading;
use crate::args::listen::ListenArguments;
use crate::error::CliError;
use crate::output::announce;
use crate::process::{Process, print_ready};
use crate::{assemble, client_kubeconfig, output};

/// Events that the simulated cluster retains: at least several minutes at the default rate.
const RETAINED_EVENTS: usize = 50_000;

/// Enough reads per second to outnumber weir's own requests after a few seconds.
const DEFAULT_READS: u32 = 10;

/// The resources that the simulated cluster changes.
const SIMULATED_RESOURCES: [&str; 4] = ["pods", "nodes", "configmaps", "gauges.metering.weir.test"];

const EXAMPLES: &str = "\
Examples:
  # Start a simulated cluster and weir. It prints kubectl and curl commands to try.
  weir dev

  # Run two shards with two replicas each, and a proxy, as separate processes.
  weir dev --shards 2 --replicas 2 --proxies 1 --admin 127.0.0.1:9090";

/// Arguments of `weir dev`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("mirror", |flag| flag.help(mirror_help())))]
pub(crate) struct DevArguments {
    /// Random seed of the simulated cluster's contents and changes.
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(help_heading = heading::SIMULATION)]
    seed: u64,
    /// Number of simulated apiservers, each with its own watch cache.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=9))]
    #[arg(help_heading = heading::SIMULATION)]
    instances: u8,
    /// Changes per second in the simulated cluster.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    #[arg(help_heading = heading::SIMULATION)]
    changes: u32,
    /// Lists per second that simulated node agents send through weir. Defaults to 10 with --admin and without
    /// --mirror, and otherwise to 0.
    #[arg(long, value_name = "N", conflicts_with = "kubeconfig", value_parser = clap::value_parser!(u32).range(0..=1_000))]
    #[arg(help_heading = heading::SIMULATION)]
    reads: Option<u32>,
    /// Number of simulated pods. Other objects are created in proportion.
    #[arg(long, value_name = "N", default_value_t = 200)]
    #[arg(help_heading = heading::SIMULATION)]
    pods: usize,
    /// Use the cluster of this kubeconfig instead of a simulated one. Requires --proxies.
    #[arg(long, value_name = "FILE", requires = "proxies")]
    #[arg(help_heading = heading::PROCESSES)]
    kubeconfig: Option<PathBuf>,
    /// URL of a kube-apiserver instance of that cluster; repeat for each.
    #[arg(long, value_name = "URL", requires = "kubeconfig")]
    #[arg(help_heading = heading::PROCESSES)]
    upstream: Vec<Uri>,
    /// Number of shards per mirror.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=256))]
    #[arg(help_heading = heading::MIRRORS)]
    shards: u16,
    /// Run each shard as this many shard node processes. Requires --proxies.
    #[arg(long, value_name = "N", default_value_t = 1, requires = "proxies")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=9))]
    #[arg(help_heading = heading::PROCESSES)]
    replicas: u16,
    /// Number of proxy processes. The first uses --listen and --admin; each writes a kubeconfig: FILE, FILE.1, …
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=9))]
    #[arg(help_heading = heading::PROCESSES)]
    proxies: Option<u16>,
    #[command(flatten)]
    feeds: FeedArguments,
    #[command(flatten)]
    listen: ListenArguments,
}

/// The upstream behind weir.
enum Backend {
    /// A simulated cluster and its churn task.
    Simulated(SimulatedCluster, ChurnHandle),
    /// A real cluster.
    Real,
}

/// The help of `--mirror`, whose default differs from that of the other commands.
fn mirror_help() -> String {
    format!(
        "Mirror only these resources, named as for kubectl, and load them before reporting ready. A value replaces the \
         default, which is {}. With --kubeconfig, the default is that of weir serve",
        SIMULATED_RESOURCES.join(",")
    )
}

/// Creates the directory for the run's kubeconfigs and certificates. Only its owner can enter it, so that nobody else
/// can put a link into it. Dropping it removes the files, also after an error.
fn create_scratch() -> Result<TempDir, CliError> {
    let created = std::fs::create_dir_all(std::env::temp_dir()).and_then(|()| {
        tempfile::Builder::new().prefix("weir-dev-").permissions(Permissions::from_mode(0o700)).tempdir()
    });
    created.map_err(|error| CliError::failed("create a temporary directory", error))
}

/// Serves until shutdown.
pub(crate) async fn dev(mut arguments: DevArguments) -> Result<(), CliError> {
    let agents = arguments.agents();
    arguments.default_mirrors();
    arguments.default_authorizers();
    // A process that only supervises has no mirrors or requests to show, so the first proxy gets its admin address.
    let proxy_admin = if arguments.proxies.is_some() { arguments.listen.common.admin.take() } else { None };
    client_kubeconfig::prepare(&arguments.listen);
    let process = Process::init("dev", &arguments.listen.common)?;
    let scratch = create_scratch()?;
    let directory = scratch.path();
    let backend = match &arguments.kubeconfig {
        Some(_) => Backend::Real,
        None => arguments.simulate(directory).await?,
    };
    // A stream gets a copy: the examples need a file, and a child process has another standard output.
    let stream = arguments.listen.write_kubeconfig.take_if(|path| is_stream(path));
    let client_kubeconfig = match &arguments.listen.write_kubeconfig {
        Some(path) => path.clone(),
        None => directory.join("weir.kubeconfig"),
    };
    let address = match (&backend, arguments.processes()) {
        (_, Some(counts)) => {
            check_proxy_flags(&arguments.listen)?;
            check_numbered_kubeconfigs(&client_kubeconfig, counts.proxies)?;
            let options = arguments.child_options(directory, &client_kubeconfig, &backend);
            let children = Children::start(counts, &options, proxy_admin, &process.lifecycle);
            let children = children.map_err(|error| CliError::failed("start the processes", error))?;
            // A shutdown during startup also stops the children.
            if process.start(children.ready()).await?.is_some() {
                process.readiness.started();
            }
            children.address
        }
        (Backend::Simulated(cluster, _), None) => {
            let upstream = cluster.upstream(&process.lifecycle).await?;
            let listen =
                ListenArguments { write_kubeconfig: Some(client_kubeconfig.clone()), ..arguments.listen };
            let backing = assemble::local_backing(arguments.shards, arguments.feeds.tick);
            let serve = assemble::serve_clients(&process, &listen, upstream, backing, None);
            process.start(serve).await?.unwrap_or(listen.listen)
        }
        (Backend::Real, None) => {
            return Err(CliError::Usage("--kubeconfig: needs --proxies".to_owned()));
        }
    };
    if let Some(stream) = stream.filter(|_| !process.lifecycle.is_stopping()) {
        process.start(copy_kubeconfig(&client_kubeconfig, &stream)).await?;
    }
    if !process.lifecycle.is_stopping() {
        if let Some(agents) = agents {
            agents.start(&client_kubeconfig, &process).await?;
        }
        print_ready(address);
        print_examples(address, &client_kubeconfig, &backend);
    }
    let result = process.run().await;
    if let Backend::Simulated(cluster, changes) = backend {
        changes.stop().await;
        cluster.stop().await;
    }
    result
}

fn is_stream(path: &Path) -> bool {
    matches!(Destination::of(path), Ok(Destination::Stdout | Destination::Stderr | Destination::Special))
}

async fn copy_kubeconfig(file: &Path, stream: &Path) -> Result<(), CliError> {
    let text =
        std::fs::read_to_string(file).map_err(|error| CliError::failed("read the kubeconfig", error))?;
    client_kubeconfig::write_text(stream, text).await
}

/// Rejects the flags that several proxies cannot share.
fn check_proxy_flags(listen: &ListenArguments) -> Result<(), CliError> {
    if listen.listen_h2c.is_some() {
        return Err(CliError::Usage("--listen-h2c: cannot be used with --proxies".to_owned()));
    }
    if listen.audit.has_sink() {
        return Err(CliError::Usage("--audit-…: cannot be used with --proxies".to_owned()));
    }
    Ok(())
}

/// The user has not named the files of the further proxies, so a link or a pipe in their place gets no credentials.
fn check_numbered_kubeconfigs(first: &Path, proxies: u16) -> Result<(), CliError> {
    for path in (1..proxies).map(|proxy| numbered_kubeconfig(first, proxy)) {
        if path.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
            return Err(CliError::Usage(format!(
                "--write-kubeconfig: {} is not a regular file; remove it, or choose another name",
                path.display()
            )));
        }
        client_kubeconfig::require_replaceable(&path)?;
    }
    Ok(())
}

impl DevArguments {
    /// Mirrors the simulated resources from the start, so that a new user's first command is served from a
    /// mirror. A single list would otherwise be passed through.
    fn default_mirrors(&mut self) {
        let mirror = &mut self.listen.common.mirror;
        if self.kubeconfig.is_none() && mirror.is_empty() {
            *mirror = SIMULATED_RESOURCES.map(str::to_owned).into();
        }
    }

    /// The simulator has no `/flagz`. Its only user is in `system:masters`, so it decides as RBAC would.
    fn default_authorizers(&mut self) {
        let authorizers = &mut self.listen.authorization.upstream_authorizers;
        if self.kubeconfig.is_none() && *authorizers == UpstreamAuthorizers::Auto {
            *authorizers = UpstreamAuthorizers::Rbac;
        }
    }

    /// By default, agents run only if there is a page to show them, and the user has not chosen the mirrors.
    fn agents(&self) -> Option<Agents> {
        let common = &self.listen.common;
        let is_shown = self.kubeconfig.is_none() && common.admin.is_some() && common.mirror.is_empty();
        let reads_per_second = self.reads.unwrap_or(if is_shown { DEFAULT_READS } else { 0 });
        (reads_per_second > 0).then(|| Agents { nodes: self.churn_shape().nodes, reads_per_second })
    }

    /// Starts a simulated cluster, with its kubeconfig in `directory`.
    async fn simulate(&self, directory: &Path) -> Result<Backend, CliError> {
        let sim = self.simulation();
        sim.with(Cluster::use_wall_clock);
        sim.with(define_gauges)
            .map_err(|status| CliError::failed("define the custom resource", anyhow!(status.message)))?;
        sim.with(define_bindings);
        let churn = sim.with(|cluster| Churn::fill(cluster, self.seed, self.churn_shape()));
        let cluster = SimulatedCluster::start(&sim, self.instances, directory).await?;
        let changes = sim.run_churn(churn, Duration::from_secs(1) / self.changes);
        Ok(Backend::Simulated(cluster, changes))
    }

    fn simulation(&self) -> Sim {
        Sim::new(SimConfig {
            cluster: ClusterConfig {
                seed: self.seed,
                instances: usize::from(self.instances),
                kept_events: Some(RETAINED_EVENTS),
                ..ClusterConfig::default()
            },
            ..SimConfig::default()
        })
    }

    fn churn_shape(&self) -> ChurnShape {
        ChurnShape {
            nodes: self.pods.div_ceil(20),
            namespaces: 3,
            pods: self.pods,
            config_maps: self.pods.div_ceil(4),
            gauges: self.pods.div_ceil(5),
        }
    }

    /// The process counts; `None` in single-process mode.
    fn processes(&self) -> Option<ProcessCounts> {
        Some(ProcessCounts { shards: self.shards, replicas: self.replicas, proxies: self.proxies? })
    }

    /// The options for the child processes.
    fn child_options(&self, directory: &Path, client_kubeconfig: &Path, backend: &Backend) -> ChildOptions {
        let (kubeconfig, urls) = match backend {
            Backend::Simulated(cluster, _) => (cluster.kubeconfig(), cluster.urls()),
            Backend::Real => {
                let urls = self.upstream.iter().map(Uri::to_string).collect();
                (self.kubeconfig.clone().unwrap_or_default(), urls)
            }
        };
        let mut common = vec!["--kubeconfig".to_owned(), kubeconfig.display().to_string()];
        common.extend(urls.into_iter().flat_map(|url| ["--upstream".to_owned(), url]));
        let ListenArguments { common: shared, listen, .. } = &self.listen;
        if !shared.mirror.is_empty() {
            common.extend(["--mirror".to_owned(), shared.mirror.join(",")]);
        }
        if !shared.preload.is_empty() {
            common.extend(["--preload".to_owned(), shared.preload.join(",")]);
        }
        common.extend(duration_flag("--idle", shared.idle));
        if let Some(bytes) = shared.memory_limit {
            common.extend(["--memory-limit".to_owned(), bytes.to_string()]);
        }
        common.extend(shared.logging.child_arguments());
        common.extend(shared.core_dumps.then(|| "--core-dumps".to_owned()));
        let tick = self.feeds.tick.iter();
        let shard_arguments =
            tick.flat_map(|namespace| ["--tick".to_owned(), namespace.to_string()]).collect();
        ChildOptions {
            directory: directory.to_owned(),
            listen: *listen,
            client_kubeconfig: client_kubeconfig.to_owned(),
            common,
            shard_arguments,
            proxy_arguments: self.proxy_arguments(),
        }
    }

    /// The arguments that only the proxies get.
    fn proxy_arguments(&self) -> Vec<String> {
        let ListenArguments { tls, drain, proof_limit, limits, authorization, .. } = &self.listen;
        let proxy_flags = [
            duration_flag("--drain", *drain),
            duration_flag("--shutdown-delay-duration", self.listen.shutdown_delay_duration),
            duration_flag("--recheck-interval", authorization.recheck_interval),
            duration_flag("--recheck-limit", authorization.recheck_limit),
            ["--recheck-rate".to_owned(), authorization.recheck_rate.to_string()],
            ["--upstream-authorizers".to_owned(), authorization.upstream_authorizers.to_string()],
        ];
        let proof_flag = proof_limit.map(|limit| duration_flag("--proof-limit", limit));
        let siblings_flag =
            self.listen.siblings.as_ref().map(|name| ["--siblings".to_owned(), name.to_string()]);
        let flags =
            proxy_flags.into_iter().chain(proof_flag).chain(siblings_flag).chain(limits.child_arguments());
        tls.child_arguments()
            .into_iter()
            .chain(flags.flatten())
            .chain(
                authorization.trust_authorization_config.then(|| "--trust-authorization-config".to_owned()),
            )
            .chain(self.listen.audit.child_arguments())
            .chain(self.listen.access_log.then(|| "--access-log".to_owned()))
            .collect()
    }
}

fn duration_flag(name: &str, time: Duration) -> [String; 2] {
    [name.to_owned(), format!("{}ms", time.as_millis())]
}

/// Prints example commands to run in another terminal.
fn print_examples(address: SocketAddr, kubeconfig: &Path, backend: &Backend) {
    let kubeconfig = output::shell_word(kubeconfig);
    let kubectl = format!("kubectl --kubeconfig {kubeconfig}");
    let curl = format!("curl -sk -H 'Authorization: Bearer {TOKEN}'");
    announce("\nin another terminal:\n");
    announce(&format!("  {kubectl} get pods -A --watch"));
    let Backend::Simulated(cluster, _) = backend else { return };
    announce(&format!("  {kubectl} create configmap hello --from-literal=a=b"));
    announce(&format!("  {curl} -i 'https://{address}/api/v1/pods?resourceVersion=0&limit=1' | head -c 600"));
    announce(&format!(
        "  {curl} \"https://{address}/apis/metering.weir.test/v1/gauges?resourceVersion=0&\
         shardSelector=shardRange(object.metadata.uid,'0x0','0x8000000000000000')\" | head -c 600\n"
    ));
    let direct = cluster.kubeconfig();
    let direct = output::shell_word(&direct);
    announce("to try a comparison, whose second kubeconfig leads directly to the simulated apiserver:\n");
    announce(&format!("  weir bench fill --i-own-this-cluster --kubeconfig {direct} --count 20"));
    announce(&format!(
        "  weir bench lists --i-own-this-cluster --compare {kubeconfig} {direct} --shape node --freshness any \
         --rate 10 --no-metrics\n"
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_owner_can_enter_the_scratch_directory() {
        let scratch = create_scratch().unwrap();
        assert_eq!(scratch.path().symlink_metadata().unwrap().permissions().mode() & 0o777, 0o700);
    }
}
