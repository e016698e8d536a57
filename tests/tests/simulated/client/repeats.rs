//! Repeats a read that weir has passed through because a busy machine made it miss one of its own waits.
//!
//! Only scenarios in real time repeat reads. Each repeat is printed, and too many fail the scenario.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use weir_daemon::internal::is_simulated;
use weir_proxy::internal::{PassCause, PassedTotal};
use weir_proxy::observe::Observer;
use weir_proxy::passthrough::PassReason;

/// The most repeats in one world.
const MAX_REPEATS: usize = 50;

/// The repeats of the clients of one weir.
#[derive(Clone, Default)]
pub(crate) struct Repeats {
    observer: Observer,
    count: Arc<AtomicUsize>,
}

impl Repeats {
    pub(crate) fn of(observer: Observer) -> Self {
        Self { observer, count: Arc::default() }
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Whether to repeat a read, given its `weir-answered-by` header. Counts the repeat.
    pub(super) fn takes(&self, path: &str, answered_by: &str) -> bool {
        let is_late = |total: &PassedTotal| {
            let is_slow = matches!(
                (total.reason, total.cause),
                (PassReason::Freshness | PassReason::Loading, None)
                    | (
                        _,
                        Some(
                            PassCause::SlowReview
                                | PassCause::DirectRead
                                | PassCause::StaleMirror
                                | PassCause::MissingShard
                        )
                    )
            );
            is_slow && total.reason.answered_by() == answered_by
        };
        if is_simulated() || !PassedTotal::all(&self.observer).iter().any(is_late) {
            return false;
        }
        let number = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        // Not with `println`, whose output is shown only if the test fails.
        let line = format!("repeated read {number}: {path} was {answered_by}\n");
        std::io::stderr().write_all(line.as_bytes()).unwrap();
        assert!(number <= MAX_REPEATS, "more than {MAX_REPEATS} reads were passed through for slowness");
        true
    }
}
