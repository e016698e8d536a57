//! Dials an address: TCP with keepalive, then TLS. The kernel detects a dead peer through keepalive probes
//! and unacknowledged bytes. HTTP/2 pings also detect a hung process whose kernel still responds.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use weir_daemon::Stream as DirectStream;

/// The idle time before the first keepalive probe, and the interval between probes.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(20);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// `TCP_USER_TIMEOUT`: the connection fails if sent bytes or probes stay unacknowledged for this long.
/// Including the idle time, a dead peer is detected within 45 s. Other systems have only keepalive probes.
#[cfg(target_os = "linux")]
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(20);
/// Each connection's read buffer below TLS, which by itself makes a system call for every 4 KiB.
const READ_BYTES: usize = 32 << 10;

/// A byte stream to an instance, plain or with TLS.
pub(crate) type Stream = Either<Socket, Box<TlsStream<BufReader<Socket>>>>;

/// The byte stream below TLS: direct, or through a proxy.
pub(crate) type Socket = Either<DirectStream, ProxiedStream>;

/// A byte stream through a proxy, whose type depends on the proxy's protocol.
pub(crate) type ProxiedStream = Box<dyn ByteStream>;

pub(crate) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// Tries the addresses in order, all but the last with `timeout`. Returns the last one's error.
pub(crate) async fn tcp(addresses: &[SocketAddr], timeout: Duration) -> io::Result<DirectStream> {
    let Some((last, others)) = addresses.split_last() else {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
    };
    for address in others {
        if let Ok(Ok(stream)) =
            tokio::time::timeout(timeout, DirectStream::connect(address, set_options)).await
        {
            return Ok(stream);
        }
    }
    DirectStream::connect(last, set_options).await
}

/// Performs the TLS handshake.
pub(crate) async fn tls(
    stream: Socket,
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
) -> io::Result<Stream> {
    let stream = BufReader::with_capacity(READ_BYTES, stream);
    Ok(Stream::Right(Box::new(TlsConnector::from(config).connect(name, stream).await?)))
}

fn set_options(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(true)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL);
    socket.set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))?;
    Ok(())
}

/// Whether ALPN selected HTTP/2. Without TLS the protocol is always HTTP/1.1.
pub(crate) fn is_http2(stream: &Stream) -> bool {
    matches!(stream, Either::Right(tls) if tls.get_ref().1.alpn_protocol() == Some(b"h2"))
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[tokio::test]
    async fn an_address_that_drops_packets_does_not_hide_the_next() {
        const TIMEOUT: Duration = Duration::from_millis(100);
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let full = socket.listen(1).unwrap();
        let dropping = full.local_addr().unwrap();
        // Linux drops SYNs once the accept queue is full. macOS may reset the connection.
        let mut queued = Vec::new();
        while let Ok(stream) = tokio::time::timeout(TIMEOUT, TcpStream::connect(dropping)).await {
            queued.push(stream.unwrap());
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let working = listener.local_addr().unwrap();
        let addresses = [dropping, working];
        let stream = tokio::time::timeout(Duration::from_secs(30), tcp(&addresses, TIMEOUT)).await;
        let DirectStream::Tcp(socket) = stream.unwrap().unwrap() else { panic!("not a socket") };
        assert_eq!(socket.peer_addr().unwrap(), working);
    }
}
