//! Copies bytes between two upgraded connections, with backpressure and 16 KB of buffers.
//!
//! EOF closes only its own direction, because `kubectl exec` closes stdin and keeps reading. An error on
//! either side closes both.

use std::any::Any;
use std::sync::Arc;

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio_util::sync::CancellationToken;
use tracing::debug;
use weir_daemon::Lifecycle;
use weir_upstream::ForwardedBody;

use crate::drain::DrainGuard;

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
pub struct ConnectionPermits {
    _permits: Arc<dyn Any + Send + Sync>,
}

impl ConnectionPermits {
    /// Keeps `permits` alive until the last clone is dropped.
    pub fn new(permits: impl Any + Send + Sync) -> Self {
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
    let mut client = TokioIo::new(client);
    let mut upstream = TokioIo::new(upstream);
    let result = tokio::select! {
        biased;
        () = stop.cancelled() => return,
        result = tokio::io::copy_bidirectional(&mut client, &mut upstream) => result,
    };
    match result {
        Ok((sent, received)) => debug!(sent, received, "tunnel ended"),
        Err(error) => debug!(%error, "tunnel failed"),
    }
}
