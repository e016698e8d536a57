//! Repeats a read that weir has passed through because a busy machine made it miss one of its own waits.
//!
//! Only scenarios in real time repeat reads. Each repeat is printed, and too many fail the scenario.

use std::io::Write;
use std::sync::{Arc, Mutex};

use weir_daemon::is_simulated;
use weir_proxy::{Observer, Pass, PassedTotal};

/// The most repeats in one world.
const MAX_REPEATS: usize = 50;

/// The repeats of the clients of one weir. The default repeats nothing.
#[derive(Clone, Default)]
pub(crate) struct Repeats {
    observer: Observer,
    paths: Arc<Mutex<Vec<String>>>,
}

impl Repeats {
    pub(crate) fn of(observer: Observer) -> Self {
        Self { observer, paths: Arc::default() }
    }

    /// The path of each repeat so far.
    pub(super) fn paths(&self) -> Vec<String> {
        self.paths.lock().unwrap().clone()
    }

    /// The number of reads that weir has passed for slowness. In simulated time, nothing is slow by accident.
    pub(super) fn slow_passes(&self) -> u64 {
        if is_simulated() {
            return 0;
        }
        let is_slow =
            |total: &&PassedTotal| matches!(total.pass, Pass::Freshness | Pass::Loading | Pass::SlowReview);
        self.observer.passed_totals().iter().filter(is_slow).map(|total| total.requests).sum()
    }

    /// Prints and counts a repeat.
    pub(super) fn record(&self, path: &str, answered_by: &str) {
        let mut paths = self.paths.lock().unwrap();
        paths.push(path.to_owned());
        // Not with `println`, whose output is shown only if the test fails.
        let line = format!("repeated read {}: {path} was {answered_by}\n", paths.len());
        std::io::stderr().write_all(line.as_bytes()).unwrap();
        assert!(paths.len() <= MAX_REPEATS, "more than {MAX_REPEATS} reads were passed through for slowness");
    }
}
