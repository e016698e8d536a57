//! Task supervision and graceful shutdown.
//!
//! Every task is named and tracked, so a failure is noticed and shutdown knows when all tasks have exited.
//! Shutdown has two steps: cancel [`Lifecycle::token`], then wait. Cancelling does not abort anything: each
//! task watches the token and finishes its in-flight work.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    fmt,
    future::Future,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use futures_util::FutureExt;
use tokio::task::AbortHandle;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{Instrument, debug_span, error, info, warn};

use crate::signals::{Signal, Signals};

/// Spawns and supervises the tasks of a process. Clones share the same tasks.
#[derive(Clone, Debug, Default)]
pub struct Lifecycle(Arc<Life>);

#[derive(Debug, Default)]
struct Life {
    stop: CancellationToken,
    tasks: TaskTracker,
    cause: OnceLock<StopCause>,
    roll: Mutex<Roll>,
}

/// The running tasks, keyed by sequence number in spawn order.
#[derive(Debug, Default)]
struct Roll {
    next: u64,
    entries: BTreeMap<u64, Entry>,
}

#[derive(Debug)]
struct Entry {
    name: Cow<'static, str>,
    /// `None` briefly, between registering the task and spawning it.
    abort: Option<AbortHandle>,
}

/// The reason for a shutdown. The first cause wins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopCause {
    /// [`Lifecycle::stop`] was called.
    Asked,
    /// The process received a signal.
    Signal(Signal),
    /// A critical task exited before shutdown.
    Ended {
        /// The task's name.
        task: Cow<'static, str>,
    },
    /// A task, critical or not, panicked.
    Panicked {
        /// The task's name.
        task: Cow<'static, str>,
    },
}

/// The outcome of a shutdown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stopped {
    /// The reason for the shutdown.
    pub cause: StopCause,
    /// The names of the tasks that were still running and were aborted, oldest first.
    pub left: Vec<Cow<'static, str>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Weight {
    Plain,
    Critical,
}

/// A drop guard inside each task that detects its exit, whether by return, panic or abort.
struct Presence {
    life: Arc<Life>,
    number: u64,
    weight: Weight,
    state: PresenceState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PresenceState {
    Running,
    Finished,
}

// === impl Lifecycle ===

impl Lifecycle {
    /// Creates a lifecycle with no tasks.
    pub fn new() -> Self {
        Self::default()
    }

    /// Spawns a task that may exit at any time. A panic in it still stops the process.
    pub fn spawn<F>(&self, name: impl Into<Cow<'static, str>>, future: F) -> AbortHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.enter(name.into(), Weight::Plain, future)
    }

    /// Spawns a task that the process cannot run without. If it exits before shutdown, the process stops.
    pub fn spawn_critical<F>(&self, name: impl Into<Cow<'static, str>>, future: F) -> AbortHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.enter(name.into(), Weight::Critical, future)
    }

    /// The token that is cancelled when shutdown starts. Call [`Lifecycle::stop`] instead of cancelling it
    /// directly, so that the cause is recorded.
    pub fn token(&self) -> &CancellationToken {
        &self.0.stop
    }

    /// Whether shutdown has started.
    pub fn is_stopping(&self) -> bool {
        self.0.stop.is_cancelled()
    }

    /// The number of running tasks.
    pub fn len(&self) -> usize {
        self.0.tasks.len()
    }

    /// Whether no task is running.
    pub fn is_empty(&self) -> bool {
        self.0.tasks.is_empty()
    }

    /// Starts shutdown. Only the first cause is recorded.
    pub fn stop(&self, cause: StopCause) {
        self.0.stop(cause);
    }

    /// Waits for shutdown to start, and then up to `grace` for all tasks to exit. Aborts and reports the
    /// tasks that remain.
    pub async fn stopped(&self, grace: Duration) -> Stopped {
        self.0.stop.cancelled().await;
        self.0.tasks.close();
        let in_time = tokio::time::timeout(grace, self.0.tasks.wait()).await;
        if in_time.is_err() { self.leave_behind() } else { self.0.stopped(Vec::new()) }
    }

    /// Runs until a signal, [`Lifecycle::stop`] or a task failure, then waits like [`Lifecycle::stopped`].
    ///
    /// After a signal, tasks keep running until `drain` completes, so `drain` needs its own timeout. Other
    /// causes skip the drain. A second signal aborts all tasks immediately.
    pub async fn run(
        &self,
        mut signals: Signals,
        drain: impl Future<Output = ()>,
        grace: Duration,
    ) -> Stopped {
        tokio::select! {
            biased;
            () = self.0.stop.cancelled() => {}
            signal = signals.next() => {
                info!(%signal, "told to stop");
                if let Some(stopped) = self.drained(&mut signals, drain).await {
                    return stopped;
                }
                self.stop(StopCause::Signal(signal));
            }
        }
        tokio::select! {
            biased;
            stopped = self.stopped(grace) => stopped,
            signal = signals.next() => self.told_again(signal),
        }
    }

    /// Waits for the drain or for shutdown to start. Returns `Some` if a second signal aborted all tasks.
    async fn drained(&self, signals: &mut Signals, drain: impl Future<Output = ()>) -> Option<Stopped> {
        tokio::select! {
            biased;
            () = self.0.stop.cancelled() => None,
            signal = signals.next() => {
                self.stop(StopCause::Signal(signal));
                Some(self.told_again(signal))
            }
            () = drain => None,
        }
    }

    fn told_again(&self, signal: Signal) -> Stopped {
        warn!(%signal, "told again, stopping at once");
        self.leave_behind()
    }

    fn enter<F>(&self, name: Cow<'static, str>, weight: Weight, future: F) -> AbortHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        // Use a root span: a feed started by a request outlives it and must not keep the request's span
        // alive.
        let span = debug_span!(parent: None, "task", name = &*name);
        let number = self.0.roll().enter(name);
        let presence = Presence { life: Arc::clone(&self.0), number, weight, state: PresenceState::Running };
        // Not an async block, which would store `future` twice for the lifetime of the task.
        let task = future.map(move |()| presence.finish());
        let abort = self.0.tasks.spawn(task.instrument(span)).abort_handle();
        if let Some(entry) = self.0.roll().entries.get_mut(&number) {
            entry.abort = Some(abort.clone());
        }
        abort
    }

    fn leave_behind(&self) -> Stopped {
        let mut names = Vec::new();
        for entry in self.0.roll().entries.values() {
            names.push(entry.name.clone());
            if let Some(abort) = &entry.abort {
                abort.abort();
            }
        }
        if !names.is_empty() {
            warn!(tasks = ?names, "tasks did not stop in time");
        }
        self.0.stopped(names)
    }
}

// === impl Life ===

impl Life {
    fn stop(&self, cause: StopCause) {
        // Set the cause before cancelling, so that a task that sees the cancellation also sees the cause.
        let _ = self.cause.set(cause);
        self.stop.cancel();
    }

    fn stopped(&self, left: Vec<Cow<'static, str>>) -> Stopped {
        Stopped { cause: self.cause.get().cloned().unwrap_or(StopCause::Asked), left }
    }

    fn roll(&self) -> MutexGuard<'_, Roll> {
        // Ignore poisoning: no code under this lock can leave the map inconsistent.
        self.roll.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

// === impl Roll ===

impl Roll {
    fn enter(&mut self, name: Cow<'static, str>) -> u64 {
        let number = self.next;
        self.next += 1;
        self.entries.insert(number, Entry { name, abort: None });
        number
    }
}

// === impl Presence ===

impl Presence {
    fn finish(mut self) {
        self.state = PresenceState::Finished;
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        let Some(entry) = self.life.roll().entries.remove(&self.number) else { return };
        let task = entry.name;
        if self.state == PresenceState::Running && std::thread::panicking() {
            error!(%task, "task panicked, the process stops");
            self.life.stop(StopCause::Panicked { task });
        } else if self.weight == Weight::Critical && !self.life.stop.is_cancelled() {
            error!(%task, "critical task ended, the process stops");
            self.life.stop(StopCause::Ended { task });
        }
    }
}

// === impl StopCause ===

impl StopCause {
    /// Whether the cause is an internal failure, which warrants a nonzero exit code.
    pub fn is_fault(&self) -> bool {
        match self {
            Self::Asked | Self::Signal(_) => false,
            Self::Ended { .. } | Self::Panicked { .. } => true,
        }
    }
}

impl fmt::Display for StopCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Asked => f.write_str("asked to stop"),
            Self::Signal(signal) => write!(f, "{signal}"),
            Self::Ended { task } => write!(f, "the task {task:?} ended"),
            Self::Panicked { task } => write!(f, "the task {task:?} panicked"),
        }
    }
}

#[cfg(test)]
mod tests;
