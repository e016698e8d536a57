//! A client socket that is registered with the runtime that polls it, so that a heavy client's packets do not
//! wake the main runtime.

use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio_rustls::server::TlsStream;
use tracing::debug;
use weir_daemon::internal::poll_write_corked;

use super::write_buffer::MAX_BUFFERED;
use crate::flow_control::cpu::background;

/// A bidirectional byte stream.
pub(super) trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> ByteStream for S {}

/// A connection to a client.
#[derive(Debug)]
pub(super) struct Socket {
    transport: Transport,
    is_in_background: bool,
}

/// The transport of a connection.
#[derive(Debug)]
pub(super) enum Transport {
    /// TLS that sends each write immediately.
    Tls(Box<TlsStream<TcpStream>>),
    /// TLS that buffers records until a flush or until [`MAX_BUFFERED`] bytes are pending.
    CorkedTls(Box<TlsStream<TcpStream>>),
    /// Unencrypted TCP.
    Plain(TcpStream),
}

impl Socket {
    pub(super) fn new(mut transport: Transport) -> Self {
        if let Transport::CorkedTls(tls) = &mut transport {
            tls.get_mut().1.set_buffer_limit(Some(MAX_BUFFERED));
        }
        Self { transport, is_in_background: false }
    }

    /// Moves the socket to this thread's runtime if necessary.
    fn follow_runtime(&mut self, context: &Context<'_>) {
        background::with_runtime(|background| {
            if self.is_in_background == background.is_some() {
                return;
            }
            self.is_in_background = background.is_some();
            let _entered = background.map(Handle::enter);
            if let Err(error) = self.reregister() {
                debug!(%error, "cannot move a socket to another runtime");
            }
            // A waker for the other direction was registered with the old runtime.
            context.waker().wake_by_ref();
        });
    }

    fn stream(&mut self, context: &Context<'_>) -> Pin<&mut dyn ByteStream> {
        self.follow_runtime(context);
        match &mut self.transport {
            Transport::Tls(tls) | Transport::CorkedTls(tls) => Pin::new(tls),
            Transport::Plain(tcp) => Pin::new(tcp),
        }
    }

    /// Registers the socket with the current runtime.
    fn reregister(&mut self) -> io::Result<()> {
        let tcp = match &mut self.transport {
            Transport::Tls(tls) | Transport::CorkedTls(tls) => tls.get_mut().0,
            Transport::Plain(tcp) => tcp,
        };
        *tcp = TcpStream::from_std(tcp.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream(context).poll_read(context, buffer)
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
        self.follow_runtime(context);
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
        self.stream(context).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(context).poll_shutdown(context)
    }
}
