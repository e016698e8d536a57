//! Tests of when the prober sends shared probes, with paused time and without a connection.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, advance};
use weir_core::ResourceVersion;

use super::waiters::{ProbeRequest, ProbeTopic};
use super::{ProbeResponse, probe_channel};

/// The probes and delays of a run, in milliseconds.
#[derive(Debug, Default)]
struct Schedule {
    probes_sent_at: Vec<u64>,
    /// The longest time that a caller waited while no probe was in flight.
    longest_hold: u64,
}

impl Schedule {
    /// The intervals between probes, after the first 11, which reveal the load.
    fn shared_intervals(&self) -> Vec<u64> {
        let mut intervals: Vec<_> =
            self.probes_sent_at[11..].windows(2).map(|pair| pair[1] - pair[0]).collect();
        intervals.dedup();
        intervals
    }
}

/// Runs for 10 s with a caller every `gap` ms and an upstream that responds after `latency` ms. It sends a bookmark
/// every 1,100 ms, for which the callers wait if they want a `catch_up`.
async fn schedule(gap: u64, latency: u64, catch_up: bool) -> Schedule {
    let (_client, mut prober) = probe_channel(None);
    let mut schedule = Schedule::default();
    let mut callers = Vec::new();
    let mut response_at = None;
    let mut held = 0;
    for now in 0..10_000 {
        if response_at.take_if(|at| *at == now).is_some() {
            prober.on_response(&ProbeResponse { catches_up: true, ..response() }).unwrap();
        }
        if now % 1_100 == 0 {
            prober.set_last_bookmark(Some(Instant::now()));
        }
        if now % gap == 0 {
            let (reply, caller) = oneshot::channel();
            prober.accept(ProbeRequest::Newest { reply, catch_up });
            callers.push(caller);
        }
        if let Some((topic, requests)) = prober.take_due() {
            assert_eq!(requests.len(), std::mem::take(&mut callers).len());
            prober.sent_at.insert(topic, Instant::now());
            schedule.probes_sent_at.push(now);
            response_at = Some(now + latency);
        }
        held = if response_at.is_none() && !callers.is_empty() { held + 1 } else { 0 };
        schedule.longest_hold = schedule.longest_hold.max(held);
        advance(Duration::from_millis(1)).await;
    }
    schedule
}

fn response() -> ProbeResponse {
    let revision = ResourceVersion::new(1);
    ProbeResponse {
        topic: ProbeTopic::Newest,
        revision: Some(revision),
        frontier: revision,
        catches_up: false,
        rejection: None,
        content: None,
    }
}

#[tokio::test(start_paused = true)]
async fn the_pause_between_shared_probes_follows_a_slow_response() {
    let schedule = schedule(10, 500, false).await;
    assert_eq!((schedule.shared_intervals(), schedule.longest_hold), (vec![700], 200));
}

#[tokio::test(start_paused = true)]
async fn the_pause_between_shared_probes_follows_the_first_caller() {
    let schedule = schedule(40, 3, false).await;
    assert_eq!((schedule.shared_intervals(), schedule.longest_hold), (vec![240], 200));
}

#[tokio::test(start_paused = true)]
async fn callers_that_wait_for_a_bookmark_share_a_probe_just_before_it() {
    let mut sent_at = schedule(40, 3, true).await.probes_sent_at;
    sent_at.retain(|at| (2_200..4_400).contains(at));
    // The first probe after a bookmark starts the next catch-up.
    assert_eq!(sent_at, [2_280, 2_200 + 950, 3_360, 3_300 + 950]);
}

#[tokio::test(start_paused = true)]
async fn a_bookmark_during_a_probe_does_not_hold_callers_that_need_none() {
    for latency in (50..150).step_by(10) {
        assert_eq!(schedule(70, latency, false).await.longest_hold, 200, "{latency}");
    }
}
