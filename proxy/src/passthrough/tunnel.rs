//! Copies bytes between two upgraded connections, with backpressure and 16 KB of buffers.
//!
//! The client's EOF closes only its own direction, because `kubectl exec` closes stdin and keeps reading. An
//! error on the client's connection closes both. However upstream's connection ends, the client gets the
//! output that has arrived.

use std::any::Any;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_util::sync::CancellationToken;
use tracing::debug;
use weir_daemon::Lifecycle;
use weir_upstream::ForwardedBody;

use crate::drain::DrainGuard;

/// The size of each direction's buffer.
const BUFFER_SIZE: usize = 8 << 10;
/// How long a client may take to read what is in the sockets, and to close, after the end of the output.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The two ends of a tunnel, and the permits that it holds until it closes.
pub(super) struct Ends {
    pub(super) client: OnUpgrade,
    pub(super) upstream: OnUpgrade,
    /// The body of the 101 response, which holds the upstream pool's permit.
    pub(super) _body: ForwardedBody,
    pub(super) _drain: DrainGuard,
    pub(super) _connection: Option<ConnectionPermits>,
}

/// The permits of a client connection. Each request carries a clone, because an upgrade turns the connection
/// into a tunnel that must keep them.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionPermits {
    _permits: Arc<dyn Any + Send + Sync>,
}

impl ConnectionPermits {
    /// Keeps `permits` alive until the last clone is dropped.
    pub(crate) fn new(permits: impl Any + Send + Sync) -> Self {
        Self { _permits: Arc::new(permits) }
    }
}

/// Spawns the tunnel task, which starts once both ends have upgraded. It ends with the connections or at
/// shutdown, since a tunnel cannot be ended gracefully.
pub(super) fn open(lifecycle: &Lifecycle, ends: Ends) {
    let stop = lifecycle.token().clone();
    lifecycle.spawn("tunnel", copy(ends, stop));
}

async fn copy(ends: Ends, stop: CancellationToken) {
    let (client, upstream) = match tokio::try_join!(ends.client, ends.upstream) {
        Ok(upgraded) => upgraded,
        Err(error) => return debug!(%error, "connection upgrade failed"),
    };
    let result = tokio::select! {
        biased;
        () = stop.cancelled() => return,
        result = relay(TokioIo::new(client), TokioIo::new(upstream)) => result,
    };
    match result {
        Ok(()) => debug!("tunnel ended"),
        Err(error) => debug!(%error, "tunnel failed"),
    }
}

/// Copies until both directions have ended, or the client's connection fails or stays open too long.
pub(super) async fn relay(
    client: impl AsyncRead + AsyncWrite,
    upstream: impl AsyncRead + AsyncWrite,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_upstream, mut to_upstream) = tokio::io::split(upstream);
    let mut input = pin!(async {
        let mut buffer = vec![0; BUFFER_SIZE];
        while let length @ 1.. = from_client.read(&mut buffer).await? {
            // A slow client goes on sending pings after upstream has closed. They must be read: closing a
            // socket with unread input resets the connection, and drops its unsent output.
            let _ = send(&mut to_upstream, &buffer[..length]).await;
        }
        let _ = to_upstream.shutdown().await;
        Ok(())
    });
    let mut output = pin!(async {
        let mut buffer = vec![0; BUFFER_SIZE];
        let read_failed = |error: &io::Error| debug!(%error, "upstream's end of a tunnel failed");
        while let Ok(length @ 1..) = from_upstream.read(&mut buffer).await.inspect_err(read_failed) {
            send(&mut to_client, &buffer[..length]).await?;
        }
        to_client.shutdown().await
    });
    tokio::select! {
        ended = &mut input => match ended {
            Ok(()) => output.await,
            failed => failed,
        },
        ended = &mut output => match ended {
            Ok(()) => tokio::time::timeout(CLOSE_TIMEOUT, input).await?,
            failed => failed,
        },
    }
}

async fn send(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}
