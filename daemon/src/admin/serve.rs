//! The admin server's accept loop and connections.
//!
//! Admin requests are rare, so keep-alive is off and a single timeout bounds the whole connection, however
//! slowly the client reads or writes.
//!
//! When the admin port has too many connections, weir closes the oldest connection of the address that has
//! the most. So idle connections cannot make the kubelet's liveness or readiness probe of weir fail, though
//! they can delay `/metrics`.

use std::{convert::Infallible, net::SocketAddr, time::Duration};

use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};
use tracing::debug;

use super::{AdminState, pages};
use crate::{Lifecycle, Listener, Slots};

/// The maximum number of concurrent connections. A further one evicts another, so that a probe never waits behind
/// strangers. At about 16 KiB each, they use 2 MiB.
pub(super) const MAX_CONNECTIONS: usize = 128;

/// The timeout from accept to close. It covers the defaults of a kubelet probe (1 s) and a Prometheus scrape (10 s).
pub(super) const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The limits of the request headers, beyond which a request gets 431. 8 KiB is hyper's minimum.
pub(super) const MAX_HEADER_BYTES: usize = 8 << 10;
pub(super) const MAX_HEADERS: usize = 64;

/// Accepts connections until shutdown.
pub(super) async fn run(listener: Listener, state: AdminState, lifecycle: Lifecycle) {
    let mut slots = Slots::new(MAX_CONNECTIONS);
    loop {
        let (stream, peer) = tokio::select! {
            biased;
            () = lifecycle.token().cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        let slot = slots.take(peer.ip()).await;
        let state = state.clone();
        lifecycle.spawn("admin connection", async move {
            tokio::select! {
                biased;
                () = connection(stream, peer, state) => {}
                () = slot.evicted() => debug!(%peer, "evicted an admin connection"),
            }
        });
    }
}

/// Serves one request, or times out.
pub(super) async fn connection<I>(io: I, peer: SocketAddr, state: AdminState)
where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = service_fn(move |request: Request<Incoming>| {
        let state = state.clone();
        async move { Ok::<_, Infallible>(pages::handle(&request, peer, &state).await) }
    });
    let mut builder = http1::Builder::new();
    builder
        .keep_alive(false)
        // The connection timeout covers this, and needs no hyper timer.
        .header_read_timeout(None)
        .max_buf_size(MAX_HEADER_BYTES)
        .max_headers(MAX_HEADERS);
    match timeout(CONNECTION_TIMEOUT, builder.serve_connection(TokioIo::new(io), service)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            let error: &dyn std::error::Error = &error;
            debug!(error, "admin connection failed");
        }
        Err(_) => debug!("admin connection timed out"),
    }
}
