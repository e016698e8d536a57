//! Limits on client connections and TLS handshakes. Connections over the limit wait in the listen backlog.
//!
//! A handshake has two costs, limited separately. It needs about 0.5 ms of CPU, so only a few (by default
//! half the cores) are computed concurrently; the rest wait outside the runtime's queue, where they would
//! delay watch events. It also waits for the client, which may stall, so it holds a permit. When permits run
//! out, stalled handshakes are aborted.

use std::io;
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep_until};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::warn;
use weir_daemon::Stream;
use weir_daemon::clients::ClientTls;
use weir_daemon::limiter::{ConcurrencyLimiter, ConcurrencyLimits, LimiterPermit};
use weir_upstream::ClientIdentity;

use super::tcp::Tcp;

/// Concurrent handshakes per core, and in total. A client sends at most 64 KiB, typically 1 KiB, so the worst
/// case is 1,024 × 64 KiB = 64 MiB.
const HANDSHAKES_PER_CORE: usize = 256;
const MAX_HANDSHAKES: usize = 1_024;
/// The minimum interval between warnings about a limit.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Connection and handshake limits.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionLimits {
    /// The maximum number of connections. An idle one uses about 40 KiB: 65,536 × 40 KiB = 2.5 GiB.
    pub connections: usize,
    /// The maximum number of connections per source address, if any. Clients behind a load balancer that
    /// hides their addresses share this limit.
    pub per_address: Option<usize>,
    /// The maximum number of handshakes in progress.
    pub handshakes: usize,
    /// The maximum number of handshakes computed concurrently.
    pub computed_handshakes: usize,
    /// The handshake timeout.
    pub handshake: Duration,
    /// The timeout of each handshake step while other connections wait for a permit. The listen backlog holds
    /// at most 1,024 connections, so it drains within 1,024 / `handshakes` times this duration.
    pub handshake_step_under_load: Duration,
}

/// The connection and handshake limiter. Clones share the state.
#[derive(Clone, Debug)]
pub(super) struct Acceptor(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    limits: ConnectionLimits,
    connections: Arc<Semaphore>,
    addresses: ConcurrencyLimiter,
    /// When each limit was last warned about.
    connections_warned_at: Mutex<Option<Instant>>,
    address_warned_at: Mutex<Option<Instant>>,
    handshakes: Arc<Semaphore>,
    computing: Semaphore,
    /// Whether the accept loop is waiting for a handshake permit.
    is_accept_waiting: watch::Sender<bool>,
    metrics: ConnectionMetrics,
}

/// The connection and handshake permits for the next connection.
#[derive(Debug)]
pub(super) struct AcceptPermit {
    connection: GaugedPermit,
    handshake: GaugedPermit,
}

/// The global and per-address permits of an accepted connection. An upgraded connection keeps them.
#[derive(Debug)]
pub(super) struct ConnectionPermit {
    _connection: GaugedPermit,
    _address: LimiterPermit,
}

/// The permits of an accepted connection before its handshake.
#[derive(Debug)]
pub(super) struct HandshakePermit {
    pub(super) connection: ConnectionPermit,
    handshake: GaugedPermit,
}

/// A permit that is counted in a gauge until dropped.
#[derive(Debug)]
pub(super) struct GaugedPermit {
    gauge: Gauge,
    _permit: OwnedSemaphorePermit,
}

/// Connection metrics. Clones share the values.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionMetrics {
    connections: Gauge,
    handshakes: Gauge,
    full: Counter,
    refused: Counter,
    failed: Family<FailureLabels, Counter>,
    /// Responses aborted by the write timeout.
    pub(super) write_timeouts: Counter,
    pub(super) rests: Counter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct FailureLabels {
    reason: &'static str,
}

/// The reason why a TLS handshake failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    /// The client aborted the handshake or used another protocol.
    #[error("handshake failed")]
    Failed(#[source] io::Error),
    /// The handshake timed out.
    #[error("handshake timed out")]
    Timeout,
    /// The client stalled while other connections waited.
    #[error("handshake stalled while other connections waited")]
    Preempted,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Self {
            connections: 65_536,
            per_address: Some(32_768),
            handshakes: (cores * HANDSHAKES_PER_CORE).min(MAX_HANDSHAKES),
            computed_handshakes: (cores / 2).max(1),
            handshake: Duration::from_secs(10),
            handshake_step_under_load: Duration::from_secs(1),
        }
    }
}

impl Acceptor {
    pub(super) fn new(limits: ConnectionLimits, metrics: ConnectionMetrics) -> Self {
        let per_address = limits.per_address.unwrap_or(usize::MAX);
        Self(Arc::new(Shared {
            limits,
            connections: Arc::new(Semaphore::new(limits.connections)),
            addresses: ConcurrencyLimiter::new(ConcurrencyLimits::total(usize::MAX).per_client(per_address)),
            connections_warned_at: Mutex::default(),
            address_warned_at: Mutex::default(),
            handshakes: Arc::new(Semaphore::new(limits.handshakes)),
            computing: Semaphore::new(limits.computed_handshakes),
            is_accept_waiting: watch::Sender::new(false),
            metrics,
        }))
    }

    /// Waits for the permits to accept one more connection. Cancel safe.
    pub(super) async fn reserve(&self) -> AcceptPermit {
        let Shared { limits, connections, handshakes, is_accept_waiting, metrics, .. } = &*self.0;
        let connection = match connections.clone().try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                metrics.full.inc();
                if is_warning_due(&self.0.connections_warned_at) {
                    warn!(connections = limits.connections, "connection limit reached; new connections wait");
                }
                acquire(connections).await
            }
        };
        let handshake = match handshakes.clone().try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                let _waiting = WaitingAccept::new(is_accept_waiting);
                acquire(handshakes).await
            }
        };
        AcceptPermit {
            connection: GaugedPermit::new(&metrics.connections, connection),
            handshake: GaugedPermit::new(&metrics.handshakes, handshake),
        }
    }

    /// Adds the per-address permit for an accepted connection. `None` if the address is at its limit.
    pub(super) fn admit_address(&self, permit: AcceptPermit, from: IpAddr) -> Option<HandshakePermit> {
        let AcceptPermit { connection, handshake } = permit;
        let Ok(address) = self.0.addresses.try_acquire(Some(ClientIdentity::address_key(Some(from)))) else {
            self.0.metrics.refused.inc();
            if is_warning_due(&self.0.address_warned_at) {
                warn!(address = %from, "per-address connection limit reached; closing new connections");
            }
            return None;
        };
        let connection = ConnectionPermit { _connection: connection, _address: address };
        Some(HandshakePermit { connection, handshake })
    }

    /// Performs the TLS handshake. Hold the returned permits for the lifetime of the connection.
    pub(super) async fn handshake(
        &self,
        stream: Stream,
        permit: HandshakePermit,
        tls: &ClientTls,
    ) -> Result<(TlsStream<Tcp>, ConnectionPermit), HandshakeError> {
        let HandshakePermit { connection, handshake: _handshake } = permit;
        let stream = self.negotiate(stream, tls).await.inspect_err(|error| {
            self.0.metrics.failed.get_or_create(&FailureLabels { reason: error.reason() }).inc();
        })?;
        Ok((stream, connection))
    }

    async fn negotiate(&self, stream: Stream, tls: &ClientTls) -> Result<TlsStream<Tcp>, HandshakeError> {
        let deadline = Instant::now() + self.0.limits.handshake;
        let hello = LazyConfigAcceptor::new(Default::default(), Tcp::from(stream));
        let started = self.step_with_timeouts(hello, deadline).await?;
        let rest = {
            // The semaphore is never closed.
            let _permit = self.0.computing.acquire().await;
            started.into_stream(tls.config_asking_for_certificate())
        };
        self.step_with_timeouts(rest, deadline).await
    }

    /// Waits for a handshake step, subject to both timeouts.
    async fn step_with_timeouts<T>(
        &self,
        step: impl Future<Output = io::Result<T>>,
        deadline: Instant,
    ) -> Result<T, HandshakeError> {
        let preempt_at = Instant::now() + self.0.limits.handshake_step_under_load;
        let mut is_accept_waiting = self.0.is_accept_waiting.subscribe();
        let preempted = async {
            sleep_until(preempt_at).await;
            // Cannot fail: `self` owns the sender.
            let _ = is_accept_waiting.wait_for(|is_waiting| *is_waiting).await;
        };
        tokio::select! {
            biased;
            done = step => done.map_err(HandshakeError::Failed),
            () = sleep_until(deadline) => Err(HandshakeError::Timeout),
            () = preempted => Err(HandshakeError::Preempted),
        }
    }
}

/// Whether `WARNING_INTERVAL` has passed since the last warning. If so, records a new one.
fn is_warning_due(warned_at: &Mutex<Option<Instant>>) -> bool {
    let mut warned_at = warned_at.lock();
    let is_due = warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
    if is_due {
        *warned_at = Some(Instant::now());
    }
    is_due
}

/// Signals that the accept loop is waiting, until dropped.
struct WaitingAccept<'a>(&'a watch::Sender<bool>);

impl<'a> WaitingAccept<'a> {
    fn new(is_accept_waiting: &'a watch::Sender<bool>) -> Self {
        is_accept_waiting.send_replace(true);
        Self(is_accept_waiting)
    }
}

impl Drop for WaitingAccept<'_> {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}

impl GaugedPermit {
    fn new(gauge: &Gauge, permit: OwnedSemaphorePermit) -> Self {
        gauge.inc();
        Self { gauge: gauge.clone(), _permit: permit }
    }
}

impl Drop for GaugedPermit {
    fn drop(&mut self) {
        self.gauge.dec();
    }
}

impl ConnectionMetrics {
    /// Registers the metrics.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let connections = "Open client connections, plus one for the pending accept";
        registry.register("client_connections", connections, self.connections.clone());
        let handshakes = "TLS handshakes in flight, plus one for the pending accept";
        registry.register("client_handshakes", handshakes, self.handshakes.clone());
        let full = "Times that the accept loop waited at the connection limit";
        registry.register("client_connections_full", full, self.full.clone());
        let refused = "Connections closed at the per-address limit";
        registry.register("client_connections_refused", refused, self.refused.clone());
        let failed = "Failed TLS handshakes of clients";
        registry.register("client_handshakes_failed", failed, self.failed.clone());
        let write_timeouts = "Responses aborted because the client stopped reading";
        registry.register("client_answers_unread", write_timeouts, self.write_timeouts.clone());
        let rests = "Times that a flood of HTTP/2 window updates had a connection read every 10 ms";
        registry.register("client_connection_rests", rests, self.rests.clone());
    }
}

impl HandshakeError {
    fn reason(&self) -> &'static str {
        match self {
            Self::Failed(_) => "failed",
            Self::Timeout => "slow",
            Self::Preempted => "hurried",
        }
    }
}

async fn acquire(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    semaphore.clone().acquire_owned().await.expect("the semaphores are never closed")
}

#[cfg(test)]
mod tests;
