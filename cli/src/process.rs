//! Process setup shared by the commands: the runtime, signals, the admin server and shutdown.

#[cfg(all(feature = "jemalloc", target_os = "linux"))]
mod heap;
pub(crate) mod memory;
mod mirrors;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::DropGuard;
use weir_daemon::admin::metrics::Metrics;
use weir_daemon::admin::{Admin, AdminPort};
use weir_daemon::readiness::Readiness;
use weir_daemon::reload::ReloadMetrics;
use weir_daemon::{Lifecycle, Signals, StopCause};
use weir_proxy::Drain;

use crate::args::common::CommonArguments;
use crate::certificates::Certificates;
use crate::error::CliError;
use crate::monitor::Monitor;
use crate::output::announce;

/// Grace period for tasks to exit at shutdown.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// Grace period after clients have been drained, when only final writes remain.
const GRACE_PERIOD_AFTER_DRAIN: Duration = Duration::from_secs(1);

/// Per-process state: lifecycle, signal handlers, readiness and metrics.
pub(crate) struct Process {
    pub(crate) lifecycle: Lifecycle,
    /// `None` while a task is waiting on the signals.
    signals: Mutex<Option<Signals>>,
    pub(crate) readiness: Readiness,
    pub(crate) metrics: Metrics,
    /// Results of certificate reloads.
    pub(crate) reloads: ReloadMetrics,
    pub(crate) certificates: Certificates,
    admin: Option<Admin>,
    /// The source of the admin server's reports, if there is an admin server.
    pub(crate) monitor: Option<Arc<Monitor>>,
    /// Set once the process serves clients.
    pub(crate) clients: OnceLock<ClientDrain>,
    /// Begins shutdown when a command fails to start. Its critical tasks would otherwise report their end as a fault.
    _stop_on_drop: DropGuard,
}

/// The drain of a process's clients at shutdown.
pub(crate) struct ClientDrain {
    pub(crate) drain: Drain,
    /// The time between turning unready and the drain, in which load balancers stop sending connections.
    pub(crate) delay: Duration,
    pub(crate) duration: Duration,
}

/// Runs a command on a new runtime. Blocking tasks are not awaited at exit, because a read of stdin or a write
/// to a pipe may never return.
pub(crate) fn block_on(
    runtime: &mut tokio::runtime::Builder,
    command: impl Future<Output = Result<(), CliError>>,
) -> Result<(), CliError> {
    let runtime = runtime.enable_all().build();
    let runtime = runtime.map_err(|error| CliError::failed("start the runtime", error))?;
    let result = runtime.block_on(command);
    runtime.shutdown_background();
    result
}

impl Process {
    /// Initializes the process: logging, resource limits, signal handlers, metrics and the admin server.
    pub(crate) fn init(role: &'static str, common: &CommonArguments) -> Result<Self, CliError> {
        common.logging.start()?;
        if let Err(error) = weir_daemon::limits::raise_open_files() {
            tracing::warn!(%error, "cannot raise the open-file limit");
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
        let certificates = Certificates::default();
        let (admin, monitor) = match common.admin {
            Some(address) => {
                let port = AdminPort::bind(address);
                let port = port.map_err(|error| CliError::usage("--admin", error))?;
                let monitor =
                    Monitor::start(role, common, readiness.clone(), certificates.clone(), &lifecycle);
                let admin =
                    Admin::start(port, readiness.clone(), metrics.clone(), monitor.routes(), &lifecycle);
                announce(&format!("admin: http://{}", admin.local_address()));
                (Some(admin), Some(monitor))
            }
            None => (None, None),
        };
        let (signals, clients) = (Mutex::new(Some(signals)), OnceLock::new());
        let reloads = ReloadMetrics::default();
        metrics.with_registry(|registry| {
            #[cfg(all(feature = "jemalloc", target_os = "linux"))]
            registry.register_collector(Box::new(heap::HeapMetric));
            registry.register_collector(Box::new(certificates.clone()));
            reloads.register(registry);
        });
        Ok(Self {
            _stop_on_drop: lifecycle.token().clone().drop_guard(),
            lifecycle,
            signals,
            readiness,
            metrics,
            reloads,
            certificates,
            admin,
            monitor,
            clients,
        })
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
                    tracing::info!(%signal, "received a shutdown signal during startup");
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
        let Self {
            lifecycle, signals, readiness, metrics: _metrics, reloads: _reloads, admin, clients, ..
        } = self;
        let Some(signals) = signals.into_inner() else { return Ok(()) };
        let grace = if clients.get().is_some() { GRACE_PERIOD_AFTER_DRAIN } else { GRACE_PERIOD };
        let drain_clients = async {
            readiness.drain();
            let Some(ClientDrain { drain, delay, duration }) = clients.get() else { return };
            tokio::time::sleep(*delay).await;
            tracing::info!(seconds = duration.as_secs_f64(), "draining");
            drain.begin(*duration);
            drain.finished().await;
        };
        let stopped = lifecycle.run(signals, drain_clients, grace).await;
        if let Some(admin) = admin {
            admin.shutdown().await;
        }
        if !stopped.left.is_empty() {
            tracing::info!(tasks = stopped.left.len(), "exiting with tasks still running");
        }
        if stopped.cause.is_fault() { Err(CliError::Stopped(format!("{:?}", stopped.cause))) } else { Ok(()) }
    }
}

/// Begins shutdown when stdin closes.
async fn until_stdin_ends(lifecycle: Lifecycle) {
    let eof = async {
        // Input is discarded, and a read error counts as EOF.
        let _ = tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await;
    };
    if lifecycle.token().run_until_cancelled(eof).await.is_some() {
        lifecycle.stop(StopCause::Requested);
    }
}

/// Prints the `ready:` line.
pub(crate) fn print_ready(address: SocketAddr) {
    announce(&format!("ready: https://{address}"));
}
