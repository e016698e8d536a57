//! Progress bar, shown if stderr is a terminal. Load follows a schedule, so progress is measured in time.

use std::io::{IsTerminal, Write, stderr};
use std::pin::pin;
use std::time::Duration;

use tokio::time::{Instant, timeout};

const WIDTH: usize = 30;
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);
/// Moves to the start of the line and clears it.
const ERASE: &str = "\r\x1b[K";

/// `done` of `total` measurements are complete, and each is planned to take `planned`.
pub(super) struct Progress {
    pub(super) done: usize,
    pub(super) total: usize,
    pub(super) planned: Duration,
}

impl Progress {
    /// Shows the bar while `measurement` runs. Terminal write errors are ignored.
    pub(super) async fn show_while<T>(&self, measurement: impl Future<Output = T>) -> T {
        let mut measurement = pin!(measurement);
        let started = Instant::now();
        while stderr().is_terminal() {
            let _ = write!(stderr(), "{ERASE}{}", self.line(started.elapsed()));
            if let Ok(measured) = timeout(REFRESH_INTERVAL, &mut measurement).await {
                let _ = write!(stderr(), "{ERASE}");
                return measured;
            }
        }
        measurement.await
    }

    fn line(&self, elapsed: Duration) -> String {
        let share = (self.done as f64 + elapsed.div_duration_f64(self.planned).min(0.99)) / self.total as f64;
        let bar = "#".repeat((share * WIDTH as f64) as usize);
        format!("[{bar:WIDTH$}] {} of {}, {} s", self.done + 1, self.total, elapsed.as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bar_tracks_planned_time_and_is_never_full_early() {
        let progress = Progress { done: 1, total: 2, planned: Duration::from_secs(10) };
        assert_eq!(progress.line(Duration::from_secs(5)), "[######################        ] 2 of 2, 5 s");
        assert!(progress.line(Duration::from_secs(99)).contains("# ]"));
    }
}
