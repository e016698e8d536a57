//! The TCP listener and the socket options of accepted connections.
//!
//! [`Listener::bind`] accepts only loopback addresses. The port for peers and
//! [`ClientPort`](crate::clients::ClientPort) allow other addresses if they have certificates.
//!
//! A socket takes few unsent bytes. With the kernel's default, a client that stops reading pins 2 MB of
//! kernel memory, and 10,000 such clients exhaust the machine.

pub(crate) mod slots;

use std::{io, net::SocketAddr, time::Duration};

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpStream};
use tracing::{debug, warn};

use crate::network::Stream;
use crate::network::memory::{self, MemoryListener};
use crate::retries::Retried;

/// The listen backlog. The kernel turns away further connections, and clients retry.
const BACKLOG: i32 = 1024;

/// The backoff after an accept error, such as running out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// The unsent bytes of a socket whose send buffer the kernel sizes. Only bytes in flight grow with the round trip.
const MAX_UNSENT_BYTES: u32 = 128 << 10;

/// The options of an accepted socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketOptions {
    /// `SO_SNDBUF`: the kernel memory for data that the client has not read, in bytes. It also caps a
    /// connection's throughput at this many bytes per round trip. With 0, Linux sizes the buffer itself, and
    /// takes at most 128 KiB that it cannot send yet. Other systems get a buffer of that size.
    pub send_buffer: usize,
    /// `TCP_KEEPIDLE`: the idle time before the first keepalive probe.
    pub keepalive_after: Duration,
    /// `TCP_KEEPINTVL`: the interval between probes.
    pub keepalive_interval: Duration,
    /// `TCP_USER_TIMEOUT`: how long data or probes may stay unacknowledged before the connection is dropped.
    pub unacknowledged: Duration,
}

/// A bound TCP listener.
#[derive(Debug)]
pub struct Listener {
    bound: Bound,
    address: SocketAddr,
    options: SocketOptions,
}

#[derive(Debug)]
enum Bound {
    Tcp(TcpListener),
    Memory(MemoryListener),
}

/// An error binding a listener.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The address is not loopback, and no serving certificate is configured.
    #[error(
        "cannot listen on {0}: without a certificate for serving clients, weir listens only on loopback (127.0.0.1, ::1); \
         use localhost, or give --listen a certificate with --tls-cert-file or --tls-self-signed"
    )]
    NotLoopback(SocketAddr),
    /// The address is not loopback, and no peer certificates are configured.
    #[error(
        "cannot listen for peers on {0}: without certificates from a peer CA, weir listens only on loopback \
         (127.0.0.1, ::1); use localhost, or set --peer-cert"
    )]
    PeersNotLoopback(SocketAddr),
    /// A system call failed.
    #[error("cannot listen on {address}")]
    Bind {
        /// The requested address.
        address: SocketAddr,
        /// The system's error.
        #[source]
        source: io::Error,
    },
}

impl Default for SocketOptions {
    /// Detects a dead peer within 45 s: 30 s idle, then 15 s of unacknowledged probes, 5 s apart.
    fn default() -> Self {
        Self {
            send_buffer: 64 * 1024,
            keepalive_after: Duration::from_secs(30),
            keepalive_interval: Duration::from_secs(5),
            unacknowledged: Duration::from_secs(45),
        }
    }
}

impl SocketOptions {
    /// The options towards clients. `TCP_USER_TIMEOUT` would also drop a live client whose window stays closed.
    pub(crate) fn for_clients() -> Self {
        Self { send_buffer: 0, unacknowledged: Duration::ZERO, ..Self::default() }
    }

    /// The options between weir's processes.
    pub fn for_peers() -> Self {
        Self { send_buffer: 0, ..Self::default() }
    }

    /// Sets the options on a connected socket.
    pub fn apply(self, stream: &TcpStream) -> io::Result<()> {
        let socket = SockRef::from(stream);
        socket.set_tcp_nodelay(true)?;
        match self.send_buffer {
            0 => limit_unsent(&socket)?,
            bytes => socket.set_send_buffer_size(bytes)?,
        }
        let keepalive =
            TcpKeepalive::new().with_time(self.keepalive_after).with_interval(self.keepalive_interval);
        socket.set_tcp_keepalive(&keepalive)?;
        set_user_timeout(&socket, self.unacknowledged)
    }
}

impl Listener {
    /// Binds a loopback address. Port 0 picks a free port. Must be called within a tokio runtime.
    pub fn bind(address: SocketAddr, options: SocketOptions) -> Result<Self, ListenError> {
        if !is_loopback(address) {
            return Err(ListenError::NotLoopback(address));
        }
        Self::bind_anywhere(address, options)
    }

    /// Binds any address. The caller must authenticate connections or expose nothing secret.
    pub fn bind_anywhere(address: SocketAddr, options: SocketOptions) -> Result<Self, ListenError> {
        let bind = || {
            if let Some(network) = memory::current() {
                let (listener, address) = network.bind(address)?;
                return Ok(Self { address, bound: Bound::Memory(listener), options });
            }
            let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
            socket.set_nonblocking(true)?;
            socket.set_reuse_address(true)?;
            if address.is_ipv6() {
                // As in Go, `[::]` includes IPv4 whatever the system's default is.
                socket.set_only_v6(false)?;
            }
            socket.bind(&address.into())?;
            socket.listen(BACKLOG)?;
            let socket = TcpListener::from_std(socket.into())?;
            Ok(Self { address: socket.local_addr()?, bound: Bound::Tcp(socket), options })
        };
        bind().map_err(|source| ListenError::Bind { address, source })
    }

    /// The bound address, including the assigned port.
    pub fn local_address(&self) -> SocketAddr {
        self.address
    }

    /// Accepts the next connection. Never fails: it skips connections that are already closed and retries
    /// other errors after a backoff. Cancel safe.
    pub async fn accept(&self) -> (Stream, SocketAddr) {
        match &self.bound {
            Bound::Tcp(listener) => {
                let (socket, peer) = self.accept_socket(listener).await;
                (Stream::Tcp(socket), peer)
            }
            Bound::Memory(listener) => {
                let (stream, peer) = listener.accept().await;
                (Stream::Memory(Box::new(stream)), peer)
            }
        }
    }

    async fn accept_socket(&self, listener: &TcpListener) -> (TcpStream, SocketAddr) {
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => match self.options.apply(&stream) {
                    Ok(()) => {
                        Retried::Accept.succeeded(self.address);
                        return (stream, peer);
                    }
                    Err(error) => debug!(%peer, %error, "cannot set socket options; dropping the connection"),
                },
                Err(error) if is_connection_error(&error) => {
                    debug!(%error, "connection closed before it was accepted");
                }
                Err(error) => {
                    Retried::Accept.failed(self.address, &error);
                    warn!(%error, "cannot accept connections; retrying");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }
}

/// Whether the address is loopback, including IPv4-mapped IPv6 addresses.
pub fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

fn is_connection_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionRefused
    )
}

/// A sandbox may lack `TCP_NOTSENT_LOWAT`, and gVisor accepts it without applying it. A fixed buffer then bounds the
/// memory, and the throughput with it.
#[cfg(target_os = "linux")]
fn limit_unsent(socket: &SockRef<'_>) -> io::Result<()> {
    let applied = socket.set_tcp_notsent_lowat(MAX_UNSENT_BYTES).and_then(|()| socket.tcp_notsent_lowat());
    if applied.is_ok_and(|bytes| bytes == MAX_UNSENT_BYTES) {
        return Ok(());
    }
    socket.set_send_buffer_size(MAX_UNSENT_BYTES as usize)
}

/// Other systems keep a fixed buffer.
#[cfg(not(target_os = "linux"))]
fn limit_unsent(socket: &SockRef<'_>) -> io::Result<()> {
    socket.set_send_buffer_size(MAX_UNSENT_BYTES as usize)
}

#[cfg(target_os = "linux")]
fn set_user_timeout(socket: &SockRef<'_>, timeout: Duration) -> io::Result<()> {
    socket.set_tcp_user_timeout(Some(timeout))
}

/// `TCP_USER_TIMEOUT` is Linux-only. Elsewhere, only keepalive probes detect a dead peer.
#[cfg(not(target_os = "linux"))]
fn set_user_timeout(_: &SockRef<'_>, _: Duration) -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[tokio::test]
    async fn non_loopback_address_is_rejected_with_a_reason() {
        for address in ["0.0.0.0:0", "[::]:0", "192.0.2.1:0", "[::ffff:192.0.2.1]:0"] {
            let error = Listener::bind(address.parse().unwrap(), SocketOptions::default()).unwrap_err();
            assert!(matches!(error, ListenError::NotLoopback(_)), "{address}");
            assert!(error.to_string().contains("without a certificate"), "{error}");
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn any_loopback_address_is_accepted() {
        let address = SocketAddr::from((Ipv4Addr::new(127, 0, 0, 9), 0));
        assert_ne!(Listener::bind(address, SocketOptions::default()).unwrap().local_address().port(), 0);
    }

    #[tokio::test]
    async fn bind_error_names_the_address() {
        let first = Listener::bind((Ipv4Addr::LOCALHOST, 0).into(), SocketOptions::default()).unwrap();
        let error = Listener::bind(first.local_address(), SocketOptions::default()).unwrap_err();
        assert_eq!(error.to_string(), format!("cannot listen on {}", first.local_address()));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn clients_and_peers_have_a_limit_on_unsent_bytes() {
        for options in [SocketOptions::for_clients(), SocketOptions::for_peers()] {
            let listener = Listener::bind((Ipv4Addr::LOCALHOST, 0).into(), options).unwrap();
            let (_client, (stream, _)) =
                tokio::join!(TcpStream::connect(listener.local_address()), listener.accept());
            let Stream::Tcp(stream) = stream else { panic!("not a socket") };
            assert_eq!(SockRef::from(&stream).tcp_notsent_lowat().unwrap(), MAX_UNSENT_BYTES);
        }
    }

    #[tokio::test]
    async fn accepted_socket_has_the_configured_options() {
        let options = SocketOptions::default();
        let listener = Listener::bind((Ipv6Addr::LOCALHOST, 0).into(), options)
            .or_else(|_| Listener::bind((Ipv4Addr::LOCALHOST, 0).into(), options))
            .unwrap();
        let (connected, (stream, peer)) =
            tokio::join!(TcpStream::connect(listener.local_address()), listener.accept());
        assert_eq!(connected.unwrap().local_addr().unwrap(), peer);
        let Stream::Tcp(stream) = stream else { panic!("not a socket") };
        let socket = SockRef::from(&stream);
        assert!(socket.tcp_nodelay().unwrap());
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), options.keepalive_after);
        #[cfg(target_os = "linux")]
        {
            // Linux doubles the requested size to allow for its own overhead.
            assert_eq!(socket.send_buffer_size().unwrap(), 2 * options.send_buffer);
            assert_eq!(socket.tcp_user_timeout().unwrap(), Some(options.unacknowledged));
        }
    }
}
