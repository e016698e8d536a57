//! A connection to a client, with or without TLS. It rests while its client floods it with window updates.
//!
//! The socket does not predict window updates in order to rest sooner. That would save little on a list, and
//! requests would wait for a resting socket in more cases. Larger writes, batches and socket buffers would
//! make a large list slightly cheaper, but a stalled client would hold many times the memory. The unbuffered
//! API of rustls would not help, since it still copies into TLS records.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};
use tokio_rustls::server::TlsStream;
use weir_daemon::memory_pressure::MemoryPressure;
use weir_daemon::tls::poll_write_corked;

use super::linger::LingeringClose;
use super::tcp::Tcp;
use super::window_updates::WindowUpdates;
use super::write_buffer::MAX_BUFFERED;

/// The length of a rest, and so the longest that it delays a request.
const REST: Duration = Duration::from_millis(10);

/// A bidirectional byte stream.
pub(super) trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> ByteStream for S {}

/// A connection to a client.
#[derive(Debug)]
pub(super) struct Socket {
    transport: Transport,
    updates: WindowUpdates,
    /// The end of the current rest.
    rest: Option<Pin<Box<Sleep>>>,
    rests: Counter,
    has_read_to_end: bool,
    close: LingeringClose,
    memory: MemoryPressure,
}

/// The transport of a connection.
#[derive(Debug)]
pub(super) enum Transport {
    /// TLS that sends each write immediately.
    Tls(Box<TlsStream<Tcp>>),
    /// TLS that buffers records until a flush or until [`MAX_BUFFERED`] bytes are pending.
    CorkedTls(Box<TlsStream<Tcp>>),
    /// Unencrypted TCP.
    Plain(Tcp),
}

impl Socket {
    pub(super) fn new(
        mut transport: Transport,
        linger: Duration,
        rests: Counter,
        memory: MemoryPressure,
    ) -> Self {
        if let Transport::CorkedTls(tls) = &mut transport {
            tls.get_mut().1.set_buffer_limit(Some(MAX_BUFFERED));
        }
        let close = LingeringClose::new(linger);
        Self {
            transport,
            updates: WindowUpdates::default(),
            rest: None,
            rests,
            has_read_to_end: false,
            close,
            memory,
        }
    }
}

impl Drop for Socket {
    /// The kernel keeps the bytes of an aborted connection for minutes, and charges them to the container.
    fn drop(&mut self) {
        if self.memory.is_short_of_memory() && !self.close.has_begun() {
            // It fails only for a connection that is gone already.
            let _ = self.transport.tcp().reset_on_drop();
        }
    }
}

impl Transport {
    fn tcp(&self) -> &Tcp {
        match self {
            Self::Tls(tls) | Self::CorkedTls(tls) => tls.get_ref().0,
            Self::Plain(tcp) => tcp,
        }
    }

    fn stream(&mut self) -> Pin<&mut dyn ByteStream> {
        match self {
            Self::Tls(tls) | Self::CorkedTls(tls) => Pin::new(tls),
            Self::Plain(tcp) => Pin::new(tcp),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        let read = self.transport.stream().poll_read(context, buffer)?;
        self.has_read_to_end |= read.is_ready() && buffer.filled().len() == start && buffer.remaining() > 0;
        let Self { transport: Transport::CorkedTls(tls), updates, rest, rests, .. } = &mut *self else {
            return read.map(Ok);
        };
        let tcp = tls.get_mut().0;
        if updates.is_flood(&buffer.filled()[start..]) {
            tcp.rest(context)?;
            if rest.replace(Box::pin(sleep(REST))).is_none() {
                rests.inc();
            }
        } else if let Some(end) = rest.as_mut().filter(|_| read.is_pending()) {
            ready!(end.as_mut().poll(context));
            *rest = None;
            // This wakes the task, whose next read waits for the socket again.
            tcp.registered(context)?;
        }
        read.map(Ok)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.transport {
            Transport::CorkedTls(tls) => poll_write_corked(tls, context, slices),
            Transport::Tls(tls) => Pin::new(tls).poll_write_vectored(context, slices),
            Transport::Plain(tcp) => Pin::new(tcp).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.transport.stream().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // An HTTP/2 client closes both directions at once, so its kernel would only reject a close_notify.
        if self.has_read_to_end && matches!(self.transport, Transport::CorkedTls(_)) {
            return self.transport.stream().poll_flush(context);
        }
        let Self { transport, close, .. } = &mut *self;
        close.poll(transport.stream().get_mut(), context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn an_aborted_connection_is_reset_only_while_memory_is_short() {
        for (is_short, expected) in [(false, Ok(0)), (true, Err(io::ErrorKind::ConnectionReset))] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let transport =
                Transport::Plain(weir_daemon::Stream::Tcp(listener.accept().await.unwrap().0).into());
            let memory = MemoryPressure::default();
            memory.set_short_of_memory(is_short);
            drop(Socket::new(transport, Duration::ZERO, Counter::default(), memory));
            assert_eq!(client.read(&mut [0]).await.map_err(|error| error.kind()), expected);
        }
    }
}
