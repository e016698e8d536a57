//! Tests shutdown causes, draining and the grace period, with paused time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use super::{Lifecycle, StopCause, Stopped};
use crate::signals::{Signal, Signals};

const GRACE: Duration = Duration::from_secs(30);

#[tokio::test(start_paused = true)]
async fn plain_task_exit_does_not_stop_the_process() {
    let lifecycle = Lifecycle::new();
    let (sender, ended) = oneshot::channel();
    lifecycle.spawn("plain", async move { sender.send(()).unwrap() });
    ended.await.unwrap();
    while !lifecycle.is_empty() {
        tokio::task::yield_now().await;
    }
    assert!(!lifecycle.is_stopping());
}

#[tokio::test(start_paused = true)]
async fn critical_task_exit_stops_the_process() {
    let lifecycle = Lifecycle::new();
    lifecycle.spawn_critical("accept", async {});
    let stopped = lifecycle.stopped(GRACE).await;
    assert_eq!(stopped.cause, StopCause::Ended { task: "accept".into() });
    assert!(stopped.cause.is_fault());
    assert!(stopped.left.is_empty());
}

#[tokio::test(start_paused = true)]
async fn aborted_critical_task_stops_the_process() {
    let lifecycle = Lifecycle::new();
    lifecycle.spawn_critical("feed", std::future::pending()).abort();
    assert_eq!(lifecycle.stopped(GRACE).await.cause, StopCause::Ended { task: "feed".into() });
}

#[tokio::test(start_paused = true)]
async fn panic_in_any_task_stops_the_process() {
    let lifecycle = Lifecycle::new();
    lifecycle.spawn("plain", async { panic!("on purpose") });
    let stopped = lifecycle.stopped(GRACE).await;
    assert_eq!(stopped.cause, StopCause::Panicked { task: "plain".into() });
    assert_eq!(stopped.cause.to_string(), "the task \"plain\" panicked");
}

#[tokio::test(start_paused = true)]
async fn critical_task_exit_during_shutdown_is_not_a_failure() {
    let lifecycle = Lifecycle::new();
    let token = lifecycle.token().clone();
    lifecycle.spawn_critical("accept", async move { token.cancelled().await });
    lifecycle.stop(StopCause::Requested);
    lifecycle.stop(StopCause::Signal(Signal::Terminate));
    assert_eq!(lifecycle.stopped(GRACE).await.cause, StopCause::Requested, "the first cause wins");
}

#[tokio::test(start_paused = true)]
async fn shutdown_returns_as_soon_as_all_tasks_exit() {
    let lifecycle = Lifecycle::new();
    let token = lifecycle.token().clone();
    lifecycle.spawn("drain", async move {
        token.cancelled().await;
        tokio::time::sleep(Duration::from_secs(7)).await;
    });
    let start = Instant::now();
    lifecycle.stop(StopCause::Requested);
    assert!(lifecycle.stopped(GRACE).await.left.is_empty());
    assert_eq!(start.elapsed().as_secs(), 7);
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_tasks_spawned_during_it() {
    let lifecycle = Lifecycle::new();
    let late = Arc::new(AtomicBool::new(false));
    let inner = lifecycle.clone();
    let seen = Arc::clone(&late);
    lifecycle.spawn("drain", async move {
        inner.token().cancelled().await;
        inner.spawn("late", async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            seen.store(true, Ordering::Relaxed);
        });
    });
    lifecycle.stop(StopCause::Requested);
    assert!(lifecycle.stopped(GRACE).await.left.is_empty());
    assert!(late.load(Ordering::Relaxed));
}

#[tokio::test(start_paused = true)]
async fn tasks_exceeding_the_grace_period_are_reported_and_aborted() {
    let lifecycle = Lifecycle::new();
    let (sender, dropped) = oneshot::channel::<()>();
    lifecycle.spawn("stuck", async move {
        std::future::pending::<()>().await;
        drop(sender);
    });
    lifecycle.spawn(format!("feed {}", "pods"), std::future::pending());
    let start = Instant::now();
    lifecycle.stop(StopCause::Requested);
    let stopped = lifecycle.stopped(GRACE).await;
    assert_eq!(start.elapsed().as_secs(), GRACE.as_secs());
    assert_eq!(stopped.left, ["stuck", "feed pods"]);
    assert!(dropped.await.is_err(), "aborting the task drops its sender");
}

/// Runs `lifecycle` with a drain of `drain` seconds, sending each signal at its time in seconds. Returns the
/// outcome and the elapsed seconds.
async fn run_with_signals(script: &[(u64, Signal)], drain: u64, lifecycle: &Lifecycle) -> (Stopped, u64) {
    let (send, receive) = mpsc::channel(2);
    let start = Instant::now();
    let token = lifecycle.token().clone();
    let drain = async move {
        assert!(!token.is_cancelled(), "tasks keep running during the drain");
        tokio::time::sleep(Duration::from_secs(drain)).await;
    };
    let running = lifecycle.run(Signals::scripted(receive), drain, GRACE);
    let script = async {
        for (after, signal) in script {
            tokio::time::sleep_until(start + Duration::from_secs(*after)).await;
            send.send(*signal).await.unwrap();
        }
    };
    let (stopped, ()) = tokio::join!(running, script);
    (stopped, start.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn signal_drains_then_stops_and_waits() {
    let lifecycle = Lifecycle::new();
    let token = lifecycle.token().clone();
    lifecycle.spawn("slow", async move {
        token.cancelled().await;
        tokio::time::sleep(Duration::from_secs(2)).await;
    });
    let (stopped, elapsed) = run_with_signals(&[(1, Signal::Terminate)], 7, &lifecycle).await;
    assert_eq!(stopped, Stopped { cause: StopCause::Signal(Signal::Terminate), left: Vec::new() });
    assert_eq!(elapsed, 1 + 7 + 2);
}

#[tokio::test(start_paused = true)]
async fn second_signal_aborts_immediately() {
    for (drain, name) in [(60, "while draining"), (2, "while waiting for tasks")] {
        let lifecycle = Lifecycle::new();
        lifecycle.spawn("stuck", std::future::pending());
        let (stopped, elapsed) =
            run_with_signals(&[(0, Signal::Terminate), (3, Signal::Interrupt)], drain, &lifecycle).await;
        assert!(!stopped.cause.is_fault() && lifecycle.is_stopping(), "{name}");
        assert_eq!((stopped.left, elapsed), (vec!["stuck".into()], 3), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn task_failure_interrupts_the_drain() {
    let lifecycle = Lifecycle::new();
    lifecycle.spawn_critical("feed", tokio::time::sleep(Duration::from_secs(5)));
    let (stopped, elapsed) = run_with_signals(&[(1, Signal::Terminate)], 60, &lifecycle).await;
    assert_eq!((stopped.cause, elapsed), (StopCause::Ended { task: "feed".into() }, 5));
}

#[tokio::test(start_paused = true)]
async fn shutdown_without_a_signal_skips_the_drain() {
    let lifecycle = Lifecycle::new();
    lifecycle.spawn_critical("feed", tokio::time::sleep(Duration::from_secs(5)));
    let (stopped, elapsed) = run_with_signals(&[], 60, &lifecycle).await;
    assert_eq!((stopped.cause.is_fault(), elapsed), (true, 5));
}
