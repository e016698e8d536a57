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
    end: End,
}

/// The behavior of tasks at shutdown.
#[derive(Clone, Copy, Debug)]
enum End {
    /// They run to completion.
    ByThemselves,
    /// They are cancelled when shutdown starts.
    AtStop,
}

// === impl TaskExecutor ===

impl TaskExecutor {
    /// An executor whose tasks run to completion, even during shutdown.
    pub fn new(lifecycle: Lifecycle, name: &'static str) -> Self {
        Self { lifecycle, name, end: End::ByThemselves }
    }

    /// An executor whose tasks are cancelled when shutdown starts.
    pub fn until_stop(lifecycle: Lifecycle, name: &'static str) -> Self {
        Self { lifecycle, name, end: End::AtStop }
    }
}

impl<F> hyper::rt::Executor<F> for TaskExecutor
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    fn execute(&self, future: F) {
        match self.end {
            End::ByThemselves => self.lifecycle.spawn(self.name, future.map(drop)),
            End::AtStop => {
                let stop = self.lifecycle.token().clone();
                self.lifecycle.spawn(self.name, stop.run_until_cancelled_owned(future).map(drop))
            }
        };
    }
}
