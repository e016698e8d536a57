//! A connection to a client, with or without TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;
use weir_daemon::internal::poll_write_corked;

use super::tcp::Tcp;
use super::window_updates::WindowUpdates;
use super::write_buffer::MAX_BUFFERED;

/// A bidirectional byte stream.
pub(super) trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> ByteStream for S {}

/// A connection to a client.
#[derive(Debug)]
pub(super) struct Socket {
    transport: Transport,
    updates: WindowUpdates,
    has_read_to_end: bool,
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
    pub(super) fn new(mut transport: Transport) -> Self {
        if let Transport::CorkedTls(tls) = &mut transport {
            tls.get_mut().1.set_buffer_limit(Some(MAX_BUFFERED));
        }
        Self { transport, updates: WindowUpdates::default(), has_read_to_end: false }
    }

    fn stream(&mut self) -> Pin<&mut dyn ByteStream> {
        match &mut self.transport {
            Transport::Tls(tls) | Transport::CorkedTls(tls) => Pin::new(tls),
            Transport::Plain(tcp) => Pin::new(tcp),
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
        ready!(self.stream().poll_read(context, buffer))?;
        self.has_read_to_end |= buffer.filled().len() == start && buffer.remaining() > 0;
        if let Self { transport: Transport::CorkedTls(tls), updates, .. } = &mut *self
            && updates.is_flood(&buffer.filled()[start..])
        {
            tls.get_mut().0.rest(context);
        }
        Poll::Ready(Ok(()))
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
            Transport::CorkedTls(tls) => {
                let written = ready!(poll_write_corked(tls, context, slices))?;
                self.updates.on_write(written);
                Poll::Ready(Ok(written))
            }
            Transport::Tls(tls) => Pin::new(tls).poll_write_vectored(context, slices),
            Transport::Plain(tcp) => Pin::new(tcp).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // An HTTP/2 client closes both directions at once, so its kernel would only reject a close_notify.
        if self.has_read_to_end && matches!(self.transport, Transport::CorkedTls(_)) {
            return self.stream().poll_flush(context);
        }
        self.stream().poll_shutdown(context)
    }
}
