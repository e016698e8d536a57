//! The manual's promises about time, in simulated seconds and on default settings. Each test names its page.
//!
//! Other promises stand with their subject: a stale mirror in `liveness`, a hung feed watch in `silent_watches`,
//! the interval of reviews in `recheck_interval`, and the wait for a proof in `lagging`.

mod herds;
mod lost_nodes;
mod revocations;
mod serving;

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

/// Returns the future's output with the time that it took.
async fn timed<T>(future: impl Future<Output = T>) -> (T, Duration) {
    let started = Instant::now();
    (future.await, started.elapsed())
}

#[track_caller]
fn assert_seconds(what: &str, took: Duration, seconds: Range<f64>) {
    println!("{what}: {took:?}");
    assert!(seconds.contains(&took.as_secs_f64()), "{what} took {took:?}, not {seconds:?} s");
}
