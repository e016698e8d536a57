//! A shard node's gRPC server, with mutual TLS if certificates are configured.
//!
//! Every request has its [`Caller`] in its extensions, and the services must still authorize it. Shutdown
//! rejects new requests and waits for those in flight; the services end their own streams.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::NamedService;
use tracing::{Instrument, debug, debug_span};
use weir_daemon::listener::{ListenError, is_loopback};
use weir_daemon::{Lifecycle, Listener, Slot, Slots, SocketOptions, Stream, TaskExecutor};
use weir_proto::BufList;
use weir_proto::limits::{
    BATCH_BYTES, CONNECTION_WINDOW_BYTES, MAX_FRAME_BYTES, MAX_MESSAGE_BYTES, STREAM_WINDOW_BYTES,
};
use weir_proto::wire::feed_server::{Feed, FeedServer};
use weir_proto::wire::liveness_server::{Liveness, LivenessServer};
use weir_proto::wire::shard_server::{Shard, ShardServer};

use crate::corked::Corked;
use crate::snapshot_service::{self, ResponseBody, SnapshotService};
use crate::{Caller, PING_INTERVAL, PING_TIMEOUT, PeerTls, preface};

/// The timeout of the TLS handshake, and separately of the HTTP/2 preface.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of connections that have not yet sent the HTTP/2 preface. A further one evicts
/// another. At about 20 KiB each, they use 5 MiB.
pub(crate) const MAX_PENDING_HANDSHAKES: usize = 256;

/// The maximum number of concurrent streams per connection. Each session, subscription and in-flight list
/// uses one. Peers queue further requests.
const MAX_STREAMS: u32 = 1_024;

/// The maximum size of a request's headers. weir's own are a few hundred bytes.
const MAX_HEADER_BYTES: u32 = 16 << 10;

/// The bound socket for peers. It is restricted to loopback unless peer certificates are configured.
pub struct PeerPort {
    listener: Listener,
    tls: Option<PeerTls>,
}

/// Serves the gRPC services of a shard node. `S` is both `Shard` and `Snapshots`, which read the same stores.
pub struct PeerServer<F, S, L> {
    feed: FeedServer<F>,
    shard: ShardServer<S>,
    snapshots: Arc<S>,
    liveness: LivenessServer<L>,
    lifecycle: Lifecycle,
}

impl PeerPort {
    /// Binds `address`, which must be loopback if `tls` is `None`. Port 0 picks a free port. Must be called
    /// within a tokio runtime.
    pub fn bind(address: SocketAddr, tls: Option<PeerTls>) -> Result<Self, ListenError> {
        if tls.is_none() && !is_loopback(address) {
            return Err(ListenError::PeersNotLoopback(address));
        }
        Ok(Self { listener: Listener::bind_anywhere(address, SocketOptions::for_peers())?, tls })
    }

    /// The bound address, including the assigned port.
    pub fn local_address(&self) -> SocketAddr {
        self.listener.local_address()
    }
}

impl<F: Feed, S: Shard + SnapshotService, L: Liveness> PeerServer<F, S, L> {
    /// Creates a server that accepts messages of up to [`MAX_MESSAGE_BYTES`].
    pub fn new(feed: F, shard: S, liveness: L, lifecycle: Lifecycle) -> Self {
        let shard = Arc::new(shard);
        Self {
            feed: FeedServer::new(feed).max_decoding_message_size(MAX_MESSAGE_BYTES),
            shard: ShardServer::from_arc(shard.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES),
            snapshots: shard,
            liveness: LivenessServer::new(liveness),
            lifecycle,
        }
    }

    /// Accepts connections until shutdown. Each connection runs in its own task, which may outlive this call.
    pub async fn run(self, port: PeerPort) {
        let server = Arc::new(self);
        let mut handshakes = Slots::new(MAX_PENDING_HANDSHAKES);
        loop {
            let (stream, peer) = tokio::select! {
                biased;
                () = server.lifecycle.token().cancelled() => return,
                accepted = port.listener.accept() => accepted,
            };
            let slot = handshakes.take(peer.ip()).await;
            let connection = Arc::clone(&server).connection(stream, port.tls.clone(), slot);
            let span = debug_span!("peer", %peer);
            server.lifecycle.spawn("peer connection", connection.instrument(span));
        }
    }

    async fn connection(self: Arc<Self>, stream: Stream, tls: Option<PeerTls>, slot: Slot) {
        let Some(tls) = tls else { return self.serve(stream, Caller::Trusted, slot).await };
        let accepted = tokio::select! {
            biased;
            () = self.lifecycle.token().cancelled() => return,
            accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)) => accepted,
            () = slot.evicted() => return debug!("evicted a peer connection"),
        };
        match accepted {
            Ok(Ok((stream, caller))) => self.serve(Corked(stream), caller, slot).await,
            Ok(Err(error)) => {
                let error: &dyn std::error::Error = &error;
                debug!(error, "rejected a peer connection");
            }
            Err(_) => debug!("peer TLS handshake timed out"),
        }
    }

    /// Serves one connection until the peer disconnects, or until in-flight requests finish after shutdown
    /// starts.
    async fn serve<I>(self: Arc<Self>, io: I, caller: Caller, slot: Slot)
    where
        I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        debug!(%caller, "peer connected");
        let lifecycle = self.lifecycle.clone();
        let (io, preface) = preface::detect(io);
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(caller);
            Arc::clone(&self).route(request)
        });
        let connection = builder(&lifecycle).serve_connection(TokioIo::new(io), service);
        let mut connection = std::pin::pin!(connection);
        tokio::select! {
            biased;
            () = lifecycle.token().cancelled() => return,
            result = connection.as_mut() => return log_closed(result),
            preface = tokio::time::timeout(HANDSHAKE_TIMEOUT, preface) => if preface.is_err() {
                return debug!("timed out waiting for the HTTP/2 preface of a peer");
            },
            () = slot.evicted() => return debug!("evicted a peer connection"),
        }
        drop(slot);
        tokio::select! {
            biased;
            result = connection.as_mut() => return log_closed(result),
            () = lifecycle.token().cancelled() => connection.as_mut().graceful_shutdown(),
        }
        log_closed(connection.await);
    }

    async fn route(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<ResponseBody>, Infallible> {
        if request.uri().path() == snapshot_service::PATH {
            return Ok(snapshot_service::respond(&*self.snapshots, request));
        }
        Ok(self.route_to_tonic(request).await?.map(response_body))
    }

    async fn route_to_tonic(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Infallible> {
        let service = request.uri().path().split('/').nth(1).unwrap_or_default();
        if service == <ShardServer<S> as NamedService>::NAME {
            self.shard.clone().call(request).await
        } else if service == <FeedServer<F> as NamedService>::NAME {
            self.feed.clone().call(request).await
        } else if service == <LivenessServer<L> as NamedService>::NAME {
            self.liveness.clone().call(request).await
        } else {
            Ok(Status::unimplemented("no such service").into_http())
        }
    }
}

fn response_body(body: Body) -> ResponseBody {
    body.map_frame(|frame| frame.map_data(BufList::from)).boxed_unsync()
}

fn builder(lifecycle: &Lifecycle) -> http2::Builder<TaskExecutor> {
    let mut builder = http2::Builder::new(TaskExecutor::new(lifecycle.clone(), "peer request"));
    builder
        .timer(TokioTimer::new())
        .max_frame_size(MAX_FRAME_BYTES)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(MAX_STREAMS)
        // After a node stalls, a proxy cancels many timed-out proofs at once. That is not a rapid reset
        // attack, and closing the connection would fail all its other requests.
        .max_pending_accept_reset_streams(MAX_STREAMS as usize)
        .max_header_list_size(MAX_HEADER_BYTES)
        // Each stream buffers one batch beyond the data in flight.
        .max_send_buf_size(BATCH_BYTES)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    builder
}

fn log_closed(result: Result<(), hyper::Error>) {
    match result {
        Ok(()) => debug!("peer disconnected"),
        Err(error) => {
            let error: &dyn std::error::Error = &error;
            debug!(error, "peer connection failed");
        }
    }
}
