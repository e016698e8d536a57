//! A bar on standard error while a terminal waits for rows. Load follows a schedule, so progress is time.

use std::io::{IsTerminal, Write, stderr};
use std::pin::pin;
use std::time::Duration;

use tokio::time::{Instant, timeout};

const WIDTH: usize = 30;
const EVERY: Duration = Duration::from_millis(250);
/// Back to the beginning of the line, which is emptied.
const ERASE: &str = "\r\x1b[K";

/// So many measurements are done of so many, each planned to take so long.
pub(super) struct Progress {
    pub(super) done: usize,
    pub(super) all: usize,
    pub(super) each: Duration,
}

impl Progress {
    /// Shows the bar until the next measurement is over. A terminal that has gone is no reason to end that.
    pub(super) async fn shown_during<T>(&self, measurement: impl Future<Output = T>) -> T {
        let (mut measurement, began) = (pin!(measurement), Instant::now());
        while stderr().is_terminal() {
            let _ = write!(stderr(), "{ERASE}{}", self.line(began.elapsed()));
            if let Ok(measured) = timeout(EVERY, &mut measurement).await {
                let _ = write!(stderr(), "{ERASE}");
                return measured;
            }
        }
        measurement.await
    }

    fn line(&self, elapsed: Duration) -> String {
        let share = (self.done as f64 + elapsed.div_duration_f64(self.each).min(0.99)) / self.all as f64;
        let bar = "#".repeat((share * WIDTH as f64) as usize);
        format!("[{bar:WIDTH$}] {} of {}, {} s", self.done + 1, self.all, elapsed.as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_follows_the_plan_and_is_not_full_before_the_end() {
        let progress = Progress { done: 1, all: 2, each: Duration::from_secs(10) };
        assert_eq!(progress.line(Duration::from_secs(5)), "[######################        ] 2 of 2, 5 s");
        assert!(progress.line(Duration::from_secs(99)).contains("# ]"));
    }
}
