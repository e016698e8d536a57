//! Tests of ticks: a write advances the feed, concurrent callers share one, and a failure affects nothing
//! else.

use futures_util::future::join_all;
use tokio::time::Instant;

use super::fixture::{FeedFixture, MIN_TICK_INTERVAL, read_to};
use super::{FIRST, ResumePosition};

#[tokio::test]
async fn a_tick_advances_a_quiet_feed_to_the_current_revision() {
    let fixture = FeedFixture::start(20).await;
    fixture.create_tick();
    let subscriber = fixture.feed.open(ResumePosition::at(FIRST, fixture.last_write()));
    fixture.wait_until_connected().await;
    fixture.write_others(50);
    assert!(fixture.feed.can_tick());
    let written = fixture.feed.tick().await.expect("a tick");
    assert_eq!(written, fixture.last_write(), "it is the newest change of a pod");
    fixture.wait_for_position(written).await;
    assert_eq!(read_to(&subscriber, written).await.lists, 0, "it arrives through the watch");
    assert_eq!(fixture.ticks(), [200]);
    let counters = fixture.counters();
    assert_eq!((counters.ticks.get(), counters.failed_ticks.get()), (1, 0));
}

#[tokio::test]
async fn callers_that_arrive_during_a_tick_share_the_next_one() {
    let fixture = FeedFixture::start(21).await;
    fixture.create_tick();
    let _subscriber = fixture.feed.open(ResumePosition::at(FIRST, fixture.last_write()));
    fixture.wait_until_connected().await;
    fixture.ticks();
    let started = Instant::now();
    let before = fixture.feed.tick().await.expect("a tick");
    // These callers may have seen writes that were acknowledged after the first tick.
    let all = join_all((0..200).map(|_| fixture.feed.tick())).await;
    assert!(all.iter().all(|tick| *tick > Some(before)), "{before} {all:?}");
    for _ in 0..8 {
        fixture.feed.tick().await.expect("a tick");
    }
    let ticks = fixture.ticks();
    assert_eq!(ticks, [200; 10], "two hundred share one");
    assert!(started.elapsed() >= MIN_TICK_INTERVAL * 9, "{:?}", started.elapsed());
}

#[tokio::test]
async fn no_tick_is_written_for_a_departed_caller() {
    let fixture = FeedFixture::start(22).await;
    fixture.create_tick();
    let _subscriber = fixture.feed.open(ResumePosition::at(FIRST, fixture.last_write()));
    fixture.wait_until_connected().await;
    loop {
        let started = Instant::now();
        fixture.feed.tick().await.expect("a tick");
        fixture.ticks();
        let left = tokio::time::timeout(MIN_TICK_INTERVAL / 20, fixture.feed.tick()).await;
        // The second tick was not due yet, unless the machine was too slow; then try again.
        if left.is_err() && started.elapsed() < MIN_TICK_INTERVAL {
            break;
        }
    }
    let left = Instant::now();
    while left.elapsed() < MIN_TICK_INTERVAL * 2 {
        fixture.feed.newest(false).await.expect("the probe succeeds");
    }
    assert!(fixture.ticks().is_empty(), "no caller is waiting");
}

#[tokio::test]
async fn a_failed_tick_keeps_the_connection_and_backs_off() {
    for code in [403, 404, 409, 422, 429] {
        let fixture = FeedFixture::start(23).await;
        // Without the tick object, upstream returns 404 anyway.
        if code != 404 {
            fixture.create_tick();
            fixture.sim.instance(0).refuse(weir_sim::RequestFilter::verb("patch"), 1, code);
        }
        let _subscriber = fixture.feed.open(ResumePosition::at(FIRST, fixture.last_write()));
        fixture.wait_until_connected().await;
        let all = join_all((0..5).map(|_| fixture.feed.tick())).await;
        assert_eq!(all, [None; 5], "{code}");
        assert!(!fixture.feed.can_tick() && fixture.feed.tick().await.is_none(), "{code}");
        assert!(fixture.feed.newest(false).await.is_some(), "{code}: the connection stays open");
        assert_eq!(fixture.ticks(), [code]);
        let counters = fixture.counters();
        assert_eq!((counters.ticks.get(), counters.failed_ticks.get(), counters.watches.get()), (1, 1, 1));
    }
}

#[tokio::test]
async fn a_tick_without_a_response_times_out() {
    let fixture = FeedFixture::start(24).await;
    fixture.create_tick();
    let _subscriber = fixture.feed.open(ResumePosition::at(FIRST, fixture.last_write()));
    fixture.wait_until_connected().await;
    fixture.sim.instance(0).freeze();
    assert_eq!(fixture.feed.tick().await, None);
    fixture.sim.instance(0).thaw();
    assert!(!fixture.feed.can_tick());
    assert!(fixture.feed.newest(false).await.is_some(), "the connection stays open");
}
