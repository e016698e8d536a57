//! Tests of the drain under paused time: spread deadlines, shortening, and waiting for clients.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Drain;

const LENGTH: Duration = Duration::from_secs(30);

/// The sorted end times of 1,000 drained watches, in milliseconds.
async fn ends(drain: &Drain) -> Vec<u128> {
    let mut watches = JoinSet::new();
    for _ in 0..1_000 {
        let mut deadline = drain.deadline();
        watches.spawn(async move {
            deadline.wait().await;
            assert!(deadline.has_passed());
        });
    }
    tokio::time::sleep(LENGTH).await;
    assert_eq!(watches.len(), 1_000);
    assert!(watches.try_join_next().is_none(), "no watch ends before the drain");
    let begun = Instant::now();
    drain.begin(LENGTH);
    let mut ends = Vec::new();
    while let Some(ended) = watches.join_next().await {
        ended.unwrap();
        ends.push(begun.elapsed().as_millis());
    }
    ends
}

#[tokio::test(start_paused = true)]
async fn watches_end_spread_over_the_time() {
    let ends = ends(&Drain::new()).await;
    // The last tenth is for bytes in flight. Each other tenth ends 111 watches on average, with a standard
    // deviation of 10; the bounds allow seven deviations.
    assert!(ends.last().is_some_and(|last| *last <= 27_000), "{ends:?}");
    for tenth in 0..9 {
        let range = tenth * 3_000..(tenth + 1) * 3_000;
        let count = ends.iter().filter(|end| range.contains(*end)).count();
        assert!((41..=181).contains(&count), "{count} of 1,000 in {range:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_opened_during_the_drain_ends_in_the_remaining_period() {
    let drain = Drain::new();
    drain.begin(LENGTH);
    tokio::time::sleep(LENGTH / 2).await;
    for _ in 0..100 {
        let start = Instant::now();
        let mut deadline = drain.deadline();
        deadline.wait().await;
        assert!(start.elapsed() <= LENGTH, "{:?}", start.elapsed());
    }
    tokio::time::sleep(LENGTH).await;
    assert!(drain.deadline().has_passed(), "the period has ended");
}

#[tokio::test(start_paused = true)]
async fn initial_events_get_nearly_the_whole_period() {
    let drain = Drain::new();
    let mut deadline = drain.deadline();
    let start = Instant::now();
    drain.begin(LENGTH);
    deadline.wait_final().await;
    assert_eq!(start.elapsed().as_millis(), 28_500);
    assert!(deadline.has_passed());
}

#[tokio::test(start_paused = true)]
async fn the_period_can_only_be_shortened() {
    let drain = Drain::new();
    let mut deadline = drain.deadline();
    let start = Instant::now();
    drain.begin(LENGTH);
    drain.begin(10 * LENGTH);
    let mut other = drain.deadline();
    let clone = drain.clone();
    let mut finished = JoinSet::new();
    finished.spawn(async move {
        let _client = clone.client();
        clone.finished().await;
    });
    tokio::task::yield_now().await;
    drain.begin(Duration::ZERO);
    assert!(deadline.has_passed() && other.has_passed());
    other.wait_final().await;
    finished.join_next().await.unwrap().unwrap();
    assert_eq!(start.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn the_drain_ends_with_the_last_client_or_the_period() {
    for (stays, expected) in [(0, 3), (1, 3), (20, 20), (100, 30)] {
        let drain = Drain::new();
        let start = Instant::now();
        let client = drain.client();
        let mut clients = JoinSet::new();
        clients.spawn(async move {
            tokio::time::sleep(Duration::from_secs(stays)).await;
            drop(client);
        });
        drain.begin(LENGTH);
        drain.finished().await;
        // Connections are accepted for a tenth of the period, so the drain never ends sooner.
        assert_eq!(start.elapsed().as_secs(), expected, "a client that stays {stays} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_watch_is_unregistered() {
    let drain = Drain::new();
    let deadlines: Vec<_> = (0..10).map(|_| drain.deadline()).collect();
    assert_eq!(drain.0.state.lock().watches.len(), 10);
    drop(deadlines);
    assert!(drain.0.state.lock().watches.is_empty());
    let mut deadline = drain.deadline();
    drain.begin(Duration::ZERO);
    deadline.wait().await;
    drop(deadline);
    assert!(drain.0.state.lock().watches.is_empty());
}
