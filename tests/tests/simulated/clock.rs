//! A clock for tests whose result depends on weir's own timeouts.

use std::time::Duration;

use tokio::sync::mpsc;

const STEP: Duration = Duration::from_millis(2);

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
