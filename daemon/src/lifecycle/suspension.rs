//! Suspends the tasks of a lifecycle, so that a test can hang one of several nodes that share a runtime.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use pin_project_lite::pin_project;

/// Whether tasks are suspended.
#[derive(Debug, Default)]
pub(super) struct Suspension {
    is_suspended: AtomicBool,
    /// The tasks that were woken meanwhile. One that is not polled renews no wake-up, so each has few entries.
    woken: Mutex<Vec<Waker>>,
}

pin_project! {
    /// A task that is not polled during a suspension.
    pub(super) struct Suspendable<F> {
        #[pin]
        future: F,
        suspension: Arc<Suspension>,
    }
}

impl Suspension {
    pub(super) fn set(&self, is_suspended: bool) {
        self.is_suspended.store(is_suspended, Ordering::Relaxed);
        let woken = std::mem::take(&mut *self.woken.lock());
        woken.into_iter().for_each(Waker::wake);
    }

    /// Whether a task has to wait. If so, it is woken at the end.
    fn holds(&self, task: &Waker) -> bool {
        if !self.is_suspended.load(Ordering::Relaxed) {
            return false;
        }
        self.woken.lock().push(task.clone());
        // The suspension may have ended before the lock was taken.
        self.is_suspended.load(Ordering::Relaxed)
    }
}

impl<F> Suspendable<F> {
    pub(super) fn new(future: F, suspension: Arc<Suspension>) -> Self {
        Self { future, suspension }
    }
}

impl<F: Future> Future for Suspendable<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        if this.suspension.holds(context.waker()) { Poll::Pending } else { this.future.poll(context) }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use crate::Lifecycle;

    #[tokio::test(start_paused = true)]
    async fn a_suspended_task_misses_its_timer_until_it_is_resumed() {
        let lifecycle = Lifecycle::new();
        let task = lifecycle.spawn("sleeper", sleep(Duration::from_secs(2)));
        sleep(Duration::from_secs(1)).await;
        lifecycle.set_suspended(true);
        sleep(Duration::from_secs(60)).await;
        assert!(!task.is_finished());
        lifecycle.set_suspended(false);
        sleep(Duration::from_millis(1)).await;
        assert!(task.is_finished());
    }
}
