//! Progress lines on stderr: one when a step of the run begins, and more while it lasts.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::output;

/// The longest time without a line.
const REPEAT_INTERVAL: Duration = Duration::from_secs(20);

/// The current step of a run.
pub(super) struct Progress {
    steps: watch::Sender<String>,
    step: watch::Receiver<String>,
    started: Instant,
}

impl Progress {
    pub(super) fn new() -> Self {
        let (steps, step) = watch::channel("connecting".to_owned());
        Self { steps, step, started: Instant::now() }
    }

    /// The channel on which the run names its steps.
    pub(super) fn steps(&self) -> watch::Sender<String> {
        self.steps.clone()
    }

    /// Prints `step` as `work` begins, and again while it lasts.
    pub(super) async fn show<T>(&mut self, step: &str, work: impl Future<Output = T>) -> T {
        self.steps.send_replace(step.to_owned());
        self.show_while("", work).await
    }

    /// Prints `step` only if `work` outlasts [`REPEAT_INTERVAL`].
    pub(super) async fn show_if_slow<T>(&mut self, step: &str, work: impl Future<Output = T>) -> T {
        self.steps.send_replace(step.to_owned());
        self.step.mark_unchanged();
        self.show_while("", work).await
    }

    /// Prints the steps of `work`, each after `prefix`. Write errors are ignored.
    pub(super) async fn show_while<T>(&mut self, prefix: &str, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                _ = self.step.changed() => {}
                () = sleep(REPEAT_INTERVAL) => {}
                result = &mut work => return result,
            }
            let line = format!("[{:4} s] {prefix}{}", self.started.elapsed().as_secs(), *self.step.borrow());
            output::note(&line);
        }
    }
}
