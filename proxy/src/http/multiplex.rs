//! A connection of HTTP/2 and all its streams as one task. With a task for each stream, as hyper suggests, every piece of an
//! answer goes from one thread to another under a lock that both want, and nobody knows when a burst is over. Here an event for a
//! hundred watches is one wake-up, and what they have to say leaves together.
//!
//! So a connection has one core at most.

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
use super::gathered::Gathered;

/// Requests at once on one connection; client-go puts all its watches on one.
pub(super) const STREAMS: u32 = 1_000;
/// The same with those that were reset and have yet to notice. A client that resets faster loses its connection, as at upstream.
const MAX_HELD: usize = 4 * STREAMS as usize;
/// How many there are of [`Part`].
const PARTS: usize = 2;

/// What hyper hands the streams of one connection to. Clones are of the same one.
#[derive(Clone, Default)]
pub(super) struct StreamExecutor(Arc<Shared>);

/// A connection with its streams, which end with it.
pub(super) struct Multiplexed<C, S> {
    connection: C,
    wire: Gathered<S>,
    streams: Streams,
    shared: Arc<Shared>,
    /// Kept from one poll to the next: either part can use up a whole one.
    next: Part,
}

/// The waker of both parts. They wake each other all the time, and tokio calls another thread for a task that wakes itself: so
/// the task is woken only while it does not run.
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

// === impl StreamExecutor ===

impl StreamExecutor {
    /// The connection that was built with this executor over this wire.
    pub(super) fn drive<C, S>(self, connection: C, wire: Gathered<S>) -> Multiplexed<C, S> {
        Multiplexed {
            connection,
            wire,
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

// === impl Multiplexed ===

impl<C: Future<Output = hyper::Result<()>> + Unpin, S> Multiplexed<C, S> {
    pub(super) fn connection(&mut self) -> Pin<&mut C> {
        Pin::new(&mut self.connection)
    }

    /// Polls both parts in turn, until neither has anything to do or the task has had the core for long enough.
    fn poll_parts(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        let mut idle_parts = 0;
        loop {
            if self.shared.is_woken.swap(false, Ordering::AcqRel) {
                idle_parts = 0;
            }
            if idle_parts == PARTS {
                return Poll::Pending;
            }
            ready!(coop::poll_proceed(context)).made_progress();
            if let Poll::Ready(ended) = self.poll_next_part(context) {
                return Poll::Ready(ended);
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
                let ended = self.connection.poll_unpin(context);
                self.shared.accepted.lock().drain(..).for_each(|stream| self.streams.push(stream));
                if self.streams.len() > MAX_HELD {
                    return Poll::Ready(Err(RapidReset.into()));
                }
                ended.map_err(Into::into)
            }
        }
    }
}

impl<C: Future<Output = hyper::Result<()>> + Unpin, S: AsyncWrite + Unpin> Future for Multiplexed<C, S> {
    type Output = Result<(), BoxError>;

    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Self::Output> {
        self.shared.task.take();
        let waker = Waker::from(self.shared.clone());
        let context = &mut Context::from_waker(&waker);
        if let Poll::Ready(ended) = self.poll_parts(context) {
            return Poll::Ready(ended);
        }
        // Whatever the poll has used: an event is not to wait for a list beside it that uses up each one.
        let sending = coop::unconstrained(poll_fn(|context| self.wire.poll_send(context)));
        if let Poll::Ready(Err(error)) = pin!(sending).poll(context) {
            return Poll::Ready(Err(error.into()));
        }
        self.shared.task.register(task.waker());
        if self.shared.is_woken.load(Ordering::Acquire) {
            self.shared.task.wake();
        }
        Poll::Pending
    }
}

// === impl Shared ===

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
