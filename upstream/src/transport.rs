//! One HTTP connection over a byte stream, using HTTP/2 if the server selects it. Both weir's own connections
//! and the pooled ones are built on this.

mod dial;
mod keepalive;
mod shard_checks;
mod tunnel;

use std::{
    error::Error,
    future::Future,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use http::{HeaderMap, HeaderValue, Request, Response, Uri, Version, header, uri::PathAndQuery};
use hyper::{
    body::Incoming,
    client::conn::{TrySendError, http1, http2},
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{sync::watch, time::Instant};
use tracing::debug;
use weir_daemon::TaskExecutor;

pub(crate) use self::keepalive::PingConfig;
use self::{
    dial::{Socket, Stream},
    keepalive::ReadDue,
    shard_checks::ShardChecks,
};
use crate::{
    credentials::{ReloadCause, TlsIdentity},
    egress::EgressProxy,
    endpoint::Endpoint,
    error::{ConnectError, is_tls_error},
    request::RequestBody,
};

/// The overall connect timeout, including DNS, TCP and TLS.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long one address of a name may take while further ones are left to try. It allows for one lost SYN.
const ADDRESS_TIMEOUT: Duration = Duration::from_millis(1_500);

// A dead address must leave time for the next address.
const _: () = assert!(ADDRESS_TIMEOUT.as_millis() < CONNECT_TIMEOUT.as_millis());

/// Go's default header limit. hyper's 16 KB would reject responses with many warnings.
const MAX_HEADER_BYTES: u32 = 1 << 20;
const MAX_HTTP1_HEADERS: usize = 1_024;

/// The HTTP/2 frame size. Larger frames save reads and cost one buffer per connection.
const MAX_FRAME_BYTES: u32 = 64 * 1024;

/// The stream window of Go's client. A response takes a round trip for each window.
pub(crate) const LARGE_WINDOW_BYTES: u32 = 4 << 20;

/// The HTTP/2 flow-control windows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WindowSizes {
    /// The stream window in bytes.
    pub(crate) stream: u32,
    /// The connection window in bytes.
    pub(crate) connection: u32,
}

/// The settings of a new connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectOptions {
    pub(crate) identity: TlsIdentity,
    pub(crate) windows: WindowSizes,
    pub(crate) pings: PingConfig,
}

/// One connection, ready for requests.
#[derive(Debug)]
pub(crate) enum Transport {
    Http2(Http2Connection),
    Http1(http1::SendRequest<RequestBody>),
}

/// An HTTP/2 connection. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Http2Connection {
    sender: http2::SendRequest<RequestBody>,
    /// The server's current `SETTINGS_MAX_CONCURRENT_STREAMS`.
    max_streams: Arc<AtomicUsize>,
    state: watch::Sender<ConnectionState>,
    read_due: ReadDue,
    shard_checks: Arc<ShardChecks>,
}

/// The lifecycle state of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConnectionState {
    Open,
    /// It gets no new requests; responses may still arrive.
    Closing,
    /// It has closed, and will not send the requests in its queue.
    Closed,
}

/// The reason why a request got no response.
pub(crate) enum SendFailure {
    /// It was never sent.
    Unsent(hyper::Error),
    /// It is stuck in the connection's queue and will never be sent.
    Stuck,
    /// The server declared that it did not process it.
    Refused(hyper::Error),
    /// It may have been processed.
    Broken(hyper::Error),
    /// It may have been processed, and the wait for its response timed out.
    TimedOut,
}

impl ConnectOptions {
    /// The settings of a connection that many clients share.
    ///
    /// The stream windows bound its unread bytes: 64 × 256 KiB = 16 MiB. The connection window is the largest possible,
    /// because h2 allows half of it for unread small DATA frames, at 256 bytes less the payload each, and then ends the
    /// connection. With 1 GiB, 64 stalled streams stay within that for any frames of 4 bytes or more; a watch event is
    /// larger.
    pub(crate) fn pooled(identity: TlsIdentity) -> Self {
        let windows = WindowSizes { stream: 256 << 10, connection: (1 << 31) - 1 };
        Self { identity, windows, pings: PingConfig::DEFAULT }
    }

    /// The settings of a shared connection for reads that have a permit for a large window. By the same rule, it
    /// takes any frames of 64 bytes or more, and the apiserver writes a list in kilobytes.
    pub(crate) fn with_large_windows(self) -> Self {
        Self { windows: WindowSizes { stream: LARGE_WINDOW_BYTES, ..self.windows }, ..self }
    }

    /// The settings of a connection for one stream of a workload's bytes.
    ///
    /// By the same rule, its unread frames take at most 4 MiB. It ends only if they are smaller than 8 bytes.
    pub(crate) fn unshared(identity: TlsIdentity) -> Self {
        Self { windows: WindowSizes { stream: 128 << 10, connection: 8 << 20 }, ..Self::pooled(identity) }
    }
}

/// Opens a connection to the instance and records the result in its health.
pub(crate) async fn open(endpoint: &Endpoint, options: ConnectOptions) -> Result<Transport, ConnectError> {
    let started = Instant::now();
    let opened = match tokio::time::timeout(CONNECT_TIMEOUT, connect(endpoint, options)).await {
        Ok(opened) => opened,
        Err(_) => Err(ConnectError::Timeout { instance: endpoint.name().to_owned() }),
    };
    match &opened {
        Ok(_) => endpoint.record_connected(),
        Err(error) => endpoint.record_connect_failure(started, error),
    }
    opened
}

async fn connect(endpoint: &Endpoint, options: ConnectOptions) -> Result<Transport, ConnectError> {
    let stream = stream_with_reload(endpoint, options.identity).await?;
    let failed = |source| ConnectError::Http { instance: endpoint.name().to_owned(), source };
    let transport = if dial::is_http2(&stream) {
        http2_handshake(endpoint, stream, options).await
    } else {
        http1_handshake(endpoint, stream).await
    };
    transport.map_err(failed)
}

/// A certificate that is rejected, by either side, may have been rotated on disk: reloads the files and tries once more.
async fn stream_with_reload(endpoint: &Endpoint, identity: TlsIdentity) -> Result<Stream, ConnectError> {
    let generation = endpoint.credentials.generation();
    let first = stream(endpoint, identity).await;
    let is_rejected = matches!(&first, Err(ConnectError::Tls { source, .. }) if is_tls_error(source));
    if is_rejected && endpoint.credentials.reload(ReloadCause::ConnectionFailed, generation).await {
        return stream(endpoint, identity).await;
    }
    first
}

async fn stream(endpoint: &Endpoint, identity: TlsIdentity) -> Result<Stream, ConnectError> {
    let socket = socket(endpoint).await?;
    let Some(server_name) = endpoint.target.server_name.clone() else { return Ok(Stream::Left(socket)) };
    dial::tls(socket, endpoint.credentials.tls(identity), server_name)
        .await
        .map_err(|source| ConnectError::Tls { instance: endpoint.name().to_owned(), source })
}

pub(crate) async fn socket(endpoint: &Endpoint) -> Result<Socket, ConnectError> {
    let target = &endpoint.target;
    let failed = |source| ConnectError::Tcp { instance: target.name.clone(), source };
    if let Some(proxy) = &target.proxy {
        // Boxed, so that the future of every request does not grow by a proxy's handshakes.
        return Box::pin(tunnel::open(endpoint, proxy)).await.map(Socket::Right).map_err(failed);
    }
    let addresses = target
        .resolve()
        .await
        .map_err(|source| ConnectError::Resolve { host: target.host.clone(), source })?;
    dial::tcp(&addresses, ADDRESS_TIMEOUT).await.map(Socket::Left).map_err(failed)
}

async fn http2_handshake(
    endpoint: &Endpoint,
    stream: Stream,
    options: ConnectOptions,
) -> Result<Transport, hyper::Error> {
    let ConnectOptions { windows, pings, .. } = options;
    let (stream, read_due) = keepalive::track_reads(stream, pings);
    let executor = TaskExecutor::new(endpoint.lifecycle.clone(), "upstream stream");
    let (sender, mut connection) = http2::Builder::new(executor)
        .timer(TokioTimer::new())
        .initial_stream_window_size(windows.stream)
        .initial_connection_window_size(windows.connection)
        .max_frame_size(MAX_FRAME_BYTES)
        .max_header_list_size(MAX_HEADER_BYTES)
        // Each response that races with a departed client's reset may count as an error. By default the
        // 1,025th closes the connection, with all other clients' requests.
        .max_local_error_reset_streams(None)
        .keep_alive_interval(pings.interval)
        .keep_alive_timeout(pings.timeout)
        .keep_alive_while_idle(true)
        .handshake(TokioIo::new(stream))
        .await?;
    let max_streams = Arc::new(AtomicUsize::new(connection.current_max_send_streams()));
    let published = Arc::clone(&max_streams);
    let watched = std::future::poll_fn(move |context| {
        let polled = Pin::new(&mut connection).poll(context);
        published.store(connection.current_max_send_streams(), Ordering::Relaxed);
        polled
    });
    let state = watch::Sender::new(ConnectionState::Open);
    let states = state.clone();
    let driver = async move {
        // Drop the connection and its queue before announcing the end.
        let result = watched.await;
        states.send_replace(ConnectionState::Closed);
        result
    };
    spawn_driver(endpoint, driver);
    Ok(Transport::Http2(Http2Connection {
        sender,
        max_streams,
        state,
        read_due,
        shard_checks: Arc::default(),
    }))
}

async fn http1_handshake(endpoint: &Endpoint, stream: Stream) -> Result<Transport, hyper::Error> {
    let (mut sender, connection) = http1::Builder::new()
        .max_headers(MAX_HTTP1_HEADERS)
        .max_header_size(MAX_HEADER_BYTES as usize)
        .handshake(TokioIo::new(stream))
        .await?;
    spawn_driver(endpoint, connection.with_upgrades());
    // A sender counts as busy until its task has run once.
    sender.ready().await?;
    Ok(Transport::Http1(sender))
}

/// Spawns the connection's task, which ends when it breaks or when its sender and all responses are dropped.
fn spawn_driver<F>(endpoint: &Endpoint, connection: F)
where
    F: Future<Output = Result<(), hyper::Error>> + Send + 'static,
{
    let name = endpoint.name().to_owned();
    endpoint.lifecycle.spawn("upstream connection", async move {
        if let Err(error) = connection.await {
            debug!(instance = name, error = &error as &dyn Error, "upstream connection broke");
        }
    });
}

impl Transport {
    /// Sets the request's URI and host for this instance and protocol, preserving the path byte for byte.
    pub(crate) fn set_uri(
        &self,
        endpoint: &Endpoint,
        path: &PathAndQuery,
        request: &mut Request<RequestBody>,
    ) -> Result<(), http::Error> {
        let target = &endpoint.target;
        let path = match target.base_path.as_str() {
            "" => path.clone(),
            // The root maps to the base path, without a trailing slash.
            base if path.path() == "/" => {
                let query = path.query().map_or_default(|query| format!("?{query}"));
                PathAndQuery::from_maybe_shared(format!("{base}{query}"))?
            }
            base => PathAndQuery::from_maybe_shared(format!("{base}{path}"))?,
        };
        let authority = target.authority.as_str();
        match self {
            Self::Http2(_) => {
                let scheme = if target.server_name.is_some() { "https" } else { "http" };
                *request.uri_mut() =
                    Uri::builder().scheme(scheme).authority(authority).path_and_query(path).build()?;
                *request.version_mut() = Version::HTTP_2;
                request.headers_mut().remove(header::HOST);
            }
            Self::Http1(_) => {
                let proxy = target.forward_proxy();
                *request.uri_mut() = match proxy {
                    Some(_) => {
                        Uri::builder().scheme("http").authority(authority).path_and_query(path).build()?
                    }
                    None => Uri::from(path),
                };
                if let Some(value) = proxy.and_then(EgressProxy::authorization) {
                    request.headers_mut().insert(header::PROXY_AUTHORIZATION, value);
                }
                *request.version_mut() = Version::HTTP_11;
                request.headers_mut().insert(header::HOST, HeaderValue::from_str(authority)?);
                join_cookies(request.headers_mut())?;
            }
        }
        Ok(())
    }

    /// Resolves when the connection reaches a state. Never resolves for HTTP/1.1, which has only one request.
    pub(crate) fn wait_for(&self, state: ConnectionState) -> impl Future<Output = ()> + Send + use<> {
        let states = match self {
            Self::Http2(http2) => Some(http2.state.subscribe()),
            Self::Http1(_) => None,
        };
        async move {
            let Some(mut states) = states else { return std::future::pending().await };
            // An error means that the connection is gone, which is past every state.
            drop(states.wait_for(|current| *current >= state).await);
        }
    }

    /// The connection's checks for `shardSelector`. Over HTTP/1.1 each request checks for itself.
    pub(crate) fn shard_checks(&self) -> Arc<ShardChecks> {
        match self {
            Self::Http2(http2) => Arc::clone(&http2.shard_checks),
            Self::Http1(_) => Arc::default(),
        }
    }

    /// Waits until the connection accepts another request, after the previous response has been read.
    pub(crate) async fn ready(&mut self) -> Result<(), hyper::Error> {
        match self {
            Self::Http2(_) => Ok(()),
            Self::Http1(sender) => sender.ready().await,
        }
    }

    /// Sends a request that [`Transport::set_uri`] has prepared.
    pub(crate) async fn send(
        &mut self,
        request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, SendFailure> {
        match self {
            Self::Http2(http2) => http2.sender.try_send_request(request).await,
            Self::Http1(sender) => sender.try_send_request(request).await,
        }
        .map_err(SendFailure::from)
    }
}

/// HTTP/2 clients may send each cookie in a field of its own; HTTP/1.1 allows one `Cookie` line (RFC 9113, 8.2.3).
fn join_cookies(headers: &mut HeaderMap) -> Result<(), http::Error> {
    let cookies: Vec<_> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1 {
        let joined = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))?;
        headers.insert(header::COOKIE, joined);
    }
    Ok(())
}

impl Http2Connection {
    /// How long the acknowledgement of a ping has been outstanding.
    pub(crate) fn unresponsive_for(&self) -> Duration {
        self.read_due.overdue_by()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Marks the connection as closing.
    pub(crate) fn close(&self) {
        self.state.send_if_modified(|state| {
            let has_changed = *state < ConnectionState::Closing;
            *state = (*state).max(ConnectionState::Closing);
            has_changed
        });
    }

    pub(crate) fn max_streams(&self) -> usize {
        self.max_streams.load(Ordering::Relaxed)
    }
}

impl SendFailure {
    /// The connection's error; `None` for a timeout.
    pub(crate) fn into_error(self) -> Option<hyper::Error> {
        match self {
            Self::Unsent(error) | Self::Refused(error) | Self::Broken(error) => Some(error),
            Self::Stuck | Self::TimedOut => None,
        }
    }
}

impl From<TrySendError<Request<RequestBody>>> for SendFailure {
    fn from(mut error: TrySendError<Request<RequestBody>>) -> Self {
        let was_sent = error.take_message().is_none();
        let error = error.into_error();
        match was_sent {
            false => Self::Unsent(error),
            true if is_refusal(&error) => Self::Refused(error),
            true => Self::Broken(error),
        }
    }
}

/// Whether the server declared that it did not process this request, by REFUSED_STREAM or GOAWAY. h2 fails a
/// stream with the server's GOAWAY only if the stream is above its last stream id or had not started. Earlier
/// streams fail later, with the connection's error.
///
/// hyper checks for a GOAWAY again right after it opens the stream. One that arrives at that instant and
/// covers the stream is mistaken for a refusal, although the server has seen the headers. No body has been
/// sent by then, and the stream is reset.
fn is_refusal(error: &hyper::Error) -> bool {
    let mut cause = error.source();
    while let Some(error) = cause {
        if let Some(h2) = error.downcast_ref::<h2::Error>() {
            let is_refused_stream = h2.is_reset() && h2.reason() == Some(h2::Reason::REFUSED_STREAM);
            return h2.is_remote() && (h2.is_go_away() || is_refused_stream);
        }
        cause = error.source();
    }
    false
}
