//! A separate thread pool for the connections of CPU-heavy clients.
//!
//! On the main runtime a heavy client adds latency however short its time slices are: a busy thread rarely
//! polls its sockets, and the kernel schedules it later than a thread that slept.
//!
//! Only the client's connections and requests run here. Tasks and timers that they create belong to the main
//! runtime, because other clients may wait on them. The threads keep normal priority, so that they are not
//! starved while holding a lock; they yield between time slices instead.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::OnceLock;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tracing::warn;

use super::spawned;

/// How long a thread works before it yields its core. A yield that is taken up costs a millisecond or more.
const YIELD_INTERVAL: Duration = Duration::from_micros(250);

thread_local! {
    /// This thread's CPU time since it last yielded.
    static CPU_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// The background runtime, if this is one of its threads.
    static RUNTIME: RefCell<Option<Handle>> = const { RefCell::new(None) };
}

/// The background runtime: one thread per core, started when the first client becomes heavy.
#[derive(Debug, Default)]
pub(crate) struct Background(OnceLock<Option<Runtime>>);

impl Background {
    /// Runs `work` on the background runtime, or inline if its threads cannot be started.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let Some(runtime) = self.0.get_or_init(start) else { return work.await };
        let foreground = Handle::current();
        let entered = async move {
            let mut work = pin!(work);
            let polled = poll_fn(|context| {
                RUNTIME.with_borrow_mut(|current| _ = current.get_or_insert_with(Handle::current));
                let _entered = foreground.enter();
                work.as_mut().poll(context)
            });
            polled.await
        };
        spawned::on(runtime.handle(), entered).await
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take().flatten() {
            runtime.shutdown_background();
        }
    }
}

/// Adds `cpu_time` to this thread's CPU time and yields once it reaches `YIELD_INTERVAL`. The caller must hold no lock.
pub(crate) fn yield_after(cpu_time: Duration) {
    let cpu_time = CPU_TIME.take() + cpu_time;
    if cpu_time < YIELD_INTERVAL { CPU_TIME.set(cpu_time) } else { std::thread::yield_now() }
}

/// Calls `call` with the background runtime if this is one of its threads, and with `None` otherwise.
pub(crate) fn with_runtime<T>(call: impl FnOnce(Option<&Handle>) -> T) -> T {
    RUNTIME.with_borrow(|runtime| call(runtime.as_ref()))
}

fn start() -> Option<Runtime> {
    let started = Builder::new_multi_thread().thread_name("background").enable_io().build();
    started.inspect_err(|error| warn!(%error, "cannot start the background threads; heavy clients stay on the main runtime")).ok()
}
