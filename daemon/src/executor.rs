//! A hyper executor that spawns HTTP/2 tasks through the [`Lifecycle`], so that their panics are noticed and
//! shutdown waits for them.

use std::future::Future;

use futures_util::FutureExt;

use crate::Lifecycle;

/// An executor for hyper's connection builders. All its tasks have the same name.
#[derive(Clone, Debug)]
pub struct TaskExecutor {
    lifecycle: Lifecycle,
    name: &'static str,
    on_shutdown: OnShutdown,
}

/// The behavior of tasks at shutdown.
#[derive(Clone, Copy, Debug)]
enum OnShutdown {
    /// They run to completion.
    Continue,
    /// They are cancelled when shutdown starts.
    Cancel,
}

impl TaskExecutor {
    /// An executor whose tasks run to completion, even during shutdown.
    pub fn new(lifecycle: Lifecycle, name: &'static str) -> Self {
        Self { lifecycle, name, on_shutdown: OnShutdown::Continue }
    }

    /// An executor whose tasks are cancelled when shutdown starts.
    pub fn until_stop(lifecycle: Lifecycle, name: &'static str) -> Self {
        Self { lifecycle, name, on_shutdown: OnShutdown::Cancel }
    }
}

impl<F> hyper::rt::Executor<F> for TaskExecutor
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    fn execute(&self, future: F) {
        match self.on_shutdown {
            OnShutdown::Continue => self.lifecycle.spawn(self.name, future.map(drop)),
            OnShutdown::Cancel => self.lifecycle.spawn_until_shutdown(self.name, future),
        };
    }
}
