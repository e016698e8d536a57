//! Clocks that discount a busy machine: one for weir's own timeouts, and one for those of the tests.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio::time::error::Elapsed;

const STEP: Duration = Duration::from_millis(2);

/// The most time that counts between two checks of a [`Deadline`].
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A deadline that does not count the time by which its checks are late. It is exact while the runtime has time
/// to spare, and stretches while the runtime computes or waits for a core.
pub(crate) struct Deadline {
    left: Duration,
    checked: Instant,
}

impl Deadline {
    pub(crate) fn after(left: Duration) -> Self {
        Self { left, checked: Instant::now() }
    }

    pub(crate) fn has_passed(&mut self) -> bool {
        let before = std::mem::replace(&mut self.checked, Instant::now());
        self.left = self.left.saturating_sub((self.checked - before).min(CHECK_INTERVAL));
        self.left.is_zero()
    }
}

/// Like tokio's `timeout`, with a [`Deadline`].
pub(crate) fn timeout<F: Future>(
    limit: Duration,
    future: F,
) -> impl Future<Output = Result<F::Output, Elapsed>> {
    // The set polls the future only when it was woken, so the checks cannot hide a lost wake-up.
    let mut future = FuturesUnordered::from_iter([future]);
    let mut deadline = Deadline::after(limit);
    async move {
        loop {
            let result = tokio::time::timeout(CHECK_INTERVAL, future.select_next_some()).await;
            if result.is_ok() || deadline.has_passed() {
                return result;
            }
        }
    }
}

/// Makes tokio's clock advance by one step at most in each round of the runtime's tasks. An idle test runs in
/// nearly real time, but a long poll or a wait for a core counts as one step.
///
/// The runtime must have one thread, so this does not suit a test of races. Shard nodes keep real time.
#[expect(clippy::disallowed_methods, reason = "the clock outlives the worlds, and ends with the runtime")]
pub(crate) fn discount_load() {
    tokio::time::pause();
    let (steps, mut due) = mpsc::channel(1);
    // A running blocking task keeps the paused clock from jumping to the next timer.
    tokio::task::spawn_blocking(move || {
        while steps.blocking_send(()).is_ok() {
            std::thread::sleep(STEP);
        }
    });
    tokio::spawn(async move {
        while due.recv().await.is_some() {
            tokio::time::advance(STEP).await;
        }
    });
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "the sleep stands for a thread that has lost its core")]
async fn a_thread_without_a_core_misses_no_timeout() {
    discount_load();
    let starved = async {
        for _ in 0..5 {
            std::thread::sleep(Duration::from_millis(50));
            tokio::task::yield_now().await;
        }
        tokio::time::sleep(STEP).await;
    };
    assert!(tokio::time::timeout(Duration::from_millis(100), starved).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_timeout_discounts_a_stall_and_ends_a_hang() {
    let limit = Duration::from_secs(1);
    let started = Instant::now();
    let hang = timeout(limit, std::future::pending::<()>());
    assert!(tokio::join!(hang, tokio::time::advance(60 * limit)).0.is_err());
    assert_eq!(started.elapsed(), 61 * limit - CHECK_INTERVAL);
}
