//! Dials shard nodes. Each channel is exactly one connection.
//!
//! tonic normally reconnects transparently, which would hide a node's outage from the session. Here, every
//! call on a lost connection fails, and the caller must dial again.
//!
//! A dial succeeds only once the node has sent data. In TLS 1.3 the client finishes its handshake before the
//! server has verified its certificate, and the kernel accepts connections even for a hung process.

use std::future::ready;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use h2::{Ping, PingPong};
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::lookup_host;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tokio_util::io::InspectReader;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Status;
use tonic::transport::{Channel, Endpoint};
use weir_daemon::listener::is_loopback;
use weir_daemon::{Lifecycle, SocketOptions, Stream, TaskExecutor};
use weir_proto::limits::{
    CONNECTION_WINDOW_BYTES, MAX_FRAME_BYTES, SNAPSHOT_CONNECTION_WINDOW_BYTES, SNAPSHOT_FRAME_BYTES,
    STREAM_WINDOW_BYTES,
};

use crate::{PING_INTERVAL, PING_TIMEOUT, PeerTls};

/// The timeout of a dial, from DNS lookup to the node's first byte.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The authority of every request. It is never resolved, because tonic is given an established connection.
pub(crate) const ORIGIN: &str = "http://shard.weir.internal";

/// A connection to a node, in plaintext or with TLS.
type PeerStream = Either<BufReader<Stream>, Box<TlsStream<BufReader<Stream>>>>;

/// Dials shard nodes with this process's peer certificate.
#[derive(Clone)]
pub struct Dialer {
    tls: Option<PeerTls>,
    lifecycle: Lifecycle,
}

impl std::fmt::Debug for Dialer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dialer").field("has_certificates", &self.tls.is_some()).finish_non_exhaustive()
    }
}

/// An error connecting to a shard node.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The DNS lookup or TCP connection failed.
    #[error("cannot connect to {address}")]
    Connect {
        /// The dialed address.
        address: String,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// The address is not loopback, and there are no peer certificates.
    #[error("{address} is not on loopback, so it needs --peer-ca, --peer-cert and --peer-key")]
    NotLoopback {
        /// The dialed address.
        address: String,
    },
    /// The TLS handshake failed: the server has no shard node certificate from the peer CA, or uses another
    /// protocol.
    #[error("TLS handshake with {address} failed")]
    Handshake {
        /// The dialed address.
        address: String,
        /// The handshake error.
        #[source]
        source: io::Error,
    },
    /// The node closed the connection without sending data. It rejected the certificate or is shutting down.
    #[error("{address} refused the connection")]
    Refused {
        /// The dialed address.
        address: String,
        /// The TLS alert, or an unexpected EOF.
        #[source]
        source: io::Error,
    },
    /// The dial timed out.
    #[error("connecting to {address} timed out after {} s", CONNECT_TIMEOUT.as_secs())]
    Late {
        /// The dialed address.
        address: String,
    },
    /// The HTTP/2 handshake failed.
    #[error("HTTP/2 handshake with {address} failed")]
    Begin {
        /// The dialed address.
        address: String,
        /// The transport error.
        #[source]
        source: tonic::transport::Error,
    },
}

impl Dialer {
    /// Creates a dialer. Without `tls` it uses plaintext HTTP/2, and dials only loopback addresses.
    pub fn new(tls: Option<PeerTls>, lifecycle: Lifecycle) -> Self {
        Self { tls, lifecycle }
    }

    /// Opens one connection to `HOST:PORT`. It closes once all clones of the channel are dropped and their
    /// calls have finished. If the connection is lost, in-flight and later calls fail.
    pub async fn connect(&self, address: &str) -> Result<Channel, DialError> {
        self.connect_and_notify(address, CancellationToken::new()).await
    }

    /// Like [`Self::connect`], but cancels `lost` when the connection ends. A channel alone reveals that only
    /// when a call fails.
    pub async fn connect_and_notify(
        &self,
        address: &str,
        lost: CancellationToken,
    ) -> Result<Channel, DialError> {
        let lost = lost.drop_guard();
        let dial = async move { self.channel(self.open(address).await?, lost, address).await };
        // Box the 20 KB handshake future so that it does not inflate the caller's future.
        with_timeout(address, Box::pin(dial)).await
    }

    /// Opens a connection for the `Snapshots` service. Cancelling `closed` closes it, and its end cancels
    /// `closed`.
    pub(crate) async fn connect_for_snapshots(
        &self,
        address: &str,
        stream_window_bytes: u32,
        closed: CancellationToken,
    ) -> Result<SendRequest<Bytes>, DialError> {
        let mut builder = h2::client::Builder::new();
        builder
            .max_frame_size(SNAPSHOT_FRAME_BYTES)
            .initial_window_size(stream_window_bytes)
            .initial_connection_window_size(SNAPSHOT_CONNECTION_WINDOW_BYTES)
            .max_local_error_reset_streams(None)
            .enable_push(false);
        let refused =
            |error| DialError::Refused { address: address.to_owned(), source: io::Error::other(error) };
        let dial = async { builder.handshake::<_, Bytes>(self.open(address).await?).await.map_err(refused) };
        let (requests, mut connection) = with_timeout(address, Box::pin(dial)).await?;
        let pings = connection.ping_pong().expect("taken only here");
        self.lifecycle.spawn_until_shutdown("snapshot connection", async move {
            let _guard = closed.clone().drop_guard();
            tokio::select! {
                biased;
                () = closed.cancelled() => {}
                _ = connection => {}
                () = keep_alive(pings) => {}
            }
        });
        Ok(requests)
    }

    /// Connects and waits for the node's first byte.
    async fn open(&self, address: &str) -> Result<PeerStream, DialError> {
        let connect_failed = |source| DialError::Connect { address: address.to_owned(), source };
        let refused = |source| DialError::Refused { address: address.to_owned(), source };
        let set_options = |socket: &_| SocketOptions::for_peers().apply(socket);
        let addresses: Vec<_> = lookup_host(address).await.map_err(connect_failed)?.collect();
        if self.tls.is_none() && !addresses.iter().copied().all(is_loopback) {
            return Err(DialError::NotLoopback { address: address.to_owned() });
        }
        let stream = Stream::connect(addresses.as_slice(), set_options).await.map_err(connect_failed)?;
        let failed = |source| DialError::Handshake { address: address.to_owned(), source };
        let mut stream = match &self.tls {
            // The buffer holds the first byte. All later reads bypass it.
            None => Either::Left(BufReader::with_capacity(1, stream)),
            Some(tls) => Either::Right(Box::new(tls.connect(stream).await.map_err(failed)?)),
        };
        if stream.fill_buf().await.map_err(refused)?.is_empty() {
            return Err(refused(io::ErrorKind::UnexpectedEof.into()));
        }
        Ok(stream)
    }

    async fn channel(&self, io: PeerStream, lost: DropGuard, address: &str) -> Result<Channel, DialError> {
        // The stream owns the guard, and the connection's task drops the stream when the connection is lost.
        let io = InspectReader::new(io, move |_| {
            let _guard = &lost;
        });
        let mut connection = Some(TokioIo::new(io));
        // tonic calls the connector again after the connection is lost. The call then fails with this status.
        let connector = tower::service_fn(move |_: Uri| {
            ready(connection.take().ok_or_else(|| Status::unavailable("the connection to the node was lost")))
        });
        Endpoint::from_static(ORIGIN)
            .executor(TaskExecutor::until_stop(self.lifecycle.clone(), "dialed connection"))
            .max_frame_size(MAX_FRAME_BYTES)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            // Responses to cancelled calls count as local errors, and by default h2 closes the connection
            // after 1,024.
            .http2_max_local_error_reset_streams(None)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .connect_with_connector(connector)
            .await
            .map_err(|source| DialError::Begin { address: address.to_owned(), source })
    }
}

async fn with_timeout<T>(
    address: &str,
    dial: impl Future<Output = Result<T, DialError>>,
) -> Result<T, DialError> {
    let timed_out = |_| Err(DialError::Late { address: address.to_owned() });
    tokio::time::timeout(CONNECT_TIMEOUT, dial).await.unwrap_or_else(timed_out)
}

/// Returns once the peer has failed to respond to a ping.
async fn keep_alive(mut pings: PingPong) {
    loop {
        tokio::time::sleep(PING_INTERVAL).await;
        let Ok(Ok(_)) = tokio::time::timeout(PING_TIMEOUT, pings.ping(Ping::opaque())).await else { return };
    }
}
