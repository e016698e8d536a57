//! Process setup shared by the commands: the runtime, assembly of the client-facing server, and shutdown.

pub(crate) mod heap;
pub(crate) mod memory;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use parking_lot::Mutex;
use weir_daemon::admin::metrics::Metrics;
use weir_daemon::admin::{Admin, AdminPort};
use weir_daemon::clients::ClientPort;
use weir_daemon::memory_pressure::MemoryPressure;
use weir_daemon::readiness::Readiness;
use weir_daemon::reload::ReloadMetrics;
use weir_daemon::{Lifecycle, Signals, StopCause};
use weir_proxy::drain::Drain;
use weir_proxy::handler::Proxy;
use weir_proxy::metrics::MirrorMetrics;
use weir_proxy::mirror::registry::{Backing, Mirrors};
use weir_proxy::passthrough::Passthrough;
use weir_proxy::server::Server;
use weir_upstream::Upstream;

use self::heap::HeapMetric;
use crate::args::audit::AuditArguments;
use crate::args::authorization::RightsArguments;
use crate::args::common::CommonArguments;
use crate::args::limits::DoorArguments;
use crate::args::parse;
use crate::args::tls::TlsArguments;
use crate::error::CliError;

/// Grace period for tasks to exit at shutdown.
const GRACE: Duration = Duration::from_secs(10);
/// Grace period after clients have been drained, when only final writes remain.
const GRACE_AFTER_DRAIN: Duration = Duration::from_secs(1);

/// Options of every command that serves clients.
#[derive(Debug, Args)]
pub(crate) struct ListenArguments {
    /// Address for clients. Addresses other than loopback need --tls-cert-file or --tls-self-signed. Port 0
    /// picks a free port.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:6543")]
    pub(crate) listen: SocketAddr,
    /// Additional loopback address for HTTP/2 without TLS, for benchmarks. It has its own connection limit.
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub(crate) listen_h2c: Option<SocketAddr>,
    /// Write a kubeconfig with weir's address and CA and with weir's own credential, for trials.
    #[arg(long, value_name = "FILE")]
    pub(crate) write_kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) tls: TlsArguments,
    /// Time over which watches are ended on shutdown, while weir reports not ready. A second signal stops it
    /// at once.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse::duration)]
    pub(crate) drain: Duration,
    /// Time to wait for a freshness proof before a consistent read is passed through; at most 3s. Large quiet
    /// resources need 0.3 to 1.3 s.
    #[arg(long, value_name = "DURATION", default_value = "500ms", value_parser = proof_limit)]
    pub(crate) proof_limit: Duration,
    #[command(flatten)]
    pub(crate) door: DoorArguments,
    #[command(flatten)]
    pub(crate) rights: RightsArguments,
    #[command(flatten)]
    pub(crate) audit: AuditArguments,
    #[command(flatten)]
    pub(crate) common: CommonArguments,
}

/// Per-process state: lifecycle, signal handlers, readiness and metrics.
pub(crate) struct Process {
    pub(crate) lifecycle: Lifecycle,
    /// `None` while a task is waiting on the signals.
    signals: Mutex<Option<Signals>>,
    pub(crate) readiness: Readiness,
    pub(crate) metrics: Metrics,
    /// Results of certificate reloads.
    pub(crate) reloads: ReloadMetrics,
    admin: Option<Admin>,
    /// The client drain and its duration, set once the process serves clients.
    clients: OnceLock<(Drain, Duration)>,
}

/// Runs a command on a runtime with one thread per core. Blocking tasks are not awaited at exit, because a
/// read of stdin may never return.
pub(crate) fn block_on(command: impl Future<Output = Result<(), CliError>>) -> Result<(), CliError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| CliError::failed("start the runtime", error))?;
    let result = runtime.block_on(command);
    runtime.shutdown_background();
    result
}

// === impl ListenArguments ===

impl ListenArguments {
    /// Assembles the server, waits until the `--mirror` resources are ready and starts serving. Returns the
    /// listen address.
    pub(crate) async fn serve(
        &self,
        process: &Process,
        (upstream, backing): (Upstream, Backing),
    ) -> Result<SocketAddr, CliError> {
        let lifecycle = &process.lifecycle;
        let (port, plain) = (self.bind(process, &upstream)?, self.bind_plain()?);
        let address = port.local_address();
        let policy = self.common.policy();
        self.audit.warn_of_unaudited(&policy);
        let mirrors = Mirrors::new(upstream.clone(), lifecycle.clone(), (policy, backing));
        let mirrors = mirrors.idle_for(self.common.idle).proved_within(self.proof_limit);
        let mirrors = Arc::new(mirrors);
        let metrics = Box::new(MirrorMetrics(mirrors.clone()));
        let clients = self.door.clients(memory::effective_limit(self.common.memory_limit));
        process.metrics.with_registry(|registry| {
            registry.register_collector(metrics);
            mirrors.register(registry);
            clients.register(registry);
        });
        let admission = MemoryPressure::default();
        let held = (mirrors.clone(), mirrors.started());
        memory::keep(process, held, self.common.memory_limit, &admission);
        let started = mirrors.start_named().await;
        started.map_err(|error| CliError::usage("start the mirrors", error))?;
        let passthrough = Passthrough::new(upstream.clone(), lifecycle.clone());
        let (drain, _) = process.clients.get_or_init(|| (Drain::new(), self.drain));
        let audit = self.audit.start(process).await?;
        // After the last usage error, so that no connection warning precedes its message.
        crate::version_check::spawn(&upstream, lifecycle);
        let authorizer = self.rights.authorizer(process, &upstream, self.audit.audited());
        let proxy = Proxy::new(mirrors, authorizer, passthrough, drain.clone());
        let proxy =
            Arc::new(proxy.with_memory_pressure(admission).with_client_limits(clients).with_audit(audit));
        let server = Server::new(proxy, lifecycle.clone())
            .with_connection_limits(self.door.entrance(self.tls.limits()));
        let server = server.with_goaway_chance(self.door.goaway_chance);
        process.metrics.with_registry(|registry| server.register(registry));
        for port in plain.into_iter().chain([port]) {
            lifecycle.spawn_critical("listener", server.clone().run(port));
        }
        process.readiness.started();
        Ok(address)
    }

    /// Binds the client listener and writes the `--write-kubeconfig` file.
    fn bind(&self, process: &Process, upstream: &Upstream) -> Result<ClientPort, CliError> {
        let tls = self.tls.tls(process, upstream)?;
        let port = ClientPort::bind(self.listen, tls.clone());
        let port = port.map_err(|error| CliError::usage("--listen", error))?;
        let address = port.local_address();
        if let Some(path) = &self.write_kubeconfig {
            let server = format!("https://{address}");
            let written = upstream.export_kubeconfig(&server, tls.ca_pem());
            let text = written.map_err(|error| CliError::usage("--write-kubeconfig", error))?;
            write_atomically(path, &text).map_err(|error| CliError::usage("--write-kubeconfig", error))?;
        }
        Ok(port)
    }

    fn bind_plain(&self) -> Result<Option<ClientPort>, CliError> {
        let Some(address) = self.listen_h2c else { return Ok(None) };
        let port = ClientPort::bind_plain(address).map_err(|error| CliError::usage("--listen-h2c", error))?;
        tracing::warn!(address = %port.local_address(), "listening without TLS");
        Ok(Some(port))
    }
}

// === impl Process ===

impl Process {
    /// Initializes the process: logging, resource limits, signal handlers, metrics and the admin server.
    pub(crate) fn begin(role: &'static str, common: &CommonArguments) -> Result<Self, CliError> {
        common.start_logging()?;
        if let Err(error) = weir_daemon::limits::raise_open_files() {
            tracing::warn!(%error, "the limit of open files stays as it is");
        }
        if !common.core_dumps {
            let forbidden = weir_daemon::limits::forbid_core_dumps();
            forbidden
                .map_err(|error| CliError::failed("forbid core dumps (--core-dumps allows them)", error))?;
        }
        let signals =
            Signals::install().map_err(|error| CliError::failed("install signal handlers", error))?;
        let lifecycle = Lifecycle::new();
        if common.until_stdin_ends {
            lifecycle.spawn("standard input", until_stdin_ends(lifecycle.clone()));
        }
        let (readiness, metrics) = (Readiness::new(), Metrics::new(role, &lifecycle));
        let admin = match common.admin {
            Some(address) => {
                let port = AdminPort::bind_anywhere(address);
                let port = port.map_err(|error| CliError::usage("--admin", error))?;
                let admin = Admin::start(port, readiness.clone(), metrics.clone(), &lifecycle);
                print_line(&format!("admin: http://{}", admin.local_address()));
                Some(admin)
            }
            None => None,
        };
        let (signals, clients) = (Mutex::new(Some(signals)), OnceLock::new());
        let reloads = ReloadMetrics::default();
        metrics.with_registry(|registry| {
            registry.register_collector(Box::new(HeapMetric));
            reloads.register(registry);
        });
        Ok(Self { lifecycle, signals, readiness, metrics, reloads, admin, clients })
    }

    /// Runs the startup future. Returns `None` if shutdown begins first.
    pub(crate) async fn start<T>(
        &self,
        start: impl Future<Output = Result<T, CliError>>,
    ) -> Result<Option<T>, CliError> {
        let mut signals = self.signals.lock().take();
        let started = {
            let signal = async {
                match &mut signals {
                    Some(signals) => signals.next().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = self.lifecycle.token().cancelled() => Ok(None),
                signal = signal => {
                    tracing::info!(%signal, "told to stop while starting");
                    self.lifecycle.stop(StopCause::Signal(signal));
                    Ok(None)
                }
                started = start => started.map(Some),
            }
        };
        *self.signals.lock() = signals;
        started
    }

    /// Runs until a signal arrives and clients are drained, or until a critical task exits.
    pub(crate) async fn run(self) -> Result<(), CliError> {
        let Self { lifecycle, signals, readiness, metrics: _metrics, reloads: _reloads, admin, clients } =
            self;
        let Some(signals) = signals.into_inner() else { return Ok(()) };
        let grace = if clients.get().is_some() { GRACE_AFTER_DRAIN } else { GRACE };
        let leave = async {
            readiness.drain();
            let Some((drain, time)) = clients.get() else { return };
            tracing::info!(seconds = time.as_secs_f64(), "draining");
            drain.begin(*time);
            drain.out().await;
        };
        let stopped = lifecycle.run(signals, leave, grace).await;
        if let Some(admin) = admin {
            admin.shutdown().await;
        }
        if !stopped.left.is_empty() {
            tracing::info!(tasks = stopped.left.len(), "ended without waiting for the rest");
        }
        if stopped.cause.is_fault() { Err(CliError::Stopped(format!("{:?}", stopped.cause))) } else { Ok(()) }
    }
}

/// Parses `--proof-limit`. The maximum is 3 s, which is how long kube-apiserver waits for a revision.
fn proof_limit(text: &str) -> Result<Duration, String> {
    let limit = parse::duration(text)?;
    if limit > Duration::from_secs(3) { Err("it is 3s at most".to_owned()) } else { Ok(limit) }
}

/// Begins shutdown when stdin closes.
async fn until_stdin_ends(lifecycle: Lifecycle) {
    let ended = async {
        // Input is discarded, and a read error counts as EOF.
        let _ = tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await;
    };
    if lifecycle.token().run_until_cancelled(ended).await.is_some() {
        lifecycle.stop(StopCause::Asked);
    }
}

/// Prints a line that scripts wait for.
#[expect(clippy::print_stdout, reason = "the answer of the command to its caller")]
pub(crate) fn print_line(line: &str) {
    println!("{line}");
}

/// Prints the `ready:` line.
pub(crate) fn print_ready(address: SocketAddr) {
    print_line(&format!("ready: https://{address}"));
}

/// Atomically writes a file that only its owner can read.
pub(crate) fn write_atomically(path: &Path, text: &str) -> std::io::Result<()> {
    use std::io::Write;
    use std::os::unix::fs::OpenOptionsExt;
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}", std::process::id()));
    let temporary = path.with_file_name(name);
    let mut file =
        std::fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)
}
