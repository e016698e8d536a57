//! The HTTP server: accepts connections, negotiates TLS and HTTP/1.1 or HTTP/2, and closes connections on
//! drain. Every request goes to [`Proxy::answer`]. Connection limits are in `entrance`.
//!
//! A draining process keeps accepting for a while, until load balancers notice. Such connections are served
//! for that period, because a client that is disconnected immediately would just reconnect.

pub mod accept;
pub(crate) mod http2;
pub(crate) mod idle;
pub(crate) mod linger;
pub(crate) mod socket;
pub(crate) mod write_buffer;
pub(crate) mod write_timeout;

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

use self::accept::{Connected, Entrance, EntranceLimits, EntranceMetrics, HandshakeError, LetIn};
use self::http2::{STREAMS, StreamExecutor};
use self::idle::{Activity, Over, Waits};
use self::linger::Lingering;
use self::socket::{ByteStream, Socket, Transport};
use self::write_buffer::{Gathered, Keeper};
use self::write_timeout::Answers;
use crate::drain::Drain;
use crate::flow_control::cpu::coop;
use crate::flow_control::{Owner, PeerAddress};
use crate::handler::Proxy;
use crate::passthrough::ConnectionPermits;
use crate::response::body::ProxyBody;

/// The timeout for request headers, including the wait for the first request. Equal to kube-apiserver's.
pub const HEAD_LIMIT: Duration = Duration::from_secs(32);
/// The idle timeout. Clients commonly close idle connections after 90 s; letting them close first avoids
/// racing a new request.
const IDLE_LIMIT: Duration = Duration::from_secs(120);
/// The write timeout: how long a client may leave available response data unread. Upstream allows this long
/// for a whole list, and almost no time for a watch.
pub const UNREAD_LIMIT: Duration = Duration::from_secs(60);
/// The maximum number of HTTP/1.1 request headers. Impersonation sends one per group.
const HEADERS: usize = 1_024;
/// The maximum HTTP/2 header list size, as in kube-apiserver: 1 MiB plus 32 bytes for each of ten headers.
const HEADER_BYTES: u32 = (1 << 20) + 320;
/// The HTTP/2 send buffer per stream, in bytes.
const STREAM_BUFFER: usize = 64 << 10;
/// The HTTP/2 keepalive ping interval and timeout.
const PING_EVERY: Duration = Duration::from_secs(30);
const PING_LIMIT: Duration = Duration::from_secs(15);

/// The client-facing HTTP server.
#[derive(Clone)]
pub struct Server {
    proxy: Arc<Proxy>,
    lifecycle: Lifecycle,
    limits: EntranceLimits,
    metrics: EntranceMetrics,
    waits: Waits,
    goaway_chance: f64,
}

/// The per-connection context that is attached to each request.
#[derive(Clone)]
struct Asker {
    proxy: Arc<Proxy>,
    from: IpAddr,
    presented: Option<Arc<Presented>>,
    seat: ConnectionPermits,
    owner: Owner,
}

/// An accepted connection before its handshake.
struct Accepted {
    stream: TcpStream,
    from: IpAddr,
    place: LetIn,
}

// === impl Server ===

impl Server {
    /// Creates a server with default limits and timeouts.
    pub fn new(proxy: Arc<Proxy>, lifecycle: Lifecycle) -> Self {
        let (limits, metrics) = (EntranceLimits::default(), EntranceMetrics::default());
        let waits = Waits { head: HEAD_LIMIT, idle: IDLE_LIMIT, unread: UNREAD_LIMIT };
        Self { proxy, lifecycle, limits, metrics, waits, goaway_chance: 0.0 }
    }

    /// Sets the connection limits.
    #[must_use]
    pub fn limited(self, limits: EntranceLimits) -> Self {
        Self { limits, ..self }
    }

    /// Sets the request header timeout.
    #[must_use]
    pub fn heads_within(self, head: Duration) -> Self {
        Self { waits: Waits { head, ..self.waits }, ..self }
    }

    /// Sets the write timeout, after which a response that the client does not read is aborted.
    #[must_use]
    pub fn read_within(self, unread: Duration) -> Self {
        Self { waits: Waits { unread, ..self.waits }, ..self }
    }

    /// Sets the probability of sending GOAWAY (HTTP/1.1: `Connection: close`) after a request, to rebalance
    /// clients across proxies. In-flight requests continue.
    #[must_use]
    pub fn moving_clients(self, goaway_chance: f64) -> Self {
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
        let entrance = Entrance::new(self.limits, self.metrics.clone());
        let mut closed = std::pin::pin!(drain.closed());
        let mut said = None;
        loop {
            let next = async {
                let place = entrance.place(&mut said).await;
                let (stream, from) = port.listener().accept().await;
                let place = entrance.let_in(place, from.ip())?;
                Some(Accepted { stream, from: from.ip(), place })
            };
            tokio::select! {
                biased;
                () = closed.as_mut() => return,
                accepted = next => {
                    // The connection exceeded the per-address limit and was closed.
                    let Some(accepted) = accepted else { continue };
                    let (server, entrance, tls) = (self.clone(), entrance.clone(), port.tls().cloned());
                    let connection = async move { server.connection(accepted, (&entrance, tls.as_ref())).await };
                    self.lifecycle.spawn("client connection", connection);
                }
            }
        }
    }

    fn drain(&self) -> &Drain {
        self.proxy.drain()
    }

    async fn connection(self, accepted: Accepted, (entrance, tls): (&Entrance, Option<&ClientTls>)) {
        let (_counted, from) = (self.drain().client(), accepted.from);
        // Boxed, or the task would hold the handshake's state for the connection's lifetime.
        let (transport, presented, connected) = match Box::pin(accepted.open(entrance, tls)).await {
            Ok(opened) => opened,
            Err(error) => return debug!(error = &error as &dyn std::error::Error, "client refused"),
        };
        let (seat, owner) = (ConnectionPermits::new(connected), self.proxy.clients().connected(from));
        let asker = Asker { proxy: self.proxy.clone(), from, presented, seat, owner: owner.clone() };
        let stream = |transport| Lingering::new(coop::count_writes(Socket::new(transport)));
        let serving = match transport {
            Transport::Tls(_) => self.http1(stream(transport), asker).boxed(),
            Transport::CorkedTls(_) => {
                self.http2(Gathered::new(stream(transport), Keeper::Stream), asker).boxed()
            }
            Transport::Plain(_) => {
                self.http2(Gathered::new(stream(transport), Keeper::Buffer), asker).boxed()
            }
        };
        if let Err(error) = owner.serve(serving).await {
            debug!(%error, "client connection ended");
        }
    }

    async fn http1(self, stream: impl ByteStream, asker: Asker) -> Result<(), BoxError> {
        let (drain, waits, activity) = (self.drain().clone(), self.waits, Activity::new());
        let stream = activity.hears(stream);
        let answers = Answers::new(activity.clone(), self.metrics.unread());
        let (begun, sent) = (activity.clone(), answers.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let (asker, is_last, under_way) = (asker.clone(), self.draws_goaway(), begun.begin());
            let sent = sent.clone();
            boxed(async move {
                let mut response = asker.answer(request).await;
                if is_last && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                response.map(|body| sent.send(body, under_way))
            })
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(None);
        builder.max_headers(HEADERS).keep_alive(!drain.has_begun());
        let connection = builder.serve_connection(TokioIo::new(stream), service).with_upgrades();
        let mut connection = std::pin::pin!(connection);
        tokio::select! {
            // A request that has arrived wins over the idle and header timeouts. The write timeout goes first
            // because a busy connection leaves no budget for timers polled after it.
            biased;
            () = answers.given_up(waits.unread) => return Ok(()),
            served = connection.as_mut() => return Ok(served?),
            over = activity.over(waits) => match over {
                Over::Head => return Ok(()),
                Over::Idle => connection.as_mut().graceful_shutdown(),
            },
            () = told(&drain) => connection.as_mut().graceful_shutdown(),
        }
        Ok(closed(connection, (activity, answers), waits).await?)
    }

    async fn http2(self, wire: Gathered<impl ByteStream>, asker: Asker) -> Result<(), BoxError> {
        let (drain, waits, streams) = (self.drain().clone(), self.waits, StreamExecutor::default());
        let (activity, last) = (Activity::new(), CancellationToken::new());
        let answers = Answers::new(activity.clone(), self.metrics.unread());
        let (begun, sent, drawn) = (activity.clone(), answers.clone(), last.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let (asker, sent, under_way) = (asker.clone(), sent.clone(), begun.begin());
            if self.draws_goaway() {
                drawn.cancel();
            }
            // hyper omits the body of a HEAD response only in HTTP/1.1.
            let is_head = request.method() == Method::HEAD;
            boxed(async move {
                let mut response = asker.answer(request).await;
                if is_head {
                    *response.body_mut() = ProxyBody::none();
                }
                response.map(|body| sent.send(body, under_way))
            })
        });
        let mut builder = hyper::server::conn::http2::Builder::new(streams.clone());
        builder
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS)
            .max_header_list_size(HEADER_BYTES)
            .max_send_buf_size(STREAM_BUFFER)
            .keep_alive_interval(PING_EVERY)
            .keep_alive_timeout(PING_LIMIT);
        let connection = builder.serve_connection(TokioIo::new(wire.clone()), service);
        let mut multiplexed = streams.drive(connection, wire);
        tokio::select! {
            // A request that has arrived wins over the idle and header timeouts. The write timeout goes first
            // because a busy connection leaves no budget for timers polled after it.
            biased;
            () = answers.given_up(waits.unread) => return Ok(()),
            served = &mut multiplexed => return served,
            over = activity.over(waits) => match over {
                Over::Head => return Ok(()),
                Over::Idle => multiplexed.connection().graceful_shutdown(),
            },
            () = last.cancelled() => multiplexed.connection().graceful_shutdown(),
            () = told(&drain) => multiplexed.connection().graceful_shutdown(),
        }
        closed(multiplexed, (activity, answers), waits).await
    }

    fn draws_goaway(&self) -> bool {
        self.goaway_chance > 0.0 && rand::random_bool(self.goaway_chance)
    }
}

// === impl Accepted ===

impl Accepted {
    /// Performs the TLS handshake, if any. Returns the transport, the client certificate and the connection's
    /// permits.
    async fn open(
        self,
        entrance: &Entrance,
        tls: Option<&ClientTls>,
    ) -> Result<(Transport, Option<Arc<Presented>>, Connected), HandshakeError> {
        let Some(tls) = tls else { return Ok((Transport::Plain(self.stream), None, self.place.connected)) };
        let (stream, connected) = entrance.handshake((self.stream, self.place), tls).await?;
        let (_, session) = stream.get_ref();
        let presented = tls.presented(session.peer_certificates()).map(Arc::new);
        let transport =
            if session.alpn_protocol() == Some(b"h2") { Transport::CorkedTls } else { Transport::Tls };
        Ok((transport(Box::new(stream)), presented, connected))
    }
}

// === impl Asker ===

impl Asker {
    async fn answer(self, mut request: Request<Incoming>) -> Response<ProxyBody> {
        request.extensions_mut().insert(PeerAddress(self.from));
        request.extensions_mut().insert(self.seat);
        request.extensions_mut().insert(self.owner.clone());
        if let Some(presented) = self.presented {
            request.extensions_mut().insert(presented);
        }
        coop::spend_on_request().await;
        self.owner.decide(async move { self.proxy.answer(request).await }.boxed()).await
    }
}

/// Boxes a handler future so that its memory is freed once it returns. hyper keeps the future's storage while
/// the response is sent, which is hours for a watch. Boxing also erases a type that would exceed the
/// compiler's recursion limit.
fn boxed<B>(
    answering: impl Future<Output = Response<B>> + Send + 'static,
) -> impl Future<Output = Result<Response<B>, Infallible>> {
    answering.boxed().map(Ok)
}

/// Drives a closing connection. In-flight responses continue as long as the client reads them.
async fn closed<E>(
    connection: impl Future<Output = Result<(), E>>,
    (activity, answers): (Activity, Answers),
    waits: Waits,
) -> Result<(), E> {
    tokio::select! {
        biased;
        () = answers.given_up(waits.unread) => Ok(()),
        served = connection => served,
        _ = activity.over(waits.closing()) => Ok(()),
    }
}

/// Resolves when a connection that is accepted now must close for a drain.
async fn told(drain: &Drain) {
    if drain.has_begun() {
        drain.closed().await;
    } else {
        drain.begun().await;
    }
}
