//! Writes to a TLS stream without a system call for each write.

use std::io::{self, IoSlice, Write};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::server::TlsStream;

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
