//! Tests of a reflector against a simulated apiserver over real sockets: the requests that it sends, and the
//! messages that its subscribers receive.

mod fixture;
mod probes;
mod reconnects;
mod releases;
mod relists;
mod servers;
mod ticks;

use std::time::Duration;

use weir_core::History;

use super::super::ring::{ResumePosition, RingPoll};
use super::super::subscription::Subscription;
use super::{ReflectorTimeouts, RoutineRelist, UNFINISHED_LIST};
use fixture::{FeedFixture, Received, TIMEOUT, read_to, receive};

const FIRST: History = History::FIRST;
const EMPTY: ResumePosition = ResumePosition::nothing(FIRST);

#[tokio::test]
async fn subscribers_without_content_need_one_list() {
    let fixture = FeedFixture::start(1).await;
    let [subscriber, other] = [EMPTY, EMPTY].map(|position| fixture.feed.open(position));
    let at = fixture.last_write();
    assert!(read_to(&subscriber, at).await.lists > 0 && read_to(&other, at).await.lists > 0);
    fixture.write(20);
    let at = fixture.last_write();
    assert_eq!((read_to(&subscriber, at).await.lists, read_to(&other, at).await.lists), (0, 0));
    assert_eq!(fixture.lists(), 1);
    assert_eq!(fixture.counts(), [1, 0, 1, 0, 0]);
    assert_eq!(fixture.feed.subscribers(), 2);
    drop(other);
    assert_eq!(fixture.feed.subscribers(), 1, "a dropped subscriber is removed");
    assert!(fixture.feed.source().is_some() && fixture.feed.position() >= Some(at));
}

#[tokio::test]
async fn the_pages_of_a_long_list_grow() {
    let fixture = FeedFixture::start(8).await;
    fixture.fill(10_000);
    assert_eq!(read_to(&fixture.feed.open(EMPTY), fixture.last_write()).await.lists, 1);
    assert_eq!(fixture.lists(), 18, "pages of 500 would be 21");
}

/// Upstream compacts to its newest revision while each page is in flight.
#[tokio::test]
async fn pg13_a_list_that_keeps_expiring_is_retried_with_larger_pages() {
    let fixture = FeedFixture::start(8).await;
    fixture.fill(1_200);
    fixture.sim.instance(0).throttle(Some(4_000_000));
    let subscriber = fixture.feed.open(EMPTY);
    let compact_forever = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(5));
        // On a busy machine, making up for missed ticks would leave the feed no time.
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            fixture.write_others(1);
            fixture.sim.compact();
        }
    };
    let read = tokio::select! {
        read = read_to(&subscriber, fixture.last_write()) => read,
        never = compact_forever => never,
    };
    assert_eq!(read.lists, 1);
    let lists = fixture.lists();
    assert!((2..=5).contains(&lists), "{lists} pages were requested");
}

#[tokio::test]
async fn a_feed_begins_where_its_subscribers_are_and_lists_nothing() {
    let fixture = FeedFixture::start(2).await;
    let at = fixture.last_write();
    fixture.write(50);
    let subscriber = fixture.feed.open(ResumePosition::at(FIRST, at));
    let read = read_to(&subscriber, fixture.last_write()).await;
    assert_eq!((read.lists, read.first_after), (0, Some(at)));
    assert_eq!(fixture.lists(), 0);
    assert_eq!(fixture.counts(), [0, 0, 1, 0, 0]);
    let facts = fixture.feed.facts().borrow().clone().unwrap();
    assert_eq!(&*facts.list_kind, "PodList", "the facts are learned without a full list");
}

#[tokio::test]
async fn a_late_subscriber_gets_a_list_alongside_the_main_watch() {
    let fixture = FeedFixture::start(3).await;
    let subscriber = fixture.feed.open(ResumePosition::at(FIRST, fixture.last_write()));
    fixture.write(10);
    read_to(&subscriber, fixture.last_write()).await;
    let late = fixture.feed.open(EMPTY);
    fixture.write(10);
    let at = fixture.last_write();
    assert_eq!(read_to(&subscriber, at).await.lists, 0, "a list would end all its interests");
    assert_eq!(read_to(&late, at).await.lists, 1);
    let later = fixture.feed.open(EMPTY);
    assert_eq!(read_to(&later, at).await.lists, 1);
    assert_eq!(fixture.lists(), 1, "subscribers that arrive soon share the list");
    assert_eq!(fixture.counts(), [1, 1, 1, 0, 0], "the main watch continued");
}

#[tokio::test]
async fn f2_a_subscriber_behind_the_ring_is_backfilled_beside_the_main_watch() {
    let fixture = FeedFixture::start(4).await;
    let behind = fixture.last_write();
    fixture.write(50);
    let subscriber = fixture.feed.open(ResumePosition::at(FIRST, fixture.last_write()));
    fixture.write(10);
    read_to(&subscriber, fixture.last_write()).await;
    let late = fixture.feed.open(ResumePosition::at(FIRST, behind));
    fixture.write(10);
    let at = fixture.last_write();
    let read = read_to(&late, at).await;
    assert_eq!((read.lists, read.first_after), (0, Some(behind)));
    assert_eq!(read_to(&subscriber, at).await.lists, 0);
    let [lists, _, watches, backfills, _] = fixture.counts();
    assert_eq!((lists, watches, backfills), (0, 1, 1));
}

#[tokio::test]
async fn f2_a_subscriber_behind_a_quiet_mirror_comes_to_the_main_watch_too() {
    let fixture = FeedFixture::start(5).await;
    fixture.write(50);
    let at = fixture.last_write();
    let subscriber = fixture.feed.open(ResumePosition::at(FIRST, at));
    // Writes to other resources advance the main watch by a bookmark, while pods are unchanged.
    fixture.write_others(50);
    let behind = fixture.feed.open(ResumePosition::at(FIRST, at));
    fixture.catch_up().await;
    let position = fixture.feed.position().unwrap();
    assert!(position > at);
    assert_eq!(read_to(&subscriber, position).await.lists, 0);
    assert_eq!(read_to(&behind, position).await.lists, 0);
    let late = fixture.feed.open(ResumePosition::at(FIRST, fixture.initial_revision()));
    let read = read_to(&late, position).await;
    assert_eq!((read.lists, read.first_after), (0, Some(fixture.initial_revision())));
}

#[tokio::test]
async fn an_expired_backfill_causes_a_list_for_the_late_subscriber_only() {
    let fixture = FeedFixture::start(6).await;
    let behind = fixture.last_write();
    fixture.write(20);
    let subscriber = fixture.feed.open(ResumePosition::at(FIRST, fixture.last_write()));
    fixture.write(5);
    read_to(&subscriber, fixture.last_write()).await;
    fixture.forget_history();
    let late = fixture.feed.open(ResumePosition::at(FIRST, behind));
    fixture.write(5);
    let at = fixture.last_write();
    assert_eq!(read_to(&late, at).await.lists, 1);
    assert_eq!(read_to(&subscriber, at).await.lists, 0);
    let [lists, late_lists, _, backfills, _] = fixture.counts();
    assert_eq!((lists, late_lists, backfills), (1, 1, 1));
}

#[tokio::test]
async fn a_relist_after_410_goes_to_all_subscribers() {
    let fixture = FeedFixture::start(7).await;
    let position = ResumePosition::at(FIRST, fixture.last_write());
    let [subscriber, other] = [position, position].map(|position| fixture.feed.open(position));
    fixture.write(5);
    let at = fixture.last_write();
    read_to(&subscriber, at).await;
    read_to(&other, at).await;
    // The log that the feed has not read is gone at every instance.
    fixture.write_unwatched(|| fixture.write(20));
    let at = fixture.last_write();
    assert_eq!((read_to(&subscriber, at).await.lists, read_to(&other, at).await.lists), (1, 1));
    assert_eq!(fixture.lists(), 1);
    assert_eq!(fixture.counters().late_lists.get(), 0, "it is not a list for late subscribers");
}

#[tokio::test]
async fn a_watch_that_resumes_withdraws_the_report_of_an_unfinished_list() {
    let fixture = FeedFixture::start(8).await;
    let from = fixture.last_write();
    let subscriber = fixture.feed.open(ResumePosition::at(FIRST, from));
    for (to, is_kept) in [(from, true), (UNFINISHED_LIST, false)] {
        fixture.feed.relist.send_replace(Some(RoutineRelist::Expired {
            history: FIRST,
            from,
            to,
            below: from,
        }));
        fixture.write(1);
        read_to(&subscriber, fixture.last_write()).await;
        assert_eq!(fixture.feed.relist.borrow().is_some(), is_kept);
    }
}

#[tokio::test]
async fn a_subscriber_that_does_not_read_slows_no_other() {
    let fixture = FeedFixture::bounded(8, 300_000).await;
    let position = ResumePosition::at(FIRST, fixture.last_write());
    let [slow, subscriber] = [position, position].map(|position| fixture.feed.open(position));
    fixture.write(1);
    let stopped = fixture.last_write();
    read_to(&slow, stopped).await;
    read_to(&subscriber, stopped).await;
    for _ in 0..20 {
        fixture.write(50);
        assert_eq!(read_to(&subscriber, fixture.last_write()).await.lists, 0);
    }
    assert!(matches!(receive(&slow).await, Received::Behind), "it fell behind the ring");
    slow.resubscribe(ResumePosition::at(FIRST, stopped));
    let read = read_to(&slow, fixture.last_write()).await;
    assert_eq!((read.lists, read.first_after), (0, Some(stopped)), "it resumes from its own position");
    assert_eq!(fixture.counters().watches.get(), 1, "the main watch was not restarted");
}

#[tokio::test]
async fn a_restore_is_detected_and_announced() {
    let fixture = FeedFixture::start(9).await;
    fixture.sim.back_up();
    let subscriber = fixture.feed.open(EMPTY);
    read_to(&subscriber, fixture.last_write()).await;
    fixture.write(30);
    read_to(&subscriber, fixture.last_write()).await;
    fixture.restore();
    assert!(matches!(receive(&subscriber).await, Received::Restored(history) if history == FIRST.next()));
    fixture.write(5);
    assert_eq!(read_to(&subscriber, fixture.last_write()).await.lists, 1);
    assert_eq!((fixture.feed.history(), fixture.counters().restores.get()), (FIRST.next(), 1));
}

#[tokio::test]
async fn a_feed_learns_of_a_new_history_from_a_subscriber() {
    let fixture = FeedFixture::start(10).await;
    let subscriber = fixture.feed.open(EMPTY);
    fixture.write(5);
    let at = fixture.last_write();
    read_to(&subscriber, at).await;
    let restored = fixture.feed.open(ResumePosition::at(FIRST.next(), at));
    assert!(matches!(receive(&subscriber).await, Received::Restored(history) if history == FIRST.next()));
    fixture.write(5);
    assert_eq!(read_to(&restored, fixture.last_write()).await.lists, 0, "its content stays valid");
    assert_eq!(read_to(&subscriber, fixture.last_write()).await.lists, 1);
    assert_eq!(fixture.feed.history(), FIRST.next());
}

#[tokio::test]
async fn a_subscriber_ahead_of_upstream_starts_a_new_history() {
    for is_late in [false, true] {
        let fixture = FeedFixture::start(11).await;
        let subscriber = is_late.then(|| fixture.feed.open(EMPTY));
        if let Some(subscriber) = &subscriber {
            read_to(subscriber, fixture.last_write()).await;
        }
        let ahead = weir_core::ResourceVersion::new(fixture.last_write().get() + 1_000);
        let subscription = fixture.feed.open(ResumePosition::at(FIRST, ahead));
        assert!(matches!(receive(&subscription).await, Received::Restored(_)), "late: {is_late}");
        fixture.write(5);
        assert_eq!(read_to(&subscription, fixture.last_write()).await.lists, 1);
    }
}

#[tokio::test]
async fn a_subscriber_ahead_of_a_lagging_instance_only_waits() {
    let fixture = FeedFixture::start(12).await;
    let subscriber = fixture.feed.open(EMPTY);
    fixture.write(5);
    read_to(&subscriber, fixture.last_write()).await;
    fixture.sim.instance(0).hold();
    fixture.write(20);
    let ahead = fixture.feed.open(ResumePosition::at(FIRST, fixture.last_write()));
    let silent = tokio::time::timeout(TIMEOUT / 20, receive(&ahead)).await;
    assert!(silent.is_err(), "the feed has nothing newer yet");
    fixture.sim.instance(0).catch_up();
    fixture.write(5);
    assert_eq!(read_to(&ahead, fixture.last_write()).await.lists, 0);
    assert_eq!(fixture.counters().restores.get(), 0);
}

/// A subscriber's next message, with a timeout.
async fn next(subscription: &Subscription) -> RingPoll {
    tokio::time::timeout(TIMEOUT, subscription.next()).await.expect("a message arrives in time")
}

#[tokio::test]
async fn an_idle_frontier_is_advanced_periodically() {
    let timeouts = ReflectorTimeouts { idle_check: Duration::from_millis(5), ..ReflectorTimeouts::default() };
    let fixture = FeedFixture::with_timeouts(30, 1 << 20, timeouts).await;
    let subscriber = fixture.feed.open(ResumePosition::at(FIRST, fixture.last_write()));
    fixture.wait_until_connected().await;
    fixture.write_others(50);
    let head = fixture.sim.read(|cluster| cluster.log().head());
    fixture.wait_for_position(head).await;
    assert_eq!(read_to(&subscriber, head).await.lists, 0);
}
