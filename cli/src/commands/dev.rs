//! `weir dev`: runs weir for experiments, against the embedded simulator with a churning cluster or against a
//! real cluster. It runs in one process like `weir serve`, or as separate shard node and proxy processes. All
//! communication with upstream and between processes is real: TLS, HTTP/2, tokens and access reviews.

mod children;
mod simulated;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use http::Uri;
use weir_sim::{Churn, ChurnHandle, ChurnShape, ClusterConfig, Sim, SimConfig};

use self::children::{Children, Shape, Told};
use self::simulated::{Cluster, TOKEN, define_gauges};
use crate::args::common::FeedArguments;
use crate::commands::serve::here;
use crate::error::CliError;
use crate::process::{ListenArguments, Process, print_ready};

/// Events that the simulated cluster retains: at least several minutes at the default rate.
const KEPT_EVENTS: usize = 50_000;

/// The resources that the simulated cluster changes.
const SIMULATED: [&str; 4] = ["pods", "nodes", "configmaps", "gauges.metering.weir.test"];

/// Arguments of `weir dev`.
#[derive(Debug, Args)]
pub(crate) struct DevArguments {
    /// Random seed of the simulated cluster's contents and changes.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Number of simulated apiservers, each with its own watch cache.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=9))]
    instances: u8,
    /// Changes per second in the simulated cluster.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    changes: u32,
    /// Number of simulated pods. Other objects are created in proportion.
    #[arg(long, value_name = "N", default_value_t = 200)]
    pods: usize,
    /// Use the cluster of this kubeconfig instead of a simulated one. Requires --proxies.
    #[arg(long, value_name = "FILE", requires = "proxies")]
    kubeconfig: Option<PathBuf>,
    /// URL of a kube-apiserver instance of that cluster; repeat for each.
    #[arg(long, value_name = "URL", requires = "kubeconfig")]
    upstream: Vec<Uri>,
    /// Number of shards per mirror.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=256))]
    shards: u16,
    /// Run each shard as this many shard node processes. Requires --proxies.
    #[arg(long, value_name = "N", requires = "proxies", value_parser = clap::value_parser!(u16).range(1..=9))]
    replicas: Option<u16>,
    /// Number of proxy processes. The first uses --listen; each writes a kubeconfig: FILE, FILE.1, …
    #[arg(long, value_name = "N", requires = "replicas", value_parser = clap::value_parser!(u16).range(1..=9))]
    proxies: Option<u16>,
    #[command(flatten)]
    feeds: FeedArguments,
    #[command(flatten)]
    listen: ListenArguments,
}

/// The upstream behind weir.
enum Front {
    /// A simulated cluster and its churn task.
    Simulated(Cluster, ChurnHandle),
    /// A real cluster.
    Real,
}

/// Serves until shutdown.
pub(crate) async fn dev(mut arguments: DevArguments) -> Result<(), CliError> {
    arguments.mirror_the_simulated();
    let process = Process::begin("dev", &arguments.listen.common)?;
    let front = match &arguments.kubeconfig {
        Some(_) => Front::Real,
        None => arguments.simulate().await?,
    };
    let directory = std::env::temp_dir().join(format!("weir-dev-{}", std::process::id()));
    let written = match &arguments.listen.write_kubeconfig {
        Some(path) => path.clone(),
        None => directory.join("weir.kubeconfig"),
    };
    let address = match (&front, arguments.processes()) {
        (_, Some(_)) if arguments.listen.listen_h2c.is_some() => {
            return Err(CliError::Usage("--listen-h2c: not with --proxies".to_owned()));
        }
        (_, Some(_)) if arguments.listen.audit.has_sink() => {
            return Err(CliError::Usage("--audit-…: not with --proxies, which would share one".to_owned()));
        }
        (_, Some(shape)) => {
            let told = arguments.told((&directory, &written), &front);
            let children = Children::start(shape, &told, &process.lifecycle);
            let children = children.map_err(|error| CliError::failed("start the processes", error))?;
            let ready = async {
                children.ready().await;
                Ok(())
            };
            // A shutdown during startup also stops the children.
            if process.start(ready).await?.is_some() {
                process.readiness.started();
            }
            children.address
        }
        (Front::Simulated(cluster, _), None) => {
            let upstream = cluster.upstream(&process.lifecycle).await?;
            let listen = ListenArguments { write_kubeconfig: Some(written.clone()), ..arguments.listen };
            let serve = listen.serve(&process, (upstream, here(arguments.shards, arguments.feeds.tick)));
            process.start(serve).await?.unwrap_or(listen.listen)
        }
        (Front::Real, None) => {
            return Err(CliError::Usage("--kubeconfig: needs --replicas and --proxies".to_owned()));
        }
    };
    if !process.lifecycle.is_stopping() {
        print_ready(address);
        say_commands(address, &written, &front);
    }
    let ended = process.run().await;
    if let Front::Simulated(cluster, changes) = front {
        changes.stop().await;
        cluster.stop().await;
    }
    if let Err(error) = std::fs::remove_dir_all(&directory) {
        tracing::debug!(%error, "left files behind");
    }
    ended
}

// === impl DevArguments ===

impl DevArguments {
    /// Mirrors the simulated resources from the start, so that a new user's first command is served from a
    /// mirror. A single list would otherwise be passed through.
    fn mirror_the_simulated(&mut self) {
        let mirror = &mut self.listen.common.mirror;
        if self.kubeconfig.is_none() && mirror.is_empty() {
            *mirror = SIMULATED.map(str::to_owned).into();
        }
    }

    /// Starts a simulated cluster.
    async fn simulate(&self) -> Result<Front, CliError> {
        let sim = self.simulation();
        sim.with(define_gauges)
            .map_err(|status| CliError::failed("define the custom resource", anyhow!(status.message)))?;
        let churn = sim.with(|cluster| Churn::fill(cluster, self.seed, self.shape()));
        let cluster = Cluster::start(&sim, self.instances).await?;
        let changes = sim.run_churn(churn, Duration::from_secs(1) / self.changes);
        Ok(Front::Simulated(cluster, changes))
    }

    fn simulation(&self) -> Sim {
        Sim::new(SimConfig {
            cluster: ClusterConfig {
                seed: self.seed,
                instances: usize::from(self.instances),
                kept_events: Some(KEPT_EVENTS),
                ..ClusterConfig::default()
            },
            ..SimConfig::default()
        })
    }

    fn shape(&self) -> ChurnShape {
        ChurnShape {
            nodes: self.pods.div_ceil(20),
            namespaces: 3,
            pods: self.pods,
            config_maps: self.pods.div_ceil(4),
            gauges: self.pods.div_ceil(5),
        }
    }

    /// The process counts; `None` in single-process mode.
    fn processes(&self) -> Option<Shape> {
        Some(Shape { shards: self.shards, replicas: self.replicas?, proxies: self.proxies? })
    }

    /// The options for the child processes.
    fn told(&self, (directory, written): (&Path, &Path), front: &Front) -> Told {
        let (kubeconfig, urls) = match front {
            Front::Simulated(cluster, _) => (cluster.kubeconfig(), cluster.urls()),
            Front::Real => {
                let urls = self.upstream.iter().map(Uri::to_string).collect();
                (self.kubeconfig.clone().unwrap_or_default(), urls)
            }
        };
        let mut common = vec!["--kubeconfig".to_owned(), kubeconfig.display().to_string()];
        common.extend(urls.into_iter().flat_map(|url| ["--upstream".to_owned(), url]));
        let ListenArguments { common: shared, tls, listen, drain, proof_limit, door, rights, .. } =
            &self.listen;
        if !shared.mirror.is_empty() {
            common.extend(["--mirror".to_owned(), shared.mirror.join(",")]);
        }
        let lasting = |name: &str, time: Duration| [name.to_owned(), format!("{}ms", time.as_millis())];
        common.extend(lasting("--idle", shared.idle));
        if let Some(bytes) = shared.memory_limit {
            common.extend(["--memory-limit".to_owned(), bytes.to_string()]);
        }
        let flags = [("--log-json", shared.log_json), ("--core-dumps", shared.core_dumps)];
        common.extend(flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| (*flag).to_owned()));
        let times = [
            lasting("--drain", *drain),
            lasting("--proof-limit", *proof_limit),
            lasting("--recheck-limit", rights.recheck_limit),
            ["--recheck-rate".to_owned(), rights.recheck_rate.to_string()],
        ];
        let tick = self.feeds.tick.iter();
        let of_shards = tick.flat_map(|namespace| ["--tick".to_owned(), namespace.to_string()]).collect();
        Told {
            directory: directory.to_owned(),
            listen: *listen,
            written: written.to_owned(),
            common,
            of_shards,
            of_proxies: tls
                .written()
                .into_iter()
                .chain(times.into_iter().chain(door.told()).flatten())
                .collect(),
        }
    }
}

/// Prints example commands to run in another terminal.
#[expect(clippy::print_stdout, reason = "what the command is for")]
fn say_commands(address: SocketAddr, kubeconfig: &Path, front: &Front) {
    let curl = format!("curl -sk -H 'Authorization: Bearer {TOKEN}'");
    println!("\nin another terminal:\n");
    println!("  kubectl --kubeconfig {} get pods -A --watch", kubeconfig.display());
    let Front::Simulated(..) = front else { return };
    println!("  {curl} -i 'https://{address}/api/v1/pods?resourceVersion=0&limit=1' | head -c 600");
    println!(
        "  {curl} \"https://{address}/apis/metering.weir.test/v1/gauges?resourceVersion=0&\
         shardSelector=shardRange(object.metadata.uid,'0x0','0x8000000000000000')\" | head -c 600\n"
    );
}
