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
    let life = Lifecycle::new();
    let (out, ended) = oneshot::channel();
    life.spawn("plain", async move { out.send(()).unwrap() });
    ended.await.unwrap();
    while !life.is_empty() {
        tokio::task::yield_now().await;
    }
    assert!(!life.is_stopping());
}

#[tokio::test(start_paused = true)]
async fn critical_task_exit_stops_the_process() {
    let life = Lifecycle::new();
    life.spawn_critical("accept", async {});
    let stopped = life.stopped(GRACE).await;
    assert_eq!(stopped.cause, StopCause::Ended { task: "accept".into() });
    assert!(stopped.cause.is_fault());
    assert!(stopped.left.is_empty());
}

#[tokio::test(start_paused = true)]
async fn aborted_critical_task_stops_the_process() {
    let life = Lifecycle::new();
    life.spawn_critical("feed", std::future::pending()).abort();
    assert_eq!(life.stopped(GRACE).await.cause, StopCause::Ended { task: "feed".into() });
}

#[tokio::test(start_paused = true)]
async fn panic_in_any_task_stops_the_process() {
    let life = Lifecycle::new();
    life.spawn("plain", async { panic!("on purpose") });
    let stopped = life.stopped(GRACE).await;
    assert_eq!(stopped.cause, StopCause::Panicked { task: "plain".into() });
    assert_eq!(stopped.cause.to_string(), "the task \"plain\" panicked");
}

#[tokio::test(start_paused = true)]
async fn critical_task_exit_during_shutdown_is_not_a_failure() {
    let life = Lifecycle::new();
    let token = life.token().clone();
    life.spawn_critical("accept", async move { token.cancelled().await });
    life.stop(StopCause::Asked);
    life.stop(StopCause::Signal(Signal::Terminate));
    assert_eq!(life.stopped(GRACE).await.cause, StopCause::Asked, "the first cause wins");
}

#[tokio::test(start_paused = true)]
async fn shutdown_returns_as_soon_as_all_tasks_exit() {
    let life = Lifecycle::new();
    let token = life.token().clone();
    life.spawn("drain", async move {
        token.cancelled().await;
        tokio::time::sleep(Duration::from_secs(7)).await;
    });
    let start = Instant::now();
    life.stop(StopCause::Asked);
    assert!(life.stopped(GRACE).await.left.is_empty());
    assert_eq!(start.elapsed().as_secs(), 7);
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_tasks_spawned_during_it() {
    let life = Lifecycle::new();
    let late = Arc::new(AtomicBool::new(false));
    let (inner, seen) = (life.clone(), Arc::clone(&late));
    life.spawn("drain", async move {
        inner.token().cancelled().await;
        inner.spawn("late", async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            seen.store(true, Ordering::Relaxed);
        });
    });
    life.stop(StopCause::Asked);
    assert!(life.stopped(GRACE).await.left.is_empty());
    assert!(late.load(Ordering::Relaxed));
}

#[tokio::test(start_paused = true)]
async fn tasks_exceeding_the_grace_period_are_reported_and_aborted() {
    let life = Lifecycle::new();
    let (held, dropped) = oneshot::channel::<()>();
    life.spawn("deaf", async move {
        std::future::pending::<()>().await;
        drop(held);
    });
    life.spawn(format!("feed {}", "pods"), std::future::pending());
    let start = Instant::now();
    life.stop(StopCause::Asked);
    let stopped = life.stopped(GRACE).await;
    assert_eq!(start.elapsed().as_secs(), GRACE.as_secs());
    assert_eq!(stopped.left, ["deaf", "feed pods"]);
    assert!(dropped.await.is_err(), "aborting the task drops its sender");
}

/// Runs `life` with a drain of `drain` seconds, sending each signal at its time in seconds. Returns the
/// outcome and the elapsed seconds.
async fn played(script: &[(u64, Signal)], drain: u64, life: &Lifecycle) -> (Stopped, u64) {
    let (send, receive) = mpsc::channel(2);
    let start = Instant::now();
    let token = life.token().clone();
    let drain = async move {
        assert!(!token.is_cancelled(), "tasks keep running during the drain");
        tokio::time::sleep(Duration::from_secs(drain)).await;
    };
    let running = life.run(Signals::scripted(receive), drain, GRACE);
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
    let life = Lifecycle::new();
    let token = life.token().clone();
    life.spawn("slow", async move {
        token.cancelled().await;
        tokio::time::sleep(Duration::from_secs(2)).await;
    });
    let (stopped, took) = played(&[(1, Signal::Terminate)], 7, &life).await;
    assert_eq!(stopped, Stopped { cause: StopCause::Signal(Signal::Terminate), left: Vec::new() });
    assert_eq!(took, 1 + 7 + 2);
}

#[tokio::test(start_paused = true)]
async fn second_signal_aborts_immediately() {
    for (drain, name) in [(60, "while draining"), (2, "while waiting for tasks")] {
        let life = Lifecycle::new();
        life.spawn("deaf", std::future::pending());
        let (stopped, took) = played(&[(0, Signal::Terminate), (3, Signal::Interrupt)], drain, &life).await;
        assert!(!stopped.cause.is_fault() && life.is_stopping(), "{name}");
        assert_eq!((stopped.left, took), (vec!["deaf".into()], 3), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn task_failure_interrupts_the_drain() {
    let life = Lifecycle::new();
    life.spawn_critical("feed", tokio::time::sleep(Duration::from_secs(5)));
    let (stopped, took) = played(&[(1, Signal::Terminate)], 60, &life).await;
    assert_eq!((stopped.cause, took), (StopCause::Ended { task: "feed".into() }, 5));
}

#[tokio::test(start_paused = true)]
async fn shutdown_without_a_signal_skips_the_drain() {
    let life = Lifecycle::new();
    life.spawn_critical("feed", tokio::time::sleep(Duration::from_secs(5)));
    let (stopped, took) = played(&[], 60, &life).await;
    assert_eq!((stopped.cause.is_fault(), took), (true, 5));
}
