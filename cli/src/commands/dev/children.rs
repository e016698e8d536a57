//! Supervises the child processes of `weir dev`: shard nodes and proxies on loopback, with certificates from
//! a per-run CA. A child that exits is restarted on the same address. Each reads a pipe that `weir dev`
//! holds, so all exit when it does, however it ends.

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
use weir_daemon::peer::certs;

use crate::process::print_line;

/// Below the ephemeral port range, so that a restarted child finds its port free.
const PORTS: std::ops::Range<u16> = 20_000..32_000;
/// Delay before restarting a child.
const RESTART_AFTER: Duration = Duration::from_millis(200);
/// Timeout for a child to exit.
const END_LIMIT: Duration = Duration::from_secs(45);

/// Process counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    /// Number of shards.
    pub(crate) shards: u16,
    /// Shard nodes per shard.
    pub(crate) replicas: u16,
    /// Number of proxies.
    pub(crate) proxies: u16,
}

/// Options for the child processes.
#[derive(Clone, Debug)]
pub(crate) struct Told {
    /// Where certificates are written.
    pub(crate) directory: PathBuf,
    /// The first proxy's address; port 0 takes a free one.
    pub(crate) listen: SocketAddr,
    /// Path of the first proxy's client kubeconfig. The others append `.1`, `.2`, … to it.
    pub(crate) written: PathBuf,
    /// Extra arguments for every child: upstream, mirrors and logging.
    pub(crate) common: Vec<String>,
    /// Extra arguments for every shard node.
    pub(crate) of_shards: Vec<String>,
    /// Extra arguments for every proxy.
    pub(crate) of_proxies: Vec<String>,
}

/// The command line and readiness of one child, kept across restarts.
#[derive(Debug)]
struct Spec {
    /// Display name.
    name: String,
    listen: String,
    admin: SocketAddr,
    arguments: Vec<String>,
    ready: watch::Sender<bool>,
}

/// The children.
#[derive(Debug)]
pub(crate) struct Children {
    specs: Vec<Arc<Spec>>,
    /// Where the first proxy listens.
    pub(crate) address: SocketAddr,
}

// === impl Children ===

impl Children {
    /// Starts all children, each supervised by a task of `lifecycle`.
    pub(crate) fn start(shape: Shape, told: &Told, lifecycle: &Lifecycle) -> anyhow::Result<Self> {
        let certificates = told.directory.join("certs");
        certs::write_trial(&certificates, usize::from(shape.shards)).context("make certificates")?;
        let nodes = (0..shape.replicas).flat_map(|_| 0..shape.shards);
        let nodes: Vec<(u16, SocketAddr)> =
            nodes.map(|shard| Ok((shard, free_address()?))).collect::<anyhow::Result<_>>()?;
        let mut named = Vec::new();
        for (shard, address) in &nodes {
            named.extend(["--node".to_owned(), format!("{shard}/{}={address}", shape.shards)]);
        }
        let mut specs = Vec::new();
        for (shard, address) in nodes {
            let shard_of = format!("{shard}/{}", shape.shards);
            let first = ["shard", "--shard", &shard_of, "--listen", &address.to_string()].map(str::to_owned);
            let certificate = format!("shard-{shard}");
            let peers = peers(&certificates, &certificate);
            let arguments = [first.to_vec(), named.clone(), peers, told.of_shards.clone()].concat();
            specs.push(told.spec(format!("shard {shard_of}"), address.to_string(), arguments)?);
        }
        let mut first = None;
        for proxy in 0..shape.proxies {
            let address = match (proxy, told.listen.port()) {
                (0, port) if port != 0 => told.listen,
                _ => free_address()?,
            };
            first = first.or(Some(address));
            let written = told.kubeconfig(proxy).display().to_string();
            let arguments = ["proxy", "--listen", &address.to_string(), "--write-kubeconfig", &written];
            let arguments = arguments.map(str::to_owned).to_vec();
            let peers = peers(&certificates, "proxy");
            let arguments = [arguments, named.clone(), peers, told.of_proxies.clone()].concat();
            specs.push(told.spec("proxy".to_owned(), format!("https://{address}"), arguments)?);
        }
        let specs: Vec<Arc<Spec>> = specs.into_iter().map(Arc::new).collect();
        for spec in &specs {
            let (spec, stop) = (spec.clone(), lifecycle.clone());
            lifecycle.spawn(format!("child {}", spec.name), async move { spec.keep(&stop).await });
        }
        Ok(Self { specs, address: first.context("there is no proxy")? })
    }

    /// Waits until every child has reported ready.
    pub(crate) async fn ready(&self) {
        for spec in &self.specs {
            // Cannot fail: the spec owns the sender.
            let _ = spec.ready.subscribe().wait_for(|ready| *ready).await;
        }
    }
}

// === impl Told ===

impl Told {
    fn spec(&self, name: String, listen: String, mut arguments: Vec<String>) -> anyhow::Result<Spec> {
        let admin = free_address()?;
        arguments.extend(["--admin".to_owned(), admin.to_string(), "--until-stdin-ends".to_owned()]);
        arguments.extend(self.common.clone());
        Ok(Spec { name, listen, admin, arguments, ready: watch::Sender::new(false) })
    }

    fn kubeconfig(&self, proxy: u16) -> PathBuf {
        let mut name = self.written.clone().into_os_string();
        if proxy > 0 {
            name.push(format!(".{proxy}"));
        }
        name.into()
    }
}

// === impl Spec ===

impl Spec {
    /// Restarts the child until shutdown, then waits for it to exit.
    async fn keep(&self, lifecycle: &Lifecycle) {
        let stop = lifecycle.token();
        while !stop.is_cancelled() {
            match self.spawn() {
                Ok(child) => self.attend(child, lifecycle).await,
                Err(error) => warn!(child = %self.name, %error, "cannot start a child"),
            }
            // The loop condition checks for cancellation.
            let _ = stop.run_until_cancelled(tokio::time::sleep(RESTART_AFTER)).await;
        }
    }

    fn spawn(&self) -> std::io::Result<Child> {
        let program = std::env::current_exe()?;
        let mut command = Command::new(program);
        command.args(&self.arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        command.spawn()
    }

    /// Monitors one run of the child, until it exits or shutdown stops it.
    async fn attend(&self, mut child: Child, lifecycle: &Lifecycle) {
        let Self { name, listen, admin, .. } = self;
        print_line(&format!(
            "child: {name} pid {} listen {listen} admin {admin}",
            child.id().unwrap_or_default()
        ));
        // Closing this pipe makes the child exit.
        let stdin = child.stdin.take();
        let lines = child.stdout.take().map(|stdout| BufReader::new(stdout).lines());
        let told = async {
            let Some(mut lines) = lines else { return };
            while let Ok(Some(line)) = lines.next_line().await {
                if line.starts_with("ready: ") {
                    self.ready.send_replace(true);
                }
            }
        };
        let ended = async { tokio::join!(child.wait(), told).0 };
        if let Some(ended) = lifecycle.token().run_until_cancelled(ended).await {
            warn!(child = %name, ?ended, "a child has ended, starting it again");
            self.ready.send_replace(false);
            return;
        }
        drop(stdin);
        match tokio::time::timeout(END_LIMIT, child.wait()).await {
            Ok(ended) => info!(child = %name, ?ended, "child ended"),
            Err(_) => warn!(child = %name, "a child does not end, killing it"),
        }
    }
}

fn peers(certificates: &Path, name: &str) -> Vec<String> {
    let file = |name: &str| certificates.join(name).display().to_string();
    let (certificate, key) = (file(&format!("{name}.crt")), file(&format!("{name}.key")));
    [
        ["--peer-ca".to_owned(), file("ca.crt")],
        ["--peer-cert".to_owned(), certificate],
        ["--peer-key".to_owned(), key],
    ]
    .concat()
}

/// A currently unused loopback address.
fn free_address() -> anyhow::Result<SocketAddr> {
    for _ in 0..1_000 {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, rand::random_range(PORTS)));
        if TcpListener::bind(address).is_ok() {
            return Ok(address);
        }
    }
    anyhow::bail!("no free port between {} and {}", PORTS.start, PORTS.end)
}
