//! Threads for the connections of heavy clients. On the threads of everybody else such a client is felt however short its turns are:
//! a busy thread looks at its sockets seldom, and the kernel lets it wait for a core while one that slept gets one at once.
//!
//! Only its connections and requests are worked on here. Tasks and timers that they begin belong to the runtime that they came from, since others
//! may come to wait for them. The threads have no lower priority, with which they would lose the core while they hold a lock; they
//! give it up between two turns.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::{Pin, pin};
use std::sync::OnceLock;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_rustls::server::TlsStream;
use tracing::{debug, warn};

use super::aside;

/// How long a thread works before it offers its core. Where somebody takes it, that is for a millisecond or more.
const SLICE: Duration = Duration::from_micros(250);

thread_local! {
    /// What it has worked since it last did.
    static WORKED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// On a thread of the background, its runtime.
    static HERE: RefCell<Option<Handle>> = const { RefCell::new(None) };
}

/// As many threads as there are cores, from when the first client is heavy.
#[derive(Debug, Default)]
pub(super) struct Background(OnceLock<Option<Runtime>>);

/// A client's socket, which is waited for by the threads that use it: else each packet of a heavy client would wake the others.
#[derive(Debug)]
pub(super) struct Socket {
    stream: TlsStream<TcpStream>,
    is_in_background: bool,
}

// === impl Background ===

impl Background {
    /// Does it there, or here where the system has no threads to give.
    pub(super) async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let Some(runtime) = self.0.get_or_init(start) else { return work.await };
        let foreground = Handle::current();
        let entered = async move {
            let mut work = pin!(work);
            let polled = poll_fn(|context| {
                HERE.with_borrow_mut(|here| _ = here.get_or_insert_with(Handle::current));
                let _entered = foreground.enter();
                work.as_mut().poll(context)
            });
            polled.await
        };
        aside::on(runtime.handle(), entered).await
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take().flatten() {
            runtime.shutdown_background();
        }
    }
}

/// This thread has worked for so long while others ask, and holds no lock now.
pub(super) fn give_way(worked: Duration) {
    let worked = WORKED.take() + worked;
    if worked < SLICE { WORKED.set(worked) } else { std::thread::yield_now() }
}

fn start() -> Option<Runtime> {
    let started = Builder::new_multi_thread().thread_name("background").enable_io().build();
    started.inspect_err(|error| warn!(%error, "heavy clients get no threads of their own")).ok()
}

// === impl Socket ===

impl Socket {
    pub(super) fn new(stream: TlsStream<TcpStream>) -> Self {
        Self { stream, is_in_background: false }
    }

    /// The stream, for use on this thread.
    fn here(&mut self, context: &Context<'_>) -> Pin<&mut TlsStream<TcpStream>> {
        HERE.with_borrow(|background| {
            if self.is_in_background == background.is_some() {
                return;
            }
            self.is_in_background = background.is_some();
            let _entered = background.as_ref().map(Handle::enter);
            if let Err(error) = register_anew(self.stream.get_mut().0) {
                debug!(%error, "a socket stays with the threads that it had");
            }
            // What waited for the other direction was registered with the old one.
            context.waker().wake_by_ref();
        });
        Pin::new(&mut self.stream)
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.here(context).poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.here(context).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.here(context).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.here(context).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.here(context).poll_shutdown(context)
    }
}

/// Gives a socket to the current runtime.
fn register_anew(socket: &mut TcpStream) -> io::Result<()> {
    *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
    Ok(())
}
