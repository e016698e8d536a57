//! Dials a target. Each connection runs in a lifecycle task until its client disconnects.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::{http1, http2};
use hyper::rt::{Read, Write};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;
use weir_daemon::Lifecycle;
use weir_upstream::TaskExecutor;

use super::RequestError;
use crate::target::{Target, TlsSettings};

pub(crate) type Http1Sender = http1::SendRequest<Full<Bytes>>;
pub(crate) type Http2Sender = http2::SendRequest<Full<Bytes>>;

/// A byte stream, with or without TLS.
trait Stream: Read + Write + Send + Unpin {}

impl<S: Read + Write + Send + Unpin> Stream for S {}

/// client-go's HTTP/2 windows: 4 MiB per stream, effectively unlimited per connection.
const STREAM_WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 1 << 30;

/// Timeout for the TCP and TLS handshakes together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Opens an HTTP/1.1 connection.
pub(crate) async fn http1(
    target: &Target,
    lifecycle: &Lifecycle,
    disconnected: &CancellationToken,
) -> Result<Http1Sender, RequestError> {
    let stream = connect(target, b"http/1.1").await?;
    let (sender, connection) = http1::handshake(stream).await.map_err(RequestError::Connection)?;
    lifecycle
        .spawn_until_shutdown("connection", drive_until(disconnected, async move { drop(connection.await) }));
    Ok(sender)
}

/// Opens an HTTP/2 connection.
pub(crate) async fn http2(
    target: &Target,
    lifecycle: &Lifecycle,
    disconnected: &CancellationToken,
) -> Result<Http2Sender, RequestError> {
    let stream = connect(target, b"h2").await?;
    let mut builder = http2::Builder::new(TaskExecutor::until_stop(lifecycle.clone(), "stream"));
    builder
        .timer(TokioTimer::new())
        .max_local_error_reset_streams(None)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    let (sender, connection) = builder.handshake(stream).await.map_err(RequestError::Connection)?;
    lifecycle.spawn("connection", drive_until(disconnected, async move { drop(connection.await) }));
    Ok(sender)
}

/// Drives a connection until its client disconnects. Connection errors surface through in-flight requests.
fn drive_until(
    disconnected: &CancellationToken,
    connection: impl Future<Output = ()> + Send + 'static,
) -> impl Future<Output = ()> + Send + 'static {
    let disconnected = disconnected.clone().cancelled_owned();
    let connection = Box::pin(connection);
    async move {
        tokio::select! {
            biased;
            () = disconnected => {}
            () = connection => {}
        }
    }
}

async fn connect(target: &Target, protocol: &[u8]) -> Result<Box<dyn Stream>, RequestError> {
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, async {
        if let Some(access) = target.access().filter(|_| target.addresses.is_empty()) {
            return encrypt(access.socket().await?, target, protocol).await;
        }
        let stream = TcpStream::connect(&*target.addresses).await?;
        stream.set_nodelay(true)?;
        encrypt(stream, target, protocol).await
    });
    let connected = Box::pin(connected).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    connected.map_err(|source| RequestError::Connect { authority: target.authority().to_owned(), source })
}

/// Adds TLS, if the target has it.
async fn encrypt(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    target: &Target,
    protocol: &[u8],
) -> io::Result<Box<dyn Stream>> {
    let Some(TlsSettings { mut config, name }) = target.tls() else {
        return Ok(Box::new(TokioIo::new(stream)));
    };
    config.alpn_protocols = vec![protocol.to_vec()];
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
    Ok(Box::new(TokioIo::new(stream)))
}
