//! Processes of the `weir` binary, and their resource usage.

use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::time::sleep;
use weir_bench::harness::scripted::ScriptedUpstream;
use weir_bench::load::client::{ApiRequest, ClientOptions, Encoding, HttpVersion, LoadClient};
use weir_bench::load::servers::ServerPid;
use weir_bench::load::target::{AllowedTargets, Target, TargetSource};
use weir_daemon::Lifecycle;
use weir_daemon::peer::certs;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Starts processes that mirror the scripted upstream's pods.
pub(super) struct Launcher {
    binary: PathBuf,
    upstream_kubeconfig: PathBuf,
    directory: PathBuf,
    lifecycle: Lifecycle,
}

/// A running process. Dropping it kills it.
pub(super) struct Process {
    name: String,
    child: Child,
    /// The file with its standard output. Its warnings go to this program's standard error.
    output: PathBuf,
    lifecycle: Lifecycle,
}

impl Launcher {
    /// Uses the binary that `WEIR_BIN` names, or else the one of this program's build profile.
    pub(super) fn new(upstream: &ScriptedUpstream, lifecycle: &Lifecycle) -> Result<Self> {
        let binary = match std::env::var_os("WEIR_BIN") {
            Some(path) => PathBuf::from(path),
            None => std::env::current_exe()?.with_file_name("../weir"),
        };
        ensure!(binary.is_file(), "{} is missing: run `make build`, or set WEIR_BIN", binary.display());
        Ok(Self {
            binary,
            upstream_kubeconfig: upstream.origin.kubeconfig.clone(),
            directory: upstream.files.directory().to_owned(),
            lifecycle: lifecycle.clone(),
        })
    }

    /// Starts `weir serve`.
    pub(super) fn serve(&self) -> Result<Process> {
        self.spawn("serve", self.command("serve").args(["--listen", "127.0.0.1:0"]))
    }

    /// Starts a node for each shard, followed by a proxy without a local replica.
    pub(super) fn sharded(&self, shards: usize) -> Result<Vec<Process>> {
        certs::write_trial(&self.directory, shards)?;
        // All ports are held until the last is chosen, so that they differ.
        let ports = (0..shards).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
        let ports = ports.collect::<Result<Vec<_>, _>>()?;
        let addresses = ports.into_iter().map(|port| port.local_addr()).collect::<Result<Vec<_>, _>>()?;
        let member = |subcommand: &str, name: &str| {
            let mut command = self.command(subcommand);
            for (index, address) in addresses.iter().enumerate() {
                command.arg(format!("--node={index}/{shards}={address}"));
            }
            command.arg("--peer-ca").arg(self.directory.join("ca.crt"));
            command.arg("--peer-cert").arg(self.directory.join(format!("{name}.crt")));
            command.arg("--peer-key").arg(self.directory.join(format!("{name}.key")));
            command
        };
        let mut processes = Vec::new();
        for (index, address) in addresses.iter().enumerate() {
            let name = format!("shard-{index}");
            let flags = [format!("--shard={index}/{shards}"), format!("--listen={address}")];
            processes.push(self.spawn(&name, member("shard", &name).args(flags))?);
        }
        let mut proxy = member("proxy", "proxy");
        proxy.args(["--listen=127.0.0.1:0", "--local-replica-memory=0", "--upstream-authorizers=none"]);
        // One client stands for thousands.
        proxy.args(["--client-limits=off", "--goaway-chance=0"]);
        proxy.arg("--write-kubeconfig").arg(self.client_kubeconfig());
        processes.push(self.spawn("proxy", &mut proxy)?);
        Ok(processes)
    }

    /// A client of the proxy, which must be ready.
    pub(super) async fn client(&self, connections: usize) -> Result<LoadClient> {
        let source = TargetSource::Kubeconfig { path: Some(self.client_kubeconfig()), context: None };
        let options = ClientOptions { wire: HttpVersion::Http2, connections, encoding: Encoding::Identity };
        let target = Target::load(&source, AllowedTargets::Loopback).await?;
        Ok(LoadClient::new(target, options, self.lifecycle.clone()))
    }

    fn client_kubeconfig(&self) -> PathBuf {
        self.directory.join("proxy.kubeconfig")
    }

    fn command(&self, subcommand: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.arg(subcommand).arg("--kubeconfig").arg(&self.upstream_kubeconfig);
        command.args(["--mirror=pods", "--admin=127.0.0.1:0", "--log-level=warn", "--until-stdin-ends"]);
        command
    }

    fn spawn(&self, name: &str, command: &mut Command) -> Result<Process> {
        let output = self.directory.join(format!("{name}.out"));
        command.stdin(Stdio::piped()).stdout(File::create(&output)?);
        let child = command.spawn().with_context(|| format!("start {name}"))?;
        Ok(Process { name: name.to_owned(), child, output, lifecycle: self.lifecycle.clone() })
    }
}

impl Process {
    /// Waits for its `ready:` line.
    pub(super) async fn ready(&mut self) -> Result<()> {
        while value_after(&self.output, "ready:")?.is_none() {
            if let Some(status) = self.child.try_wait()? {
                bail!("{} exited with {status}", self.name);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// The CPU time that it has used.
    pub(super) fn cpu(&self) -> Result<Duration> {
        Ok(ServerPid(self.child.id()).usage()?.cpu)
    }

    /// The most bytes that were ever resident.
    pub(super) fn peak_rss(&self) -> Result<usize> {
        let status = PathBuf::from(format!("/proc/{}/status", self.child.id()));
        let peak = value_after(&status, "VmHWM:")?.context("no VmHWM in the process status")?;
        Ok(peak.trim_end_matches(" kB").parse::<usize>()? << 10)
    }

    /// The bytes allocated on its heap.
    pub(super) async fn heap(&self) -> Result<usize> {
        self.metric("weir_heap_bytes").await
    }

    /// The value of a metric that has one series.
    pub(super) async fn metric(&self, name: &str) -> Result<usize> {
        let url = value_after(&self.output, "admin:")?.context("the admin address was not printed")?;
        let source = TargetSource::Server { url: url.parse()?, token: None, ca_file: None };
        let options =
            ClientOptions { wire: HttpVersion::Http1, connections: 1, encoding: Encoding::Identity };
        let target = Target::load(&source, AllowedTargets::Loopback).await?;
        let admin = LoadClient::new(target, options, self.lifecycle.clone());
        let body = admin.fetch(&ApiRequest::get("/metrics")).await?;
        let text = String::from_utf8_lossy(&body);
        let line = text.lines().find(|line| line.split([' ', '{']).next() == Some(name));
        let value = line.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        Ok(value.with_context(|| format!("{} has no metric {name}", self.name))? as usize)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both calls fail only if the process is already gone.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The rest of the first line of a file that starts with `label`.
fn value_after(path: &Path, label: &str) -> Result<Option<String>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
    Ok(text.lines().find_map(|line| line.strip_prefix(label)).map(|rest| rest.trim().to_owned()))
}
