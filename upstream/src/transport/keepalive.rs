//! HTTP/2 pings, and how long a connection has left them unanswered.

use std::{
    io,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

use crate::transport::dial::Stream;

/// The interval and timeout of HTTP/2 pings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PingConfig {
    /// The silence after which a ping is sent.
    pub(super) interval: Duration,
    /// How long its acknowledgement may take.
    pub(super) timeout: Duration,
}

/// When the next bytes are due on a connection: data, or else the acknowledgement of a ping.
#[derive(Clone, Debug)]
pub(super) struct ReadDue(Arc<Mutex<Instant>>);

/// A stream that postpones its [`ReadDue`] whenever it reads.
pub(super) struct TimedStream {
    stream: Stream,
    interval: Duration,
    due: ReadDue,
}

// === impl PingConfig ===

impl PingConfig {
    /// Finds a dead peer within 40 s. Giving up fails the requests of many clients, so it is not done early.
    pub(crate) const DEFAULT: Self =
        Self { interval: Duration::from_secs(20), timeout: Duration::from_secs(20) };

    /// Finds a dead peer within 7 s, so that a feed has a watch on another instance before its mirror is stale.
    pub(crate) const FEED: Self = Self { interval: Duration::from_secs(2), timeout: Duration::from_secs(5) };
}

// === impl ReadDue ===

impl ReadDue {
    /// Zero until the bytes are due.
    pub(super) fn overdue_by(&self) -> Duration {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).elapsed()
    }
}

// === impl TimedStream ===

impl TimedStream {
    pub(super) fn new(stream: Stream, pings: PingConfig) -> (Self, ReadDue) {
        let due = ReadDue(Arc::new(Mutex::new(Instant::now() + pings.interval)));
        (Self { stream, interval: pings.interval, due: due.clone() }, due)
    }
}

impl AsyncRead for TimedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        if buffer.filled().len() > filled {
            *self.due.0.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now() + self.interval;
        }
        polled
    }
}

impl AsyncWrite for TimedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
