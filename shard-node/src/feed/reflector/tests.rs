//! Tests of a reader against a simulated apiserver over real sockets: the requests that it sends, and the
//! messages that its subscribers receive.

mod fed;
mod questions;
mod reconnects;
mod releases;
mod servers;
mod ticks;

use std::time::Duration;

use weir_core::History;

use super::super::ring::{ResumePosition, RingPoll};
use super::super::subscription::Subscription;
use super::ReflectorTimeouts;
use fed::{Fed, Got, LIMIT, got, read_to};

const FIRST: History = History::FIRST;
const NOTHING: ResumePosition = ResumePosition::nothing(FIRST);

#[tokio::test]
async fn subscribers_without_content_need_one_list() {
    let fed = Fed::start(1).await;
    let [one, other] = [NOTHING, NOTHING].map(|standing| fed.feed.open(standing));
    let at = fed.written();
    assert!(read_to(&one, at).await.lists > 0 && read_to(&other, at).await.lists > 0);
    fed.write(20);
    let at = fed.written();
    assert_eq!((read_to(&one, at).await.lists, read_to(&other, at).await.lists), (0, 0));
    assert_eq!(fed.lists(), 1);
    assert_eq!(fed.counted(), [1, 0, 1, 0, 0]);
    assert_eq!(fed.feed.subscribers(), 2);
    drop(other);
    assert_eq!(fed.feed.subscribers(), 1, "a dropped subscriber is removed");
    assert!(fed.feed.source().is_some() && fed.feed.position() >= Some(at));
}

/// Upstream compacts to its newest revision while each page is in flight.
#[tokio::test]
async fn pg13_a_list_that_keeps_expiring_is_retried_with_larger_pages() {
    let fed = Fed::start(8).await;
    fed.fill(1_200);
    fed.sim.instance(0).throttle(Some(4_000_000));
    let one = fed.feed.open(NOTHING);
    let forgetting = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(5));
        loop {
            ticks.tick().await;
            fed.write_others(1);
            fed.sim.compact();
        }
    };
    let read = tokio::select! {
        read = read_to(&one, fed.written()) => read,
        never = forgetting => never,
    };
    assert_eq!(read.lists, 1);
    let lists = fed.lists();
    assert!((2..=5).contains(&lists), "{lists} pages were requested");
}

#[tokio::test]
async fn a_feed_begins_where_its_subscribers_are_and_lists_nothing() {
    let fed = Fed::start(2).await;
    let at = fed.written();
    fed.write(50);
    let one = fed.feed.open(ResumePosition::at(FIRST, at));
    let read = read_to(&one, fed.written()).await;
    assert_eq!((read.lists, read.first_after), (0, Some(at)));
    assert_eq!(fed.lists(), 0);
    assert_eq!(fed.counted(), [0, 0, 1, 0, 0]);
    let facts = fed.feed.facts().borrow().clone().unwrap();
    assert_eq!(&*facts.list_kind, "PodList", "the facts are learned without a full list");
}

#[tokio::test]
async fn a_late_subscriber_gets_a_list_alongside_the_main_watch() {
    let fed = Fed::start(3).await;
    let one = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    fed.write(10);
    read_to(&one, fed.written()).await;
    let late = fed.feed.open(NOTHING);
    fed.write(10);
    let at = fed.written();
    assert_eq!(read_to(&one, at).await.lists, 0, "a list would end all its interests");
    assert_eq!(read_to(&late, at).await.lists, 1);
    let later = fed.feed.open(NOTHING);
    assert_eq!(read_to(&later, at).await.lists, 1);
    assert_eq!(fed.lists(), 1, "subscribers that arrive soon share the list");
    assert_eq!(fed.counted(), [1, 1, 1, 0, 0], "the main watch continued");
}

#[tokio::test]
async fn f2_a_subscriber_behind_the_ring_is_backfilled_beside_the_main_watch() {
    let fed = Fed::start(4).await;
    let behind = fed.written();
    fed.write(50);
    let one = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    fed.write(10);
    read_to(&one, fed.written()).await;
    let late = fed.feed.open(ResumePosition::at(FIRST, behind));
    fed.write(10);
    let at = fed.written();
    let read = read_to(&late, at).await;
    assert_eq!((read.lists, read.first_after), (0, Some(behind)));
    assert_eq!(read_to(&one, at).await.lists, 0);
    let [lists, _, watches, backfills, _] = fed.counted();
    assert_eq!((lists, watches, backfills), (0, 1, 1));
}

#[tokio::test]
async fn f2_a_subscriber_behind_a_quiet_mirror_comes_to_the_main_watch_too() {
    let fed = Fed::start(5).await;
    fed.write(50);
    let at = fed.written();
    let one = fed.feed.open(ResumePosition::at(FIRST, at));
    // Writes to other resources advance the main watch by a bookmark, while pods are unchanged.
    fed.write_others(50);
    let behind = fed.feed.open(ResumePosition::at(FIRST, at));
    fed.catch_up().await;
    let position = fed.feed.position().unwrap();
    assert!(position > at);
    assert_eq!(read_to(&one, position).await.lists, 0);
    assert_eq!(read_to(&behind, position).await.lists, 0);
    let late = fed.feed.open(ResumePosition::at(FIRST, fed.first()));
    let read = read_to(&late, position).await;
    assert_eq!((read.lists, read.first_after), (0, Some(fed.first())));
}

#[tokio::test]
async fn an_expired_backfill_causes_a_list_for_the_late_subscriber_only() {
    let fed = Fed::start(6).await;
    let behind = fed.written();
    fed.write(20);
    let one = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    fed.write(5);
    read_to(&one, fed.written()).await;
    fed.forget_history();
    let late = fed.feed.open(ResumePosition::at(FIRST, behind));
    fed.write(5);
    let at = fed.written();
    assert_eq!(read_to(&late, at).await.lists, 1);
    assert_eq!(read_to(&one, at).await.lists, 0);
    let [lists, late_lists, _, backfills, _] = fed.counted();
    assert_eq!((lists, late_lists, backfills), (1, 1, 1));
}

#[tokio::test]
async fn a_relist_after_410_goes_to_all_subscribers() {
    let fed = Fed::start(7).await;
    let standing = ResumePosition::at(FIRST, fed.written());
    let [one, other] = [standing, standing].map(|standing| fed.feed.open(standing));
    fed.write(5);
    let at = fed.written();
    read_to(&one, at).await;
    read_to(&other, at).await;
    // The log that the feed has not read is gone at every instance.
    fed.hold(|| fed.write(20));
    let at = fed.written();
    assert_eq!((read_to(&one, at).await.lists, read_to(&other, at).await.lists), (1, 1));
    assert_eq!(fed.lists(), 1);
    assert_eq!(fed.counted()[1], 0, "it is not a list for late subscribers");
}

#[tokio::test]
async fn a_subscriber_that_does_not_read_slows_no_other() {
    let fed = Fed::bounded(8, 300_000).await;
    let standing = ResumePosition::at(FIRST, fed.written());
    let [slow, one] = [standing, standing].map(|standing| fed.feed.open(standing));
    fed.write(1);
    let stopped = fed.written();
    read_to(&slow, stopped).await;
    read_to(&one, stopped).await;
    for _ in 0..20 {
        fed.write(50);
        assert_eq!(read_to(&one, fed.written()).await.lists, 0);
    }
    assert!(matches!(got(&slow).await, Got::Behind), "it fell behind the ring");
    slow.resubscribe(ResumePosition::at(FIRST, stopped));
    let read = read_to(&slow, fed.written()).await;
    assert_eq!((read.lists, read.first_after), (0, Some(stopped)), "it resumes from its own position");
    assert_eq!(fed.counted()[2], 1, "the main watch was not restarted");
}

#[tokio::test]
async fn a_restore_is_detected_and_announced() {
    let fed = Fed::start(9).await;
    fed.sim.back_up();
    let one = fed.feed.open(NOTHING);
    read_to(&one, fed.written()).await;
    fed.write(30);
    read_to(&one, fed.written()).await;
    fed.restore();
    assert!(matches!(got(&one).await, Got::Restored(history) if history == FIRST.next()));
    fed.write(5);
    assert_eq!(read_to(&one, fed.written()).await.lists, 1);
    assert_eq!((fed.feed.history(), fed.counted()[4]), (FIRST.next(), 1));
}

#[tokio::test]
async fn a_feed_learns_of_a_new_history_from_a_subscriber() {
    let fed = Fed::start(10).await;
    let one = fed.feed.open(NOTHING);
    fed.write(5);
    let at = fed.written();
    read_to(&one, at).await;
    let told = fed.feed.open(ResumePosition::at(FIRST.next(), at));
    assert!(matches!(got(&one).await, Got::Restored(history) if history == FIRST.next()));
    fed.write(5);
    assert_eq!(read_to(&told, fed.written()).await.lists, 0, "its content stays valid");
    assert_eq!(read_to(&one, fed.written()).await.lists, 1);
    assert_eq!(fed.feed.history(), FIRST.next());
}

#[tokio::test]
async fn a_subscriber_ahead_of_upstream_shows_that_its_history_is_over() {
    for is_late in [false, true] {
        let fed = Fed::start(11).await;
        let one = is_late.then(|| fed.feed.open(NOTHING));
        if let Some(one) = &one {
            read_to(one, fed.written()).await;
        }
        let ahead = weir_core::ResourceVersion::new(fed.written().get() + 1_000);
        let subscription = fed.feed.open(ResumePosition::at(FIRST, ahead));
        assert!(matches!(got(&subscription).await, Got::Restored(_)), "late: {is_late}");
        fed.write(5);
        assert_eq!(read_to(&subscription, fed.written()).await.lists, 1);
    }
}

#[tokio::test]
async fn a_subscriber_ahead_of_a_lagging_instance_only_waits() {
    let fed = Fed::start(12).await;
    let one = fed.feed.open(NOTHING);
    fed.write(5);
    read_to(&one, fed.written()).await;
    fed.sim.instance(0).hold();
    fed.write(20);
    let ahead = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    let silent = tokio::time::timeout(LIMIT / 20, got(&ahead)).await;
    assert!(silent.is_err(), "the feed has nothing newer yet");
    fed.sim.instance(0).catch_up();
    fed.write(5);
    assert_eq!(read_to(&ahead, fed.written()).await.lists, 0);
    assert_eq!(fed.counted()[4], 0);
}

/// A subscriber's next message, with a timeout.
async fn next(subscription: &Subscription) -> RingPoll {
    tokio::time::timeout(LIMIT, subscription.next()).await.expect("in time")
}

#[tokio::test]
async fn an_idle_frontier_is_advanced_periodically() {
    let limits = ReflectorTimeouts { look_every: Duration::from_millis(20), ..ReflectorTimeouts::default() };
    let fed = Fed::with_timeouts(30, 1 << 20, limits).await;
    let one = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    fed.connected().await;
    fed.write_others(50);
    let head = fed.sim.read(|cluster| cluster.log().head());
    fed.reached(head).await;
    assert_eq!(read_to(&one, head).await.lists, 0);
}
