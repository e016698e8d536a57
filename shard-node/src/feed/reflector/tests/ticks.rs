//! Tests of ticks: a write advances the feed, concurrent callers share one, and a failure affects nothing
//! else.

use futures_util::future::join_all;
use tokio::time::Instant;

use super::fed::{APART, Fed, read_to};
use super::{FIRST, ResumePosition};

#[tokio::test]
async fn a_tick_advances_a_quiet_feed_to_the_current_revision() {
    let fed = Fed::start(20).await;
    fed.create_tick();
    let one = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    fed.connected().await;
    fed.write_others(50);
    assert!(fed.feed.can_tick());
    let written = fed.feed.tick().await.expect("a tick");
    assert_eq!(written, fed.written(), "it is the newest change of a pod");
    fed.reached(written).await;
    assert_eq!(read_to(&one, written).await.lists, 0, "it arrives through the watch");
    assert_eq!(fed.ticks(), [200]);
    let counters = fed.feed.counters();
    assert_eq!((counters.ticks.get(), counters.failed_ticks.get()), (1, 0));
}

#[tokio::test]
async fn callers_that_arrive_during_a_tick_share_the_next_one() {
    let fed = Fed::start(21).await;
    fed.create_tick();
    let _one = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    fed.connected().await;
    fed.ticks();
    let began = Instant::now();
    let before = fed.feed.tick().await.expect("a tick");
    // These callers may have seen writes that were acknowledged after the first tick.
    let all = join_all((0..200).map(|_| fed.feed.tick())).await;
    assert!(all.iter().all(|tick| *tick > Some(before)), "{before} {all:?}");
    for _ in 0..8 {
        fed.feed.tick().await.expect("a tick");
    }
    let ticks = fed.ticks();
    assert_eq!(ticks, [200; 10], "two hundred share one");
    assert!(began.elapsed() >= APART * 9, "{:?}", began.elapsed());
}

#[tokio::test]
async fn no_tick_is_written_for_a_departed_caller() {
    let fed = Fed::start(22).await;
    fed.create_tick();
    let _one = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    fed.connected().await;
    loop {
        let began = Instant::now();
        fed.feed.tick().await.expect("a tick");
        fed.ticks();
        let left = tokio::time::timeout(APART / 20, fed.feed.tick()).await;
        // The second tick was not due yet, unless the machine was too slow; then try again.
        if left.is_err() && began.elapsed() < APART {
            break;
        }
    }
    let left = Instant::now();
    while left.elapsed() < APART * 2 {
        fed.feed.newest(false).await.expect("the feed asks");
    }
    assert!(fed.ticks().is_empty(), "no caller is waiting");
}

#[tokio::test]
async fn a_failed_tick_keeps_the_connection_and_backs_off() {
    for code in [403, 404, 409, 422, 429] {
        let fed = Fed::start(23).await;
        // Without the tick object, upstream returns 404 anyway.
        if code != 404 {
            fed.create_tick();
            fed.sim.instance(0).refuse(weir_sim::Fits::verb("patch"), 1, code);
        }
        let _one = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
        fed.connected().await;
        let all = join_all((0..5).map(|_| fed.feed.tick())).await;
        assert_eq!(all, [None; 5], "{code}");
        assert!(!fed.feed.can_tick() && fed.feed.tick().await.is_none(), "{code}");
        assert!(fed.feed.newest(false).await.is_some(), "{code}: the connection stays open");
        assert_eq!(fed.ticks(), [code]);
        let counters = fed.feed.counters();
        assert_eq!((counters.ticks.get(), counters.failed_ticks.get(), counters.watches.get()), (1, 1, 1));
    }
}

#[tokio::test]
async fn a_tick_without_a_response_times_out() {
    let fed = Fed::start(24).await;
    fed.create_tick();
    let _one = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    fed.connected().await;
    fed.sim.instance(0).freeze();
    assert_eq!(fed.feed.tick().await, None);
    fed.sim.instance(0).thaw();
    assert!(!fed.feed.can_tick());
    assert!(fed.feed.newest(false).await.is_some(), "the connection stays open");
}
