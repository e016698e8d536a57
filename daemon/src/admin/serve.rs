//! The admin server's accept loop and connections.
//!
//! Admin requests are rare, so keep-alive is off and a single timeout bounds the whole connection, however
//! slowly the client reads or writes.

use std::{convert::Infallible, sync::Arc, time::Duration};

use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::Semaphore,
    time::timeout,
};
use tracing::debug;

use super::{State, pages};
use crate::{Lifecycle, Listener};

/// The maximum number of concurrent connections. More wait in the listen backlog; one frees up within the
/// timeout in [`LIMITS`]. Each uses about 16 KiB, plus the body of a metrics response.
pub(super) const CONNECTIONS: usize = 32;

/// Per-connection limits.
pub(super) struct Limits {
    /// The timeout from accept to close.
    pub(super) time: Duration,
    /// The maximum size of the request headers in bytes; larger ones get 431. 8 KiB is hyper's minimum.
    pub(super) head_bytes: usize,
    /// The maximum number of request headers; more get 431.
    pub(super) headers: usize,
}

/// The timeout covers the defaults of a kubelet probe (1 s) and a Prometheus scrape (10 s).
pub(super) const LIMITS: Limits = Limits { time: Duration::from_secs(10), head_bytes: 8 << 10, headers: 64 };

/// Accepts connections until shutdown.
pub(super) async fn run(listener: Listener, state: State, lifecycle: Lifecycle) {
    let places = Arc::new(Semaphore::new(CONNECTIONS));
    let next = async || {
        let place = Arc::clone(&places).acquire_owned().await.expect("never closed");
        (place, listener.accept().await.0)
    };
    loop {
        let (place, stream) = tokio::select! {
            biased;
            () = lifecycle.token().cancelled() => return,
            next = next() => next,
        };
        let state = state.clone();
        lifecycle.spawn("admin connection", async move {
            connection(stream, state).await;
            drop(place);
        });
    }
}

/// Serves one request, or times out.
pub(super) async fn connection<I>(io: I, state: State)
where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = service_fn(move |request: Request<Incoming>| {
        let state = state.clone();
        async move { Ok::<_, Infallible>(pages::answer(&request, &state).await) }
    });
    let mut builder = http1::Builder::new();
    builder
        .keep_alive(false)
        // The connection timeout covers this, and needs no hyper timer.
        .header_read_timeout(None)
        .max_buf_size(LIMITS.head_bytes)
        .max_headers(LIMITS.headers);
    match timeout(LIMITS.time, builder.serve_connection(TokioIo::new(io), service)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            let error: &dyn std::error::Error = &error;
            debug!(error, "connection of an operator ended");
        }
        Err(_) => debug!("operator took too long"),
    }
}
