//! Drives an HTTP/2 connection and all its streams in one task.
//!
//! With a task per stream, as hyper suggests, every chunk crosses threads under a contended lock and the end
//! of a burst is unknown. Here an event for a hundred watches is one wake-up, and their frames are written
//! together. In exchange, a connection uses at most one core.

mod streams;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::io::AsyncWrite;
use tokio::task::coop;
use weir_upstream::BoxError;

use self::streams::Streams;
use super::write_buffer::WriteBuffer;

/// The maximum concurrent streams per connection. client-go puts all its watches on one connection.
pub(super) const MAX_STREAMS: u32 = 1_000;
/// The maximum streams including reset ones that have not finished yet. A client that resets faster loses its
/// connection, as with upstream.
const MAX_UNFINISHED_STREAMS: usize = 4 * MAX_STREAMS as usize;
/// The number of [`Part`] variants.
const PARTS: usize = 2;

/// The hyper executor that collects a connection's streams. Clones share the state.
#[derive(Clone, Default)]
pub(super) struct StreamExecutor(Arc<Shared>);

/// A connection and its streams, which are dropped with it.
pub(super) struct Http2Connection<C, S> {
    connection: C,
    buffer: WriteBuffer<S>,
    streams: Streams,
    shared: Arc<Shared>,
    /// The part to poll next. Kept across polls because either part can exhaust the budget.
    next: Part,
}

/// The waker of both parts. They wake each other constantly, and tokio notifies another worker when a task
/// wakes itself, so the task is woken only while it is not running.
#[derive(Default)]
struct Shared {
    is_woken: AtomicBool,
    /// Empty while the task runs.
    task: AtomicWaker,
    /// The streams that the last poll of the connection has accepted.
    accepted: Mutex<Vec<BoxFuture<'static, ()>>>,
}

#[derive(Clone, Copy)]
enum Part {
    Streams,
    Connection,
}

#[derive(Debug, thiserror::Error)]
#[error("the client opens and resets streams faster than they end")]
struct RapidReset;

impl StreamExecutor {
    /// Combines a connection built with this executor and its write buffer into one future.
    pub(super) fn drive<C, S>(self, connection: C, buffer: WriteBuffer<S>) -> Http2Connection<C, S> {
        self.0.wake_by_ref();
        Http2Connection {
            connection,
            buffer,
            streams: Streams::new(self.0.clone().into()),
            shared: self.0,
            next: Part::Streams,
        }
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        self.0.accepted.lock().push(stream.boxed());
    }
}

impl<C: Future<Output = hyper::Result<()>> + Unpin, S: AsyncWrite + Unpin> Http2Connection<C, S> {
    /// The connection, which is polled again after the caller has changed it.
    pub(super) fn connection(&mut self) -> Pin<&mut C> {
        self.shared.is_woken.store(true, Ordering::Release);
        Pin::new(&mut self.connection)
    }

    fn poll_and_send(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        if let Poll::Ready(result) = self.poll_parts(context) {
            return Poll::Ready(result);
        }
        // Flush even without budget, so that a list that exhausts every poll does not delay watch events.
        let sending = coop::unconstrained(poll_fn(|context| self.buffer.poll_send(context)));
        ready!(pin!(sending).poll(context))?;
        Poll::Pending
    }

    /// Polls both parts alternately until both are idle or the task's budget is exhausted.
    fn poll_parts(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        let mut idle_parts = 0;
        loop {
            if self.shared.is_woken.swap(false, Ordering::AcqRel) {
                idle_parts = 0;
            }
            if idle_parts == PARTS {
                // An event starts in a stream. Polling the connection first would poll it twice.
                self.next = Part::Streams;
                return Poll::Pending;
            }
            ready!(coop::poll_proceed(context)).made_progress();
            if let Poll::Ready(result) = self.poll_next_part(context) {
                return Poll::Ready(result);
            }
            idle_parts += 1;
        }
    }

    fn poll_next_part(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match self.next {
            Part::Streams => {
                self.next = Part::Connection;
                self.streams.poll_woken();
                Poll::Pending
            }
            Part::Connection => {
                self.next = Part::Streams;
                let result = self.connection.poll_unpin(context);
                self.shared.accepted.lock().drain(..).for_each(|stream| self.streams.push(stream));
                if self.streams.len() > MAX_UNFINISHED_STREAMS {
                    return Poll::Ready(Err(RapidReset.into()));
                }
                result.map_err(Into::into)
            }
        }
    }
}

impl<C: Future<Output = hyper::Result<()>> + Unpin, S: AsyncWrite + Unpin> Future for Http2Connection<C, S> {
    type Output = Result<(), BoxError>;

    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Self::Output> {
        // The task also wakes up to check its timeouts, which is no reason to poll the parts.
        if self.shared.is_woken.load(Ordering::Acquire) {
            self.shared.task.take();
            let waker = Waker::from(self.shared.clone());
            if let Poll::Ready(result) = self.poll_and_send(&mut Context::from_waker(&waker)) {
                return Poll::Ready(result);
            }
        }
        self.shared.task.register(task.waker());
        if self.shared.is_woken.load(Ordering::Acquire) {
            self.shared.task.wake();
        }
        Poll::Pending
    }
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.swap(true, Ordering::AcqRel);
        self.task.wake();
    }
}

#[cfg(test)]
mod tests;
