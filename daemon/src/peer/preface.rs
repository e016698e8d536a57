//! Detects when a peer has sent the HTTP/2 connection preface.
//!
//! hyper waits for the preface without a timeout and does not expose that state. A silent client could
//! otherwise hold a file descriptor forever and block shutdown.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::oneshot,
};

/// The length of the client connection preface.
const PREFACE_BYTES: usize = 24;

/// A stream that counts incoming bytes until a whole preface has been read.
pub(super) struct PrefaceStream<I> {
    io: I,
    remaining: usize,
    notify: Option<oneshot::Sender<()>>,
}

// === impl PrefaceStream ===

impl<I> PrefaceStream<I> {
    /// Wraps `io`. The receiver resolves once enough bytes for a preface have been read; hyper validates
    /// them.
    pub(super) fn new(io: I) -> (Self, oneshot::Receiver<()>) {
        let (notify, received) = oneshot::channel();
        (Self { io, remaining: PREFACE_BYTES, notify: Some(notify) }, received)
    }

    fn count(&mut self, bytes: usize) {
        self.remaining = self.remaining.saturating_sub(bytes);
        if self.remaining == 0
            && let Some(notify) = self.notify.take()
        {
            // The receiver is gone if the connection is already closing.
            let _ = notify.send(());
        }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for PrefaceStream<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.io).poll_read(cx, buffer));
        if self.notify.is_some() {
            self.count(buffer.filled().len() - before);
        }
        Poll::Ready(read)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for PrefaceStream<I> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
