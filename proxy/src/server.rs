//! The HTTP server: accepts connections, negotiates TLS and HTTP/1.1 or HTTP/2, and closes connections on
//! drain. Every request but a forwarder's check goes to [`Proxy::handle`]. Connection limits are in `accept`.
//!
//! A draining process keeps accepting for a while, until load balancers notice. Such connections are served
//! for that period, because a client that is disconnected immediately would just reconnect.
//!
//! The idle timeout is longer than the idle timeouts of common clients, because the client should be the
//! first to close.

pub(crate) mod accept;
mod chunks;
mod forwarder_check;
mod http2;
mod idle;
mod ignored_certificate;
mod linger;
mod number_sign;
mod open;
mod parse_error;
mod rebalance;
mod serving;
mod socket;
mod tcp;
mod websocket;
mod window_updates;
mod write_buffer;
mod write_timeout;

use std::convert::Infallible;
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use http::header::CONNECTION;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::combinators::InspectFrame;
use http_body_util::{BodyExt, Either};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1::{self, UpgradeableConnection};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use prometheus_client::registry::Registry;
use tokio::time::Instant;
use tracing::debug;
use weir_daemon::clients::{ClientPort, ClientTls, PresentedChain};
use weir_daemon::{Lifecycle, Stream};
use weir_upstream::BoxError;

use self::accept::{
    Acceptor, ConnectionLimits, ConnectionMetrics, ConnectionPermit, HandshakeError, HandshakePermit,
};
use self::http2::{MAX_STREAMS, StreamExecutor};
use self::idle::{ConnectionActivity, Timeout, Timeouts};
use self::linger::HTTP1_LINGER;
use self::number_sign::{NumberSign, Targets};
use self::open::OpenConnections;
use self::parse_error::ExplainParseError;
use self::rebalance::Rebalancing;
use self::socket::{ByteStream, Socket, Transport};
use self::websocket::{Handshake, SessionSlot};
use self::write_buffer::{LargeFrames, WriteBuffer};
use self::write_timeout::{PauseLimit, TimedBody, WriteTimeout};
use crate::auth::certificate::ConnectionUser;
use crate::buckets::ConnectedAt;
use crate::drain::Drain;
use crate::flow_control::cpu::accounting::ConnectionClient;
use crate::flow_control::cpu::coop;
use crate::handler::Proxy;
use crate::observe::Observation;
use crate::passthrough::{ConnectionPermits, PeerAddress};
use crate::response::body::{LongRunning, ProxyBody, Segments};

/// The timeout for request headers, including the wait for the first request. Equal to kube-apiserver's.
pub const HEADER_TIMEOUT: Duration = Duration::from_secs(32);
/// The idle timeout. Clients commonly close idle connections after 90 s; letting them close first avoids
/// racing a new request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The write timeout: how long a client may leave available response data unread. Upstream allows this long
/// for a whole list. Watches and logs may pause for longer.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of HTTP/1.1 request headers. Impersonation sends one per group.
const MAX_HEADERS: usize = 1_024;
/// The maximum HTTP/2 header list size, as in kube-apiserver: 1 MiB plus 32 bytes for each of ten headers.
const MAX_HEADER_BYTES: u32 = (1 << 20) + 320;
/// The HTTP/2 send buffer per stream, in bytes.
const STREAM_BUFFER: usize = 64 << 10;

/// The settings of a [`Server`].
#[derive(Clone, Copy, Debug)]
pub struct ServerOptions {
    /// The limits on connections.
    pub limits: ConnectionLimits,
    /// The timeout for request headers.
    pub header_timeout: Duration,
    /// The time after which a response that the client does not read is aborted.
    pub write_timeout: Duration,
    /// The probability of sending GOAWAY (HTTP/1.1: `Connection: close`) after a request, to rebalance clients across
    /// proxies. `None` is one request in 1,000, with GOAWAY only for Go's clients.
    pub goaway_chance: Option<f64>,
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            limits: ConnectionLimits::default(),
            header_timeout: HEADER_TIMEOUT,
            write_timeout: WRITE_TIMEOUT,
            goaway_chance: None,
        }
    }
}

/// The client-facing HTTP server.
#[derive(Clone)]
pub struct Server {
    proxy: Arc<Proxy>,
    lifecycle: Lifecycle,
    limits: ConnectionLimits,
    metrics: ConnectionMetrics,
    timeouts: Timeouts,
    rebalancing: Rebalancing,
    pauses: PauseLimit,
    connections: OpenConnections,
}

/// The per-connection context that is attached to each request.
#[derive(Clone)]
struct ConnectionContext {
    proxy: Arc<Proxy>,
    address: IpAddr,
    connected_at: ConnectedAt,
    certificate: ClientCertificate,
    permits: ConnectionPermits,
    client: ConnectionClient,
}

/// The certificate that a client sent in its handshake.
#[derive(Clone)]
enum ClientCertificate {
    None,
    /// There is no client CA.
    Ignored,
    Presented(Arc<PresentedChain>, ConnectionUser),
}

impl Server {
    /// Creates a server.
    pub fn new(proxy: Arc<Proxy>, lifecycle: Lifecycle, options: ServerOptions) -> Self {
        Self {
            pauses: PauseLimit::new(proxy.memory_pressure().clone()),
            proxy,
            lifecycle,
            limits: options.limits,
            metrics: ConnectionMetrics::default(),
            timeouts: Timeouts {
                header: options.header_timeout,
                idle: IDLE_TIMEOUT,
                write: options.write_timeout,
            },
            rebalancing: options.goaway_chance.map_or(Rebalancing::Default, Rebalancing::Chance),
            connections: OpenConnections::default(),
        }
    }

    /// Registers the metrics of connections and of direct reads.
    pub fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
        self.proxy.direct_reads().register(registry);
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
        let mut closed = pin!(drain.closed());
        loop {
            let next = async {
                let permit = acceptor.reserve().await;
                let (stream, address) = port.listener().accept().await;
                let permit = acceptor.admit_address(permit, address.ip())?;
                Some((stream, address.ip(), permit))
            };
            tokio::select! {
                biased;
                () = closed.as_mut() => return,
                accepted = next => {
                    // The connection exceeded the per-address limit and was closed.
                    let Some((stream, address, permit)) = accepted else { continue };
                    let (server, acceptor, tls) = (self.clone(), acceptor.clone(), port.tls().cloned());
                    let connection = server.connection(stream, address, permit, acceptor, tls);
                    self.lifecycle.spawn("client connection", connection);
                }
            }
        }
    }

    fn drain(&self) -> &Drain {
        self.proxy.drain()
    }

    fn write_timeout(&self, activity: ConnectionActivity, address: IpAddr) -> WriteTimeout {
        WriteTimeout::new(activity, self.metrics.write_timeouts.clone(), self.pauses.clone(), address)
    }

    async fn connection(
        self,
        stream: Stream,
        address: IpAddr,
        permit: HandshakePermit,
        acceptor: Acceptor,
        tls: Option<ClientTls>,
    ) {
        let _drain_guard = self.drain().client();
        // Boxed, or the task would hold the handshake's state for the connection's lifetime.
        let opening = Box::pin(open(stream, permit, &acceptor, tls.as_ref()));
        let (transport, certificate, permit) = match opening.await {
            Ok(opened) => opened,
            Err(error) => return debug!(error = &error as &dyn std::error::Error, "TLS handshake failed"),
        };
        let permits = ConnectionPermits::new(permit);
        let client = self.proxy.clients().cpu().connect(address);
        let connected_at = ConnectedAt(Instant::now());
        let context = ConnectionContext {
            proxy: self.proxy.clone(),
            address,
            connected_at,
            certificate,
            permits,
            client: client.clone(),
        };
        // An HTTP/2 client sends window updates until it has read the last response, of which the sockets may hold
        // megabytes. So it gets as long for those bytes as for any others.
        let linger = if matches!(transport, Transport::Tls(_)) { HTTP1_LINGER } else { self.timeouts.write };
        let rests = self.metrics.rests.clone();
        let memory = self.proxy.memory_pressure().clone();
        let stream = |transport| coop::count_writes(Socket::new(transport, linger, rests, memory));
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
        let activity = ConnectionActivity::new();
        let targets = Targets::default();
        let stream = ExplainParseError::new(activity.track_reads(targets.scan(stream)), activity.clone());
        let write_timeout = self.write_timeout(activity, context.address);
        let responses = write_timeout.clone();
        // hyper drops the service when the connection is upgraded.
        let _permits = context.permits.clone();
        // Not hyper's `keep_alive(false)`, which would add `close` to a 101 too.
        let is_draining = self.drain().has_begun();
        let session = SessionSlot::default();
        let slot = session.clone();
        let service = service_fn(move |mut request: Request<Incoming>| {
            let handshake = Handshake::mark(&mut request).map(|handshake| (handshake, slot.clone()));
            let is_rejected = targets.next_has_number_sign();
            if is_rejected {
                request.extensions_mut().insert(NumberSign);
            }
            let is_last = is_rejected || is_draining || self.rebalancing.picks(&request);
            let response = context.clone().respond(request, responses.clone(), move |response| {
                chunks::one_event_each(response);
                if is_last && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
            });
            response.map_ok(move |response| match handshake {
                Some((handshake, slot)) => handshake.switch(response, &slot),
                None => response.map(Either::Left),
            })
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(None);
        builder.max_headers(MAX_HEADERS);
        let connection = builder.serve_connection(TokioIo::new(stream), service).with_upgrades();
        // Dropped before the session runs, so that the session's upgrade fails if the 101 was never sent.
        self.drive(pin!(connection), &write_timeout, None, UpgradeableConnection::graceful_shutdown).await?;
        let Some(session) = session.lock().take() else { return Ok(()) };
        // A watch ends by itself in a drain.
        self.drive(Box::pin(session.run()).as_mut(), &write_timeout, None, |_| {}).await
    }

    async fn http2(
        self,
        buffer: WriteBuffer<impl ByteStream>,
        context: ConnectionContext,
    ) -> Result<(), BoxError> {
        let write_timeout = self.write_timeout(ConnectionActivity::new(), context.address);
        let goaway = Arc::new(AtomicBool::new(false));
        let (responses, send_goaway) = (write_timeout.clone(), goaway.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            if self.rebalancing.picks(&request) {
                send_goaway.store(true, Ordering::Relaxed);
            }
            // hyper omits the body of a HEAD response only in HTTP/1.1.
            let is_head = request.method() == Method::HEAD;
            context.clone().respond(request, responses.clone(), move |response| {
                if is_head {
                    *response.body_mut() = ProxyBody::none();
                }
            })
        });
        let streams = StreamExecutor::default();
        let mut builder = hyper::server::conn::http2::Builder::new(streams.clone());
        builder
            .max_concurrent_streams(MAX_STREAMS)
            .max_header_list_size(MAX_HEADER_BYTES)
            .max_send_buf_size(STREAM_BUFFER);
        let connection = builder.serve_connection(TokioIo::new(buffer.clone()), service);
        let connection = pin!(streams.drive(connection, buffer));
        self.drive(connection, &write_timeout, Some(&*goaway), |both| {
            both.get_mut().connection().graceful_shutdown();
        })
        .await
    }

    /// Drives a connection to its end. The idle timeout, `goaway` and a drain call `shut_down`, after which
    /// in-flight responses continue as long as the client reads them.
    ///
    /// Every event of a watch polls all branches, so none of them takes a lock that connections share.
    async fn drive<C: Future<Output = Result<(), E>>, E>(
        &self,
        mut connection: Pin<&mut C>,
        write_timeout: &WriteTimeout,
        goaway: Option<&AtomicBool>,
        shut_down: fn(Pin<&mut C>),
    ) -> Result<(), E> {
        let activity = write_timeout.activity();
        let mut registration = self.connections.register(activity.clone());
        // The flag needs no waker: it is set while the connection is polled, and read directly afterwards.
        let goaway = poll_fn(|_| match goaway {
            Some(flag) if flag.load(Ordering::Relaxed) => Poll::Ready(()),
            Some(_) | None => Poll::Pending,
        });
        tokio::select! {
            // A request that has arrived wins over the idle and header timeouts. The write timeout must
            // follow the connection, to see the responses that this poll has left unread.
            biased;
            served = connection.as_mut() => return served,
            () = write_timeout.all_aborted(self.timeouts.write) => return Ok(()),
            timeout = activity.expired(self.timeouts) => if timeout == Timeout::Header { return Ok(()) },
            _ = &mut registration.ended => return Ok(()),
            () = goaway => {}
            () = drain_signal(self.drain()) => {}
        }
        shut_down(connection.as_mut());
        tokio::select! {
            biased;
            served = connection => served,
            () = write_timeout.all_aborted(self.timeouts.write) => Ok(()),
            _ = &mut registration.ended => Ok(()),
            // The write timeout replaces the idle timeout, so that the client can read the last response.
            _ = activity.expired(Timeouts { idle: self.timeouts.write, ..self.timeouts }) => Ok(()),
        }
    }
}

/// A response whose body counts its bytes, and ends the request's observation when it is dropped.
type Observed<Count> = Result<Response<InspectFrame<TimedBody, Count>>, Infallible>;

impl ConnectionContext {
    /// Counts a request as in flight and handles it. `adjust` makes the changes that the HTTP version needs.
    ///
    /// The future is boxed so that its memory is freed once it returns. hyper keeps the future's storage while
    /// the response is sent, which is hours for a watch. Boxing also erases a type that would exceed the
    /// compiler's recursion limit.
    fn respond(
        self,
        request: Request<Incoming>,
        write_timeout: WriteTimeout,
        adjust: impl FnOnce(&mut Response<ProxyBody>) + Send + 'static,
    ) -> BoxFuture<'static, Observed<impl FnMut(&Frame<Segments>) + Send + 'static>> {
        let in_flight = write_timeout.activity().begin();
        let work = self.client.begin_work();
        Box::pin(async move {
            let is_certificate_ignored = matches!(self.certificate, ClientCertificate::Ignored);
            let (mut response, observation) = self.handle(request).await;
            if is_certificate_ignored {
                Box::pin(ignored_certificate::explain(&mut response)).await;
            }
            adjust(&mut response);
            let long_running = response.extensions_mut().remove();
            // A watch is mostly idle, so its body tells when it is work.
            let work = (!matches!(long_running, Some(LongRunning { is_watch: true }))).then_some(work);
            let count = move |frame: &Frame<Segments>| {
                let _held_with_the_body = &work;
                if let Some(observation) = &observation {
                    observation.add_bytes(frame.data_ref().map_or(0, Segments::len));
                }
            };
            Ok(response.map(|body| write_timeout.track(body, long_running, in_flight).inspect_frame(count)))
        })
    }

    async fn handle(self, mut request: Request<Incoming>) -> (Response<ProxyBody>, Option<Observation>) {
        request.extensions_mut().insert(PeerAddress(self.address));
        request.extensions_mut().insert(self.connected_at);
        request.extensions_mut().insert(self.permits);
        request.extensions_mut().insert(self.client.clone());
        if let ClientCertificate::Presented(chain, user) = self.certificate {
            request.extensions_mut().insert(chain);
            request.extensions_mut().insert(user);
        }
        coop::spend_on_request().await;
        let (parts, body) = request.into_parts();
        if let Some(response) = number_sign::reject(&parts) {
            return (response, None);
        }
        if let Some(response) = forwarder_check::respond(&parts, self.proxy.upstream()) {
            return (response, None);
        }
        let request = Request::from_parts(parts, body);
        let handler = async move { self.proxy.handle(request).await };
        let (response, observation) = self.client.run_handler(handler.boxed()).await;
        (response, Some(observation))
    }
}

/// Performs the TLS handshake, if any. Returns the transport, the client's certificates and the connection's
/// permits.
async fn open(
    stream: Stream,
    permit: HandshakePermit,
    acceptor: &Acceptor,
    tls: Option<&ClientTls>,
) -> Result<(Transport, ClientCertificate, ConnectionPermit), HandshakeError> {
    let Some(tls) = tls else {
        return Ok((Transport::Plain(stream.into()), ClientCertificate::None, permit.connection));
    };
    let (stream, permit) = acceptor.handshake(stream, permit, tls).await?;
    let (_, session) = stream.get_ref();
    let chain = session.peer_certificates();
    let certificate = match tls.presented(chain) {
        Some(chain) => ClientCertificate::Presented(Arc::new(chain), ConnectionUser::default()),
        None if chain.is_some_and(|chain| !chain.is_empty()) => ClientCertificate::Ignored,
        None => ClientCertificate::None,
    };
    let transport =
        if session.alpn_protocol() == Some(b"h2") { Transport::CorkedTls } else { Transport::Tls };
    Ok((transport(Box::new(stream)), certificate, permit))
}

/// Resolves when a connection that is accepted now must close for a drain.
async fn drain_signal(drain: &Drain) {
    let mut deadline = drain.deadline();
    if deadline.instant().is_some() {
        drain.closed().await;
    } else {
        // A busy connection leaves no budget, and must still get its GOAWAY.
        tokio::task::coop::unconstrained(poll_fn(|context| deadline.poll_changed(context))).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_drain_reaches_a_busy_connection_at_once_and_a_new_one_later() {
        let drain = Drain::new();
        let mut open = pin!(drain_signal(&drain));
        assert_eq!(open.as_mut().now_or_never(), None);
        drain.begin(Duration::from_secs(30));
        let mut new = pin!(drain_signal(&drain));
        assert_eq!(new.as_mut().now_or_never(), None);
        while tokio::task::coop::consume_budget().now_or_never().is_some() {}
        assert_eq!(open.now_or_never(), Some(()));
        tokio::time::timeout(Duration::from_secs(4), new).await.expect("the listener has closed");
    }
}
