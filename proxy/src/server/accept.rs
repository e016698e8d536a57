//! Limits on client connections and TLS handshakes. Connections over the limit wait in the listen backlog.
//!
//! A handshake has two costs, limited separately. It needs about 0.5 ms of CPU, so only a few (by default
//! half the cores) are computed concurrently; the rest wait outside the runtime's queue, where they would
//! delay watch events. It also waits for the client, which may stall, so it holds a permit. When permits run
//! out, stalled handshakes are aborted.

mod addresses;

use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep_until};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::warn;
use weir_daemon::clients::ClientTls;

use self::addresses::{Addresses, Held};

/// Concurrent handshakes per core, and in total. A client sends at most 64 KiB, typically 1 KiB, so the worst
/// case is 1,024 × 64 KiB = 64 MiB.
const HANDSHAKES_A_CORE: usize = 256;
const MAX_HANDSHAKES: usize = 1_024;
/// The minimum interval between warnings about the connection limit.
const SAY_EVERY: Duration = Duration::from_secs(60);

/// Connection and handshake limits.
#[derive(Clone, Copy, Debug)]
pub struct EntranceLimits {
    /// The maximum number of connections. An idle one uses about 40 KiB: 65,536 × 40 KiB = 2.5 GiB.
    pub connections: usize,
    /// The maximum number of connections per source address, if any. Clients behind a load balancer that
    /// hides their addresses share this limit.
    pub of_one_address: Option<usize>,
    /// The maximum number of handshakes in progress.
    pub handshakes: usize,
    /// The maximum number of handshakes computed concurrently.
    pub turns: usize,
    /// The handshake timeout.
    pub handshake: Duration,
    /// The timeout of each handshake step while other connections wait for a permit. The listen backlog holds
    /// at most 1,024 connections, so it drains within 1,024 / `handshakes` times this duration.
    pub hurried: Duration,
}

/// The connection and handshake limiter. Clones share the state.
#[derive(Clone, Debug)]
pub(crate) struct Entrance(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    limits: EntranceLimits,
    connections: Arc<Semaphore>,
    addresses: Arc<Addresses>,
    handshakes: Arc<Semaphore>,
    turns: Semaphore,
    /// Whether the accept loop is waiting for a handshake permit.
    crowded: watch::Sender<bool>,
    metrics: EntranceMetrics,
}

/// The connection and handshake permits for the next connection.
#[derive(Debug)]
pub(crate) struct Place {
    connection: Counted,
    handshake: Counted,
}

/// The global and per-address permits of an accepted connection. An upgraded connection keeps them.
#[derive(Debug)]
pub(crate) struct Connected {
    _connection: Counted,
    _address: Held,
}

/// The permits of an accepted connection before its handshake.
#[derive(Debug)]
pub(crate) struct LetIn {
    pub(crate) connected: Connected,
    handshake: Counted,
}

/// A permit that is counted in a gauge until dropped.
#[derive(Debug)]
pub(crate) struct Counted {
    gauge: Gauge,
    _permit: OwnedSemaphorePermit,
}

/// Connection metrics. Clones share the values.
#[derive(Clone, Debug, Default)]
pub struct EntranceMetrics {
    connections: Gauge,
    handshakes: Gauge,
    full: Counter,
    refused: Counter,
    failed: Family<Of, Counter>,
    unread: Counter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Of {
    reason: &'static str,
}

/// The reason why a TLS handshake failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// The client aborted the handshake or used another protocol.
    #[error("handshake failed")]
    Failed(#[source] io::Error),
    /// The handshake timed out.
    #[error("handshake took too long")]
    Slow,
    /// The client stalled while other connections waited.
    #[error("handshake gave way to others")]
    Hurried,
}

// === impl EntranceLimits ===

impl Default for EntranceLimits {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Self {
            connections: 65_536,
            of_one_address: Some(32_768),
            handshakes: (cores * HANDSHAKES_A_CORE).min(MAX_HANDSHAKES),
            turns: (cores / 2).max(1),
            handshake: Duration::from_secs(10),
            hurried: Duration::from_secs(1),
        }
    }
}

// === impl Entrance ===

impl Entrance {
    pub(crate) fn new(limits: EntranceLimits, metrics: EntranceMetrics) -> Self {
        Self(Arc::new(Shared {
            limits,
            connections: Arc::new(Semaphore::new(limits.connections)),
            addresses: Addresses::new(limits.of_one_address),
            handshakes: Arc::new(Semaphore::new(limits.handshakes)),
            turns: Semaphore::new(limits.turns),
            crowded: watch::Sender::new(false),
            metrics,
        }))
    }

    /// Waits for the permits to accept one more connection. Cancel safe. `said` is the time of the last
    /// warning about the limit.
    pub(crate) async fn place(&self, said: &mut Option<Instant>) -> Place {
        let Shared { connections, handshakes, crowded, metrics, .. } = &*self.0;
        let connection = match connections.clone().try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                self.full(said);
                permit(connections).await
            }
        };
        let handshake = match handshakes.clone().try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                let _crowd = Crowd::gather(crowded);
                permit(handshakes).await
            }
        };
        Place {
            connection: Counted::new(&metrics.connections, connection),
            handshake: Counted::new(&metrics.handshakes, handshake),
        }
    }

    /// Adds the per-address permit for an accepted connection. `None` if the address is at its limit.
    pub(crate) fn let_in(&self, place: Place, from: IpAddr) -> Option<LetIn> {
        let Place { connection, handshake } = place;
        match self.0.addresses.enter(from) {
            Ok(address) => {
                let connected = Connected { _connection: connection, _address: address };
                Some(LetIn { connected, handshake })
            }
            Err(too_many) => {
                self.0.metrics.refused.inc();
                if too_many.is_said {
                    warn!(address = %from, "an address has as many connections as it may have, refusing more");
                }
                None
            }
        }
    }

    /// Performs the TLS handshake. Hold the returned permits for the lifetime of the connection.
    pub(crate) async fn handshake(
        &self,
        (stream, place): (TcpStream, LetIn),
        tls: &ClientTls,
    ) -> Result<(TlsStream<TcpStream>, Connected), HandshakeError> {
        let LetIn { connected, handshake: _handshake } = place;
        let made = self.hands_shaken(stream, tls).await;
        match made {
            Ok(stream) => Ok((stream, connected)),
            Err(error) => {
                self.0.metrics.failed.get_or_create(&Of { reason: error.reason() }).inc();
                Err(error)
            }
        }
    }

    async fn hands_shaken(
        &self,
        stream: TcpStream,
        tls: &ClientTls,
    ) -> Result<TlsStream<TcpStream>, HandshakeError> {
        let until = Instant::now() + self.0.limits.handshake;
        let hello = LazyConfigAcceptor::new(Default::default(), stream);
        let begun = self.waited_for(hello, until).await?;
        let rest = {
            // The semaphore is never closed.
            let _turn = self.0.turns.acquire().await;
            begun.into_stream(tls.config())
        };
        self.waited_for(rest, until).await
    }

    /// Waits for a handshake step, subject to both timeouts.
    async fn waited_for<T>(
        &self,
        step: impl Future<Output = io::Result<T>>,
        until: Instant,
    ) -> Result<T, HandshakeError> {
        let hurried = Instant::now() + self.0.limits.hurried;
        let mut crowded = self.0.crowded.subscribe();
        let gives_way = async {
            sleep_until(hurried).await;
            // Cannot fail: `self` owns the sender.
            let _ = crowded.wait_for(|is_crowded| *is_crowded).await;
        };
        tokio::select! {
            biased;
            done = step => done.map_err(HandshakeError::Failed),
            () = sleep_until(until) => Err(HandshakeError::Slow),
            () = gives_way => Err(HandshakeError::Hurried),
        }
    }

    fn full(&self, said: &mut Option<Instant>) {
        self.0.metrics.full.inc();
        if said.is_none_or(|at| at.elapsed() >= SAY_EVERY) {
            *said = Some(Instant::now());
            let connections = self.0.limits.connections;
            warn!(connections, "there are as many connections as there may be, others wait");
        }
    }
}

/// Signals that the accept loop is waiting, until dropped.
struct Crowd<'a>(&'a watch::Sender<bool>);

// === impl Crowd ===

impl<'a> Crowd<'a> {
    fn gather(crowded: &'a watch::Sender<bool>) -> Self {
        crowded.send_replace(true);
        Self(crowded)
    }
}

impl Drop for Crowd<'_> {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}

// === impl Counted ===

impl Counted {
    fn new(gauge: &Gauge, permit: OwnedSemaphorePermit) -> Self {
        gauge.inc();
        Self { gauge: gauge.clone(), _permit: permit }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.gauge.dec();
    }
}

// === impl EntranceMetrics ===

impl EntranceMetrics {
    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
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
        let unread = "Responses aborted because the client stopped reading";
        registry.register("client_answers_unread", unread, self.unread.clone());
    }

    /// The counter of responses aborted by the write timeout.
    pub(crate) fn unread(&self) -> Counter {
        self.unread.clone()
    }
}

// === impl HandshakeError ===

impl HandshakeError {
    fn reason(&self) -> &'static str {
        match self {
            Self::Failed(_) => "failed",
            Self::Slow => "slow",
            Self::Hurried => "hurried",
        }
    }
}

async fn permit(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    semaphore.clone().acquire_owned().await.expect("no semaphore of an entrance is ever closed")
}

#[cfg(test)]
mod tests;
