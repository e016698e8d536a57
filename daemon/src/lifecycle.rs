//! Task supervision and graceful shutdown.
//!
//! Every task is named and tracked, so a failure is noticed and shutdown knows when all tasks have exited.
//! Shutdown has two steps: cancel [`Lifecycle::token`], then wait. Cancelling does not abort anything: each
//! task watches the token and finishes its in-flight work.

mod suspension;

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

use self::suspension::{Suspendable, Suspension};
use crate::signals::{Signal, Signals};

/// Spawns and supervises the tasks of a process. Clones share the same tasks.
#[derive(Clone, Debug, Default)]
pub struct Lifecycle(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    stop: CancellationToken,
    tasks: TaskTracker,
    cause: OnceLock<StopCause>,
    table: Mutex<TaskTable>,
    suspension: Arc<Suspension>,
}

/// The running tasks, keyed by sequence number in spawn order.
#[derive(Debug, Default)]
struct TaskTable {
    next_id: u64,
    entries: BTreeMap<u64, TaskEntry>,
}

#[derive(Debug)]
struct TaskEntry {
    name: Cow<'static, str>,
    /// `None` briefly, between registering the task and spawning it.
    abort: Option<AbortHandle>,
}

/// The reason for a shutdown. The first cause wins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopCause {
    /// [`Lifecycle::stop`] was called.
    Requested,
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
enum Criticality {
    Normal,
    Critical,
}

/// A drop guard inside each task that detects its exit, whether by return, panic or abort.
struct TaskGuard {
    lifecycle: Arc<Shared>,
    id: u64,
    criticality: Criticality,
    is_finished: bool,
}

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
        self.spawn_tracked(name.into(), Criticality::Normal, future)
    }

    /// Like [`Lifecycle::spawn`], but the task is cancelled when shutdown starts.
    pub fn spawn_until_shutdown<F>(&self, name: impl Into<Cow<'static, str>>, future: F) -> AbortHandle
    where
        F: Future + Send + 'static,
    {
        self.spawn(name, self.token().clone().run_until_cancelled_owned(future).map(drop))
    }

    /// Spawns a task that the process cannot run without. If it exits before shutdown, the process stops.
    pub fn spawn_critical<F>(&self, name: impl Into<Cow<'static, str>>, future: F) -> AbortHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_tracked(name.into(), Criticality::Critical, future)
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

    /// Stops polling all tasks, as SIGSTOP does to a process, or resumes. For tests.
    pub fn set_suspended(&self, is_suspended: bool) {
        self.0.suspension.set(is_suspended);
    }

    /// Waits for shutdown to start, and then up to `grace` for all tasks to exit. Aborts and reports the
    /// tasks that remain.
    pub async fn stopped(&self, grace: Duration) -> Stopped {
        self.0.stop.cancelled().await;
        self.0.tasks.close();
        let waited = tokio::time::timeout(grace, self.0.tasks.wait()).await;
        if waited.is_err() { self.abort_remaining() } else { self.0.stopped(Vec::new()) }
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
                info!(%signal, "received a shutdown signal");
                if let Some(stopped) = self.wait_for_drain(&mut signals, drain).await {
                    return stopped;
                }
                self.stop(StopCause::Signal(signal));
            }
        }
        tokio::select! {
            biased;
            stopped = self.stopped(grace) => stopped,
            signal = signals.next() => self.on_second_signal(signal),
        }
    }

    /// Waits for the drain or for shutdown to start. Returns `Some` if a second signal aborted all tasks.
    async fn wait_for_drain(
        &self,
        signals: &mut Signals,
        drain: impl Future<Output = ()>,
    ) -> Option<Stopped> {
        tokio::select! {
            biased;
            () = self.0.stop.cancelled() => None,
            signal = signals.next() => {
                self.stop(StopCause::Signal(signal));
                Some(self.on_second_signal(signal))
            }
            () = drain => None,
        }
    }

    fn on_second_signal(&self, signal: Signal) -> Stopped {
        warn!(%signal, "received a second signal; stopping immediately");
        self.abort_remaining()
    }

    fn spawn_tracked<F>(&self, name: Cow<'static, str>, criticality: Criticality, future: F) -> AbortHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        // Use a root span: a feed started by a request outlives it and must not keep the request's span
        // alive.
        let span = debug_span!(parent: None, "task", name = &*name);
        let id = self.0.table().insert(name);
        let guard = TaskGuard { lifecycle: Arc::clone(&self.0), id, criticality, is_finished: false };
        // Not an async block, which would store `future` twice for the lifetime of the task.
        let task = Suspendable::new(future, self.0.suspension.clone()).map(move |()| guard.finish());
        let abort = self.0.tasks.spawn(task.instrument(span)).abort_handle();
        if let Some(entry) = self.0.table().entries.get_mut(&id) {
            entry.abort = Some(abort.clone());
        }
        abort
    }

    fn abort_remaining(&self) -> Stopped {
        let mut names = Vec::new();
        for entry in self.0.table().entries.values() {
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

impl Shared {
    fn stop(&self, cause: StopCause) {
        // Set the cause before cancelling, so that a task that sees the cancellation also sees the cause.
        let _ = self.cause.set(cause);
        self.stop.cancel();
    }

    fn stopped(&self, left: Vec<Cow<'static, str>>) -> Stopped {
        Stopped { cause: self.cause.get().cloned().unwrap_or(StopCause::Requested), left }
    }

    fn table(&self) -> MutexGuard<'_, TaskTable> {
        // Ignore poisoning: no code under this lock can leave the map inconsistent.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TaskTable {
    fn insert(&mut self, name: Cow<'static, str>) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.entries.insert(id, TaskEntry { name, abort: None });
        id
    }
}

impl TaskGuard {
    fn finish(mut self) {
        self.is_finished = true;
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        let Some(entry) = self.lifecycle.table().entries.remove(&self.id) else { return };
        let task = entry.name;
        if !self.is_finished && std::thread::panicking() {
            error!(%task, "task panicked; shutting down");
            self.lifecycle.stop(StopCause::Panicked { task });
        } else if self.criticality == Criticality::Critical && !self.lifecycle.stop.is_cancelled() {
            error!(%task, "critical task exited; shutting down");
            self.lifecycle.stop(StopCause::Ended { task });
        }
    }
}

impl StopCause {
    /// Whether the cause is an internal failure, which warrants a nonzero exit code.
    pub fn is_fault(&self) -> bool {
        match self {
            Self::Requested | Self::Signal(_) => false,
            Self::Ended { .. } | Self::Panicked { .. } => true,
        }
    }
}

impl fmt::Display for StopCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Requested => f.write_str("shutdown requested"),
            Self::Signal(signal) => write!(f, "{signal}"),
            Self::Ended { task } => write!(f, "the task {task:?} ended"),
            Self::Panicked { task } => write!(f, "the task {task:?} panicked"),
        }
    }
}

#[cfg(test)]
mod tests;
