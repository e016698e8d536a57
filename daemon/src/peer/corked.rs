//! A TLS stream that holds its records until it is flushed or its buffer is full.
//!
//! h2 flushes after each DATA frame, but writes a frame of many objects in parts of 16 ranges. Each part would
//! otherwise cost a system call.

use std::io::{self, IoSlice, Write};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;

use crate::network::Stream;

/// The server's end of a peer connection.
pub(super) struct Corked(pub(super) TlsStream<Stream>);

/// Encrypts into the session's buffer, and writes to the socket only when that is full.
pub fn poll_write_corked(
    tls: &mut TlsStream<impl AsyncRead + AsyncWrite + Unpin>,
    context: &mut Context<'_>,
    slices: &[IoSlice<'_>],
) -> Poll<io::Result<usize>> {
    loop {
        let (_, session) = tls.get_mut();
        let written = session.writer().write_vectored(slices)?;
        if written > 0 || !session.wants_write() {
            return Poll::Ready(Ok(written));
        }
        ready!(Pin::new(&mut *tls).poll_flush(context))?;
    }
}

impl AsyncRead for Corked {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Corked {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        poll_write_corked(&mut self.0, context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
