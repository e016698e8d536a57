//! Tests of freshness probes: their limits, their sharing, and rejections by upstream.

use std::time::Duration;

use tokio::time::Instant;
use weir_core::interest::Scope;
use weir_sim::RequestFilter;

use super::fixture::FeedFixture;
use super::{FIRST, ResumePosition};
use crate::feed::freshness::scope::Detail;
use crate::feed::subscription::Subscription;

/// Starts a feed and waits for its connection, which lasts as long as the subscription.
async fn connected_feed(seed: u64) -> (FeedFixture, Subscription) {
    let fixture = FeedFixture::start(seed).await;
    let subscription = fixture.feed.open(ResumePosition::at(FIRST, fixture.last_write()));
    fixture.wait_until_connected().await;
    (fixture, subscription)
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(target_os = "linux"), ignore = "paused time needs Linux's synchronous loopback")]
async fn a_rejected_probe_affects_only_its_callers() {
    for code in [400, 429, 500] {
        let (fixture, _subscriber) = connected_feed(40).await;
        fixture.sim.instance(0).refuse(RequestFilter::verb("list"), 1, code);
        let scope = Scope { namespace: Some("team-0".into()), name: None };
        let (newest, content) =
            tokio::join!(fixture.feed.newest(false), fixture.feed.scope(scope, Detail::Metadata, None));
        assert!(newest.is_some() != content.is_some(), "{code}: exactly one probe is rejected");
        let rejected_at = Instant::now();
        assert!(fixture.feed.newest(false).await.is_some(), "{code}: the next probe succeeds");
        // A 429 comes with `Retry-After: 1`.
        let retry_after = u64::from(code == 429);
        assert!(rejected_at.elapsed().as_secs() <= retry_after, "{code}: over the same connection");
        assert_eq!(
            (fixture.counters().watches.get(), fixture.counters().rejected_probes.get()),
            (1, 1),
            "{code}"
        );
    }
}

#[tokio::test]
async fn a_rejected_probe_is_not_retried_immediately() {
    let (fixture, _subscriber) = connected_feed(41).await;
    fixture.sim.instance(0).refuse(RequestFilter::verb("list"), u32::MAX, 429);
    let started = Instant::now();
    for _ in 0..4 {
        assert_eq!(fixture.feed.newest(false).await, None);
    }
    assert!(started.elapsed().as_millis() >= 300, "{:?}", started.elapsed());
}

/// Such an instance has lost etcd: its watches stay open but silent.
#[tokio::test]
async fn an_instance_that_fails_every_probe_is_left() {
    let (fixture, _subscriber) = connected_feed(42).await;
    fixture.sim.instance(0).refuse(RequestFilter::verb("list"), u32::MAX, 500);
    tokio::time::pause();
    let started = Instant::now();
    while fixture.feed.source().is_some() {
        assert_eq!(fixture.feed.newest(false).await, None);
        assert!(started.elapsed().as_secs() < 30, "the feed did not leave the instance");
    }
    assert!(started.elapsed().as_secs() >= 10, "{:?}: a single failure is not enough", started.elapsed());
}

#[tokio::test]
async fn a_scope_that_is_larger_than_expected_is_listed_again_with_the_full_limit() {
    let (fixture, _subscriber) = connected_feed(44).await;
    let scope = Scope { namespace: Some("team-0".into()), name: None };
    fixture.fill(20);
    for (expected_objects, expected_limits) in [
        (Some(0), &["16", "1000"][..]),
        (Some(900), &["928"]),
        (Some(usize::MAX), &["1000"]),
        (None, &["1000"]),
    ] {
        fixture.sim.take_requests();
        let content = fixture.feed.scope(scope.clone(), Detail::Metadata, expected_objects).await;
        assert!(content.is_some_and(|content| content.is_whole() && content.entries().len() >= 20));
        let requests = fixture.sim.take_requests();
        let limits = requests.iter().filter_map(|line| Some(line.uri.split_once("/team-0/pods?limit=")?.1));
        assert_eq!(limits.collect::<Vec<_>>(), expected_limits, "{expected_objects:?}");
    }
}

/// A stalled test process makes the callers arrive in bursts, which rightly ends the sharing. So the count of
/// probes has five attempts, whereas freshness must hold in each.
#[tokio::test]
async fn cs01_callers_under_load_share_probes_that_are_sent_after_they_arrived() {
    let mut attempts = Vec::new();
    for seed in 45..50 {
        let (fixture, _subscriber) = connected_feed(seed).await;
        fixture.sim.take_requests();
        let started = Instant::now();
        let callers = (0..60).map(async |number| {
            tokio::time::sleep_until(started + Duration::from_millis(30) * number).await;
            fixture.write(1);
            let written = fixture.last_write();
            assert!(fixture.feed.newest(false).await >= Some(written), "{number}");
        });
        futures_util::future::join_all(callers).await;
        let probes = fixture.sim.take_requests().iter().filter(|line| line.verb == "list").count();
        // The first 11 probes reveal the load.
        let max_probes = 11 + started.elapsed().as_millis() / 200;
        if probes as u128 <= max_probes {
            return;
        }
        attempts.push((probes, max_probes));
    }
    panic!("probes and their limits: {attempts:?}");
}
