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

/// The two ends of a tunnel.
pub(super) struct Ends {
    pub(super) client: OnUpgrade,
    pub(super) upstream: OnUpgrade,
    /// The upstream permit, the drain guard and the client connection's permits.
    pub(super) held: (ForwardedBody, DrainGuard, Option<ConnectionPermits>),
}

/// The permits of a client connection. Each request carries a clone, because an upgrade turns the connection
/// into a tunnel that must keep them.
#[derive(Clone, Debug)]
pub struct ConnectionPermits {
    _held: Arc<dyn Any + Send + Sync>,
}

// === impl ConnectionPermits ===

impl ConnectionPermits {
    /// Keeps `held` alive until the last clone is dropped.
    pub fn new(held: impl Any + Send + Sync) -> Self {
        Self { _held: Arc::new(held) }
    }
}

/// Spawns the tunnel task, which starts once both ends have upgraded. It ends with the connections or at
/// shutdown, since a tunnel cannot be ended gracefully.
pub(super) fn open(lifecycle: &Lifecycle, ends: Ends) {
    let stop = lifecycle.token().clone();
    lifecycle.spawn("tunnel", join(ends, stop));
}

async fn join(ends: Ends, stop: CancellationToken) {
    let Ends { client, upstream, held: _held } = ends;
    let (client, upstream) = match tokio::try_join!(client, upstream) {
        Ok(upgraded) => upgraded,
        Err(error) => return debug!(%error, "no tunnel, one end did not upgrade"),
    };
    let (mut client, mut upstream) = (TokioIo::new(client), TokioIo::new(upstream));
    let ended = tokio::select! {
        biased;
        () = stop.cancelled() => return,
        ended = tokio::io::copy_bidirectional(&mut client, &mut upstream) => ended,
    };
    match ended {
        Ok((sent, received)) => debug!(sent, received, "tunnel ended"),
        Err(error) => debug!(%error, "tunnel broke"),
    }
}
