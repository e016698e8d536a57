//! Threads for the connections of heavy clients. On the threads of everybody else such a client is felt however short its turns are:
//! a busy thread looks at its sockets seldom, and the kernel lets it wait for a core while one that slept gets one at once.
//!
//! Only its connections and requests are worked on here. Tasks and timers that they begin belong to the runtime that they came from, since others
//! may come to wait for them. The threads have no lower priority, with which they would lose the core while they hold a lock; they
//! give it up between two turns.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::OnceLock;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tracing::warn;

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

/// Calls it with the runtime of the background, if this is one of its threads.
pub(super) fn with_runtime(call: impl FnOnce(Option<&Handle>)) {
    HERE.with_borrow(|runtime| call(runtime.as_ref()));
}

fn start() -> Option<Runtime> {
    let started = Builder::new_multi_thread().thread_name("background").enable_io().build();
    started.inspect_err(|error| warn!(%error, "heavy clients get no threads of their own")).ok()
}
