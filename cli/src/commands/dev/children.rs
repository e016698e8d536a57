//! Supervises the child processes of `weir dev`: shard nodes and proxies on loopback, with certificates from
//! a per-run CA. A child that exits is restarted on the same address, but a usage error fails the start.
//! Each reads a pipe that `weir dev` holds, so all exit when it does, however it ends.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tracing::{info, warn};
use weir_daemon::Lifecycle;
use weir_peer::certs;

use crate::admin_client;
use crate::error::CliError;
use crate::output::{announce, write_unescaped};
use crate::report::status::StatusReport;

/// Below the ephemeral port range, so that a restarted child finds its port free.
const PORTS: std::ops::Range<u16> = 20_000..32_000;
/// Delay before restarting a child.
const RESTART_BACKOFF: Duration = Duration::from_millis(200);
/// The time between two looks at the status of a child that has started.
const STATUS_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for a child to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(45);
/// The exit code of a usage error.
const USAGE_EXIT_CODE: i32 = 2;

/// Process counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProcessCounts {
    /// Number of shards.
    pub(crate) shards: u16,
    /// Shard nodes per shard.
    pub(crate) replicas: u16,
    /// Number of proxies.
    pub(crate) proxies: u16,
}

/// Options for the child processes.
#[derive(Clone, Debug)]
pub(crate) struct ChildOptions {
    /// Where certificates are written.
    pub(crate) directory: PathBuf,
    /// The first proxy's address; port 0 takes a free one.
    pub(crate) listen: SocketAddr,
    /// Path of the first proxy's client kubeconfig. The others append `.1`, `.2`, … to it.
    pub(crate) client_kubeconfig: PathBuf,
    /// Extra arguments for every child: upstream, mirrors and logging.
    pub(crate) common: Vec<String>,
    /// Extra arguments for every shard node.
    pub(crate) shard_arguments: Vec<String>,
    /// Extra arguments for every proxy.
    pub(crate) proxy_arguments: Vec<String>,
}

/// The command line and readiness of one child, kept across restarts.
#[derive(Debug)]
struct ChildSpec {
    /// Display name.
    name: String,
    listen: String,
    admin: SocketAddr,
    arguments: Vec<String>,
    ready: watch::Sender<bool>,
}

/// Holds the chosen ports until all are chosen, so that no two children get the same.
#[derive(Default)]
struct Ports(Vec<TcpListener>);

/// The children.
#[derive(Debug)]
pub(crate) struct Children {
    specs: Vec<Arc<ChildSpec>>,
    /// Set when any child has exited with a usage error.
    rejected: watch::Sender<bool>,
    /// Where the first proxy listens.
    pub(crate) address: SocketAddr,
}

impl Children {
    /// Starts all children, each supervised by a task of `lifecycle`. `proxy_admin` is for the first proxy.
    pub(crate) fn start(
        counts: ProcessCounts,
        options: &ChildOptions,
        proxy_admin: Option<SocketAddr>,
        lifecycle: &Lifecycle,
    ) -> anyhow::Result<Self> {
        let certificates = options.directory.join("certs");
        certs::write_trial(&certificates, usize::from(counts.shards)).context("generate certificates")?;
        let mut ports = Ports::default();
        let nodes = (0..counts.replicas).flat_map(|_| 0..counts.shards);
        let nodes: Vec<(u16, SocketAddr)> =
            nodes.map(|shard| Ok((shard, ports.choose()?))).collect::<anyhow::Result<_>>()?;
        let mut node_flags = Vec::new();
        for (shard, address) in &nodes {
            node_flags.extend(["--node".to_owned(), format!("{shard}/{}={address}", counts.shards)]);
        }
        let mut specs = Vec::new();
        for (shard, address) in nodes {
            let position = format!("{shard}/{}", counts.shards);
            let first = ["shard", "--shard", &position, "--listen", &address.to_string()].map(str::to_owned);
            let certificate = format!("shard-{shard}");
            let peer_flags = peer_flags(&certificates, &certificate);
            let arguments =
                [first.to_vec(), node_flags.clone(), peer_flags, options.shard_arguments.clone()].concat();
            specs.push(options.spec(
                format!("shard {position}"),
                address.to_string(),
                ports.choose()?,
                arguments,
            ));
        }
        let mut first = None;
        for proxy in 0..counts.proxies {
            let is_first = proxy == 0;
            let address = ports.given_or_free(is_first.then_some(options.listen))?;
            let admin = ports.given_or_free(proxy_admin.filter(|_| is_first))?;
            if is_first && proxy_admin.is_some() {
                announce(&format!("admin: http://{admin}"));
            }
            first = first.or(Some(address));
            let client_kubeconfig =
                numbered_kubeconfig(&options.client_kubeconfig, proxy).display().to_string();
            let arguments =
                ["proxy", "--listen", &address.to_string(), "--write-kubeconfig", &client_kubeconfig];
            let arguments = arguments.map(str::to_owned).to_vec();
            let peer_flags = peer_flags(&certificates, "proxy");
            let arguments =
                [arguments, node_flags.clone(), peer_flags, options.proxy_arguments.clone()].concat();
            specs.push(options.spec("proxy".to_owned(), format!("https://{address}"), admin, arguments));
        }
        let specs: Vec<Arc<ChildSpec>> = specs.into_iter().map(Arc::new).collect();
        drop(ports);
        let rejected = watch::Sender::new(false);
        for spec in &specs {
            let (spec, stop, rejected) = (spec.clone(), lifecycle.clone(), rejected.clone());
            lifecycle
                .spawn(format!("child {}", spec.name), async move { spec.supervise(&stop, &rejected).await });
        }
        Ok(Self { specs, rejected, address: first.context("there is no proxy")? })
    }

    /// Waits until every child is ready and every proxy has reached every node, or until a child has exited with a
    /// usage error.
    pub(crate) async fn ready(&self) -> Result<(), CliError> {
        let all_ready = async {
            for spec in &self.specs {
                // Cannot fail: the spec owns the sender.
                let _ = spec.ready.subscribe().wait_for(|ready| *ready).await;
            }
            for spec in &self.specs {
                while !spec.is_serving().await {
                    tokio::time::sleep(STATUS_INTERVAL).await;
                }
            }
        };
        let mut rejected = self.rejected.subscribe();
        tokio::select! {
            biased;
            _ = rejected.wait_for(|rejected| *rejected) => {
                Err(CliError::Usage("a child process cannot start; its message is above".to_owned()))
            }
            () = all_ready => Ok(()),
        }
    }
}

impl ChildOptions {
    fn spec(&self, name: String, listen: String, admin: SocketAddr, mut arguments: Vec<String>) -> ChildSpec {
        arguments.extend(["--admin".to_owned(), admin.to_string(), "--until-stdin-ends".to_owned()]);
        arguments.extend(self.common.clone());
        ChildSpec { name, listen, admin, arguments, ready: watch::Sender::new(false) }
    }
}

/// The client kubeconfig of a proxy, given that of the first.
pub(super) fn numbered_kubeconfig(first: &Path, proxy: u16) -> PathBuf {
    let mut name = first.as_os_str().to_owned();
    if proxy > 0 {
        name.push(format!(".{proxy}"));
    }
    name.into()
}

impl ChildSpec {
    /// A proxy prints `ready:` once it listens, which can be before it has sessions with the nodes.
    async fn is_serving(&self) -> bool {
        let status =
            admin_client::fetch::<StatusReport>(&admin_client::address_of(self.admin), "/status").await;
        status.is_ok_and(|status| status.ready && status.unreachable_nodes.is_empty())
    }

    /// Restarts the child until shutdown, then waits for it to exit.
    async fn supervise(&self, lifecycle: &Lifecycle, rejected: &watch::Sender<bool>) {
        let stop = lifecycle.token();
        while !stop.is_cancelled() {
            match self.spawn() {
                Ok(child) => self.monitor(child, lifecycle, rejected).await,
                Err(error) => warn!(child = %self.name, %error, "cannot start a child process"),
            }
            // The loop condition checks for cancellation.
            let _ = stop.run_until_cancelled(tokio::time::sleep(RESTART_BACKOFF)).await;
        }
    }

    fn spawn(&self) -> std::io::Result<Child> {
        let program = std::env::current_exe()?;
        let mut command = Command::new(program);
        command.args(&self.arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        command.spawn()
    }

    /// Monitors one run of the child, until it exits or shutdown stops it.
    async fn monitor(&self, mut child: Child, lifecycle: &Lifecycle, rejected: &watch::Sender<bool>) {
        let Self { name, listen, admin, .. } = self;
        announce(&format!(
            "child: {name} pid {} listen {listen} admin {admin}",
            child.id().unwrap_or_default()
        ));
        // Closing this pipe makes the child exit.
        let stdin = child.stdin.take();
        let lines = child.stdout.take().map(|stdout| BufReader::new(stdout).lines());
        let read_output = async {
            let Some(mut lines) = lines else { return };
            while let Ok(Some(line)) = lines.next_line().await {
                if line.starts_with("ready: ") {
                    self.ready.send_replace(true);
                } else if line.starts_with('{') && !relay_audit_event(line).await {
                    // The child sees the closed pipe, and passes the reads that it has to audit.
                    return;
                }
            }
        };
        let result = async { tokio::join!(child.wait(), read_output).0 };
        if let Some(result) = lifecycle.token().run_until_cancelled(result).await {
            if result.as_ref().is_ok_and(|status| status.code() == Some(USAGE_EXIT_CODE)) {
                rejected.send_replace(true);
            } else {
                warn!(child = %name, ?result, "child process exited; restarting it");
            }
            self.ready.send_replace(false);
            return;
        }
        drop(stdin);
        match tokio::time::timeout(EXIT_TIMEOUT, child.wait()).await {
            Ok(result) => info!(child = %name, ?result, "child process exited"),
            Err(_) => warn!(child = %name, "child process did not exit in time; killing it"),
        }
    }
}

/// Prints a child's audit event, and returns whether that worked. A blocked output blocks the child's too.
async fn relay_audit_event(line: String) -> bool {
    let write = move || write_unescaped((line + "\n").as_bytes());
    matches!(tokio::task::spawn_blocking(write).await, Ok(Ok(())))
}

fn peer_flags(certificates: &Path, name: &str) -> Vec<String> {
    let file = |name: &str| certificates.join(name).display().to_string();
    let (certificate, key) = (file(&format!("{name}.crt")), file(&format!("{name}.key")));
    [
        ["--peer-ca".to_owned(), file("ca.crt")],
        ["--peer-cert".to_owned(), certificate],
        ["--peer-key".to_owned(), key],
    ]
    .concat()
}

impl Ports {
    /// Port 0 counts as not given, since a restarted child must get the same port.
    fn given_or_free(&mut self, given: Option<SocketAddr>) -> anyhow::Result<SocketAddr> {
        match given {
            Some(address) if address.port() != 0 => Ok(address),
            _ => self.choose(),
        }
    }

    /// A currently unused loopback address.
    fn choose(&mut self) -> anyhow::Result<SocketAddr> {
        for _ in 0..1_000 {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, rand::random_range(PORTS)));
            if let Ok(listener) = TcpListener::bind(address) {
                self.0.push(listener);
                return Ok(address);
            }
        }
        anyhow::bail!("no free port between {} and {}", PORTS.start, PORTS.end)
    }
}
