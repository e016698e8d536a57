//! The HTTP server: accepts connections, negotiates TLS and HTTP/1.1 or HTTP/2, and closes connections on
//! drain. Every request goes to [`Proxy::handle`]. Connection limits are in `accept`.
//!
//! A draining process keeps accepting for a while, until load balancers notice. Such connections are served
//! for that period, because a client that is disconnected immediately would just reconnect.

pub mod accept;
mod http2;
mod idle;
mod linger;
mod socket;
mod write_buffer;
mod write_timeout;

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use http::header::CONNECTION;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use prometheus_client::registry::Registry;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tracing::debug;
use weir_daemon::Lifecycle;
use weir_daemon::clients::{ClientPort, ClientTls, Presented};
use weir_upstream::BoxError;

use self::accept::{
    Acceptor, ConnectionLimits, ConnectionMetrics, ConnectionPermit, HandshakeError, HandshakePermit,
};
use self::http2::{MAX_STREAMS, StreamExecutor};
use self::idle::{ConnectionActivity, Timeout, Timeouts};
use self::linger::LingeringClose;
use self::socket::{ByteStream, Socket, Transport};
use self::write_buffer::{LargeFrames, WriteBuffer};
use self::write_timeout::WriteTimeout;
use crate::drain::Drain;
use crate::flow_control::cpu::accounting::ConnectionClient;
use crate::flow_control::cpu::coop;
use crate::handler::Proxy;
use crate::passthrough::{ConnectionPermits, PeerAddress};
use crate::response::body::ProxyBody;

/// The timeout for request headers, including the wait for the first request. Equal to kube-apiserver's.
pub const HEADER_TIMEOUT: Duration = Duration::from_secs(32);
/// The idle timeout. Clients commonly close idle connections after 90 s; letting them close first avoids
/// racing a new request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The write timeout: how long a client may leave available response data unread. Upstream allows this long
/// for a whole list, and almost no time for a watch.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of HTTP/1.1 request headers. Impersonation sends one per group.
const MAX_HEADERS: usize = 1_024;
/// The maximum HTTP/2 header list size, as in kube-apiserver: 1 MiB plus 32 bytes for each of ten headers.
const MAX_HEADER_BYTES: u32 = (1 << 20) + 320;
/// The HTTP/2 send buffer per stream, in bytes.
const STREAM_BUFFER: usize = 64 << 10;
/// The HTTP/2 keepalive ping interval and timeout.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(15);

/// The client-facing HTTP server.
#[derive(Clone)]
pub struct Server {
    proxy: Arc<Proxy>,
    lifecycle: Lifecycle,
    limits: ConnectionLimits,
    metrics: ConnectionMetrics,
    timeouts: Timeouts,
    goaway_chance: f64,
}

/// The per-connection context that is attached to each request.
#[derive(Clone)]
struct ConnectionContext {
    proxy: Arc<Proxy>,
    address: IpAddr,
    presented: Option<Arc<Presented>>,
    seat: ConnectionPermits,
    client: ConnectionClient,
}

/// An accepted connection before its handshake.
struct AcceptedConnection {
    stream: TcpStream,
    address: IpAddr,
    permit: HandshakePermit,
}

// === impl Server ===

impl Server {
    /// Creates a server with default limits and timeouts.
    pub fn new(proxy: Arc<Proxy>, lifecycle: Lifecycle) -> Self {
        let (limits, metrics) = (ConnectionLimits::default(), ConnectionMetrics::default());
        let timeouts = Timeouts { header: HEADER_TIMEOUT, idle: IDLE_TIMEOUT, write: WRITE_TIMEOUT };
        Self { proxy, lifecycle, limits, metrics, timeouts, goaway_chance: 0.0 }
    }

    /// Sets the connection limits.
    #[must_use]
    pub fn with_connection_limits(self, limits: ConnectionLimits) -> Self {
        Self { limits, ..self }
    }

    /// Sets the request header timeout.
    #[must_use]
    pub fn with_header_timeout(self, header: Duration) -> Self {
        Self { timeouts: Timeouts { header, ..self.timeouts }, ..self }
    }

    /// Sets the write timeout, after which a response that the client does not read is aborted.
    #[must_use]
    pub fn with_write_timeout(self, write: Duration) -> Self {
        Self { timeouts: Timeouts { write, ..self.timeouts }, ..self }
    }

    /// Sets the probability of sending GOAWAY (HTTP/1.1: `Connection: close`) after a request, to rebalance
    /// clients across proxies. In-flight requests continue.
    #[must_use]
    pub fn with_goaway_chance(self, goaway_chance: f64) -> Self {
        Self { goaway_chance, ..self }
    }

    /// Registers the connection metrics.
    pub fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    /// Accepts connections until the drain closes the listener, and returns at shutdown. A shutdown without a
    /// prior drain gives clients no grace period.
    pub async fn run(self, port: ClientPort) {
        let stop = self.lifecycle.token().clone();
        let drain = self.drain().clone();
        let _ = stop.run_until_cancelled(self.accept(port)).await;
        stop.cancelled().await;
        drain.begin(Duration::ZERO);
    }

    async fn accept(self, port: ClientPort) {
        let drain = self.drain().clone();
        let acceptor = Acceptor::new(self.limits, self.metrics.clone());
        let mut closed = std::pin::pin!(drain.closed());
        loop {
            let next = async {
                let permit = acceptor.reserve().await;
                let (stream, address) = port.listener().accept().await;
                let permit = acceptor.admit_address(permit, address.ip())?;
                Some(AcceptedConnection { stream, address: address.ip(), permit })
            };
            tokio::select! {
                biased;
                () = closed.as_mut() => return,
                accepted = next => {
                    // The connection exceeded the per-address limit and was closed.
                    let Some(accepted) = accepted else { continue };
                    let (server, acceptor, tls) = (self.clone(), acceptor.clone(), port.tls().cloned());
                    let connection = async move { server.connection(accepted, &acceptor, tls.as_ref()).await };
                    self.lifecycle.spawn("client connection", connection);
                }
            }
        }
    }

    fn drain(&self) -> &Drain {
        self.proxy.drain()
    }

    async fn connection(self, accepted: AcceptedConnection, acceptor: &Acceptor, tls: Option<&ClientTls>) {
        let (_counted, address) = (self.drain().client(), accepted.address);
        // Boxed, or the task would hold the handshake's state for the connection's lifetime.
        let (transport, presented, permit) = match Box::pin(accepted.open(acceptor, tls)).await {
            Ok(opened) => opened,
            Err(error) => return debug!(error = &error as &dyn std::error::Error, "TLS handshake failed"),
        };
        let (seat, client) = (ConnectionPermits::new(permit), self.proxy.clients().cpu().connect(address));
        let context =
            ConnectionContext { proxy: self.proxy.clone(), address, presented, seat, client: client.clone() };
        let stream = |transport| LingeringClose::new(coop::count_writes(Socket::new(transport)));
        let serving = match transport {
            Transport::Tls(_) => self.http1(stream(transport), context).boxed(),
            Transport::CorkedTls(_) => {
                self.http2(WriteBuffer::new(stream(transport), LargeFrames::InStream), context).boxed()
            }
            Transport::Plain(_) => {
                self.http2(WriteBuffer::new(stream(transport), LargeFrames::InBuffer), context).boxed()
            }
        };
        if let Err(error) = client.serve(serving).await {
            debug!(%error, "client connection ended");
        }
    }

    async fn http1(self, stream: impl ByteStream, context: ConnectionContext) -> Result<(), BoxError> {
        let (drain, timeouts, activity) = (self.drain().clone(), self.timeouts, ConnectionActivity::new());
        let stream = activity.track_reads(stream);
        let write_timeout = WriteTimeout::new(activity.clone(), self.metrics.write_timeouts());
        let (requests, responses) = (activity.clone(), write_timeout.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let (context, is_last, in_flight) =
                (context.clone(), self.should_send_goaway(), requests.begin());
            let responses = responses.clone();
            boxed(async move {
                let mut response = context.handle(request).await;
                if is_last && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                response.map(|body| responses.track(body, in_flight))
            })
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(None);
        builder.max_headers(MAX_HEADERS).keep_alive(!drain.has_begun());
        let connection = builder.serve_connection(TokioIo::new(stream), service).with_upgrades();
        let mut connection = std::pin::pin!(connection);
        tokio::select! {
            // A request that has arrived wins over the idle and header timeouts. The write timeout goes first
            // because a busy connection leaves no budget for timers polled after it.
            biased;
            () = write_timeout.all_aborted(timeouts.write) => return Ok(()),
            served = connection.as_mut() => return Ok(served?),
            timeout = activity.expired(timeouts) => match timeout {
                Timeout::Header => return Ok(()),
                Timeout::Idle => connection.as_mut().graceful_shutdown(),
            },
            () = drain_signal(&drain) => connection.as_mut().graceful_shutdown(),
        }
        Ok(closed(connection, activity, write_timeout, timeouts).await?)
    }

    async fn http2(
        self,
        buffer: WriteBuffer<impl ByteStream>,
        context: ConnectionContext,
    ) -> Result<(), BoxError> {
        let (drain, timeouts, streams) = (self.drain().clone(), self.timeouts, StreamExecutor::default());
        let (activity, goaway) = (ConnectionActivity::new(), CancellationToken::new());
        let write_timeout = WriteTimeout::new(activity.clone(), self.metrics.write_timeouts());
        let (requests, responses, send_goaway) = (activity.clone(), write_timeout.clone(), goaway.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let (context, responses, in_flight) = (context.clone(), responses.clone(), requests.begin());
            if self.should_send_goaway() {
                send_goaway.cancel();
            }
            // hyper omits the body of a HEAD response only in HTTP/1.1.
            let is_head = request.method() == Method::HEAD;
            boxed(async move {
                let mut response = context.handle(request).await;
                if is_head {
                    *response.body_mut() = ProxyBody::none();
                }
                response.map(|body| responses.track(body, in_flight))
            })
        });
        let mut builder = hyper::server::conn::http2::Builder::new(streams.clone());
        builder
            .timer(TokioTimer::new())
            .max_concurrent_streams(MAX_STREAMS)
            .max_header_list_size(MAX_HEADER_BYTES)
            .max_send_buf_size(STREAM_BUFFER)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT);
        let connection = builder.serve_connection(TokioIo::new(buffer.clone()), service);
        let mut connection = streams.drive(connection, buffer);
        tokio::select! {
            // A request that has arrived wins over the idle and header timeouts. The write timeout goes first
            // because a busy connection leaves no budget for timers polled after it.
            biased;
            () = write_timeout.all_aborted(timeouts.write) => return Ok(()),
            served = &mut connection => return served,
            timeout = activity.expired(timeouts) => match timeout {
                Timeout::Header => return Ok(()),
                Timeout::Idle => connection.connection().graceful_shutdown(),
            },
            () = goaway.cancelled() => connection.connection().graceful_shutdown(),
            () = drain_signal(&drain) => connection.connection().graceful_shutdown(),
        }
        closed(connection, activity, write_timeout, timeouts).await
    }

    fn should_send_goaway(&self) -> bool {
        self.goaway_chance > 0.0 && rand::random_bool(self.goaway_chance)
    }
}

// === impl AcceptedConnection ===

impl AcceptedConnection {
    /// Performs the TLS handshake, if any. Returns the transport, the client certificate and the connection's
    /// permits.
    async fn open(
        self,
        acceptor: &Acceptor,
        tls: Option<&ClientTls>,
    ) -> Result<(Transport, Option<Arc<Presented>>, ConnectionPermit), HandshakeError> {
        let Some(tls) = tls else { return Ok((Transport::Plain(self.stream), None, self.permit.connection)) };
        let (stream, permit) = acceptor.handshake(self.stream, self.permit, tls).await?;
        let (_, session) = stream.get_ref();
        let presented = tls.presented(session.peer_certificates()).map(Arc::new);
        let transport =
            if session.alpn_protocol() == Some(b"h2") { Transport::CorkedTls } else { Transport::Tls };
        Ok((transport(Box::new(stream)), presented, permit))
    }
}

// === impl ConnectionContext ===

impl ConnectionContext {
    async fn handle(self, mut request: Request<Incoming>) -> Response<ProxyBody> {
        request.extensions_mut().insert(PeerAddress(self.address));
        request.extensions_mut().insert(self.seat);
        request.extensions_mut().insert(self.client.clone());
        if let Some(presented) = self.presented {
            request.extensions_mut().insert(presented);
        }
        coop::spend_on_request().await;
        self.client.run_handler(async move { self.proxy.handle(request).await }.boxed()).await
    }
}

/// Boxes a handler future so that its memory is freed once it returns. hyper keeps the future's storage while
/// the response is sent, which is hours for a watch. Boxing also erases a type that would exceed the
/// compiler's recursion limit.
fn boxed<B>(
    response: impl Future<Output = Response<B>> + Send + 'static,
) -> impl Future<Output = Result<Response<B>, Infallible>> {
    response.boxed().map(Ok)
}

/// Drives a closing connection. In-flight responses continue as long as the client reads them.
async fn closed<E>(
    connection: impl Future<Output = Result<(), E>>,
    activity: ConnectionActivity,
    write_timeout: WriteTimeout,
    timeouts: Timeouts,
) -> Result<(), E> {
    tokio::select! {
        biased;
        () = write_timeout.all_aborted(timeouts.write) => Ok(()),
        served = connection => served,
        _ = activity.expired(timeouts.closing()) => Ok(()),
    }
}

/// Resolves when a connection that is accepted now must close for a drain.
async fn drain_signal(drain: &Drain) {
    if drain.has_begun() {
        drain.closed().await;
    } else {
        drain.begun().await;
    }
}
