//! Tests of the ring: delivery to subscribers, the demand that it reports, and that it never waits for them.

mod lists;
mod model;
mod passive;
mod releases;
mod retention;

use weir_core::SourceId;
use weir_core::release::{ContentRelease, MirrorDigest, Release, ReleaseAnnouncement};

use super::*;
use crate::testing::{Pod, rv};

const ONE: SubscriberId = SubscriberId(0);
const OTHER: SubscriberId = SubscriberId(1);
const FIRST: History = History::FIRST;
const SECOND: History = History::new(1);

fn statement(after: u64, to: u64) -> Statement<Change> {
    Statement::nothing(SourceId(1), rv(after), rv(to))
}

fn large_statement(after: u64) -> Statement<Change> {
    let pod = Pod { padding: 1_000, ..Pod::new("ns", "a", "u") };
    Statement::new(SourceId(1), rv(after), rv(after + 1), vec![pod.put(after + 1)]).unwrap()
}

fn chunk(list: u64, at: u64, seq: u32, is_last: bool) -> ListChunk {
    ListChunk { list: ListId(list), at: rv(at), seq, is_last, objects: Vec::new() }
}

fn at(after: u64) -> ResumePosition {
    ResumePosition::at(FIRST, rv(after))
}

const EMPTY: ResumePosition = ResumePosition::nothing(FIRST);

fn bounded(log_bytes: usize, list_bytes: usize) -> Ring {
    Ring::new(RingBounds { log_bytes, list_bytes })
}

/// A ring whose main watch has produced these statements.
fn ring(statements: impl IntoIterator<Item = (u64, u64)>) -> Ring {
    let mut ring = bounded(1 << 20, 1 << 20);
    for (after, to) in statements {
        ring.begin(rv(after));
        ring.push(statement(after, to));
    }
    ring
}

/// Adds a list of one chunk, for the subscribers that are waiting for one.
fn list(ring: &mut Ring, id: u64, at: u64) {
    ring.begin_list(ListId(id));
    ring.push_list(chunk(id, at, 0, true));
}

/// Describes all messages available to a subscriber.
fn read(ring: &mut Ring, id: SubscriberId) -> Vec<String> {
    let mut found = Vec::new();
    loop {
        match ring.next(id) {
            RingPoll::Nothing => return found,
            RingPoll::Behind => {
                found.push("behind".to_owned());
                return found;
            }
            RingPoll::Message(message) => found.push(match &*message {
                FeedMessage::Statement(statement) => format!("({}, {}]", statement.after(), statement.to()),
                FeedMessage::List(chunk) => format!("list {} part {}", chunk.list.0, chunk.seq),
                FeedMessage::Restored(history) => format!("restored {history}"),
                FeedMessage::Written(ReleaseAnnouncement { release, digest }) => {
                    let at = digest.as_ref().map(|digest| format!(" at {}", digest.at()));
                    format!("release {}{}", release.get(), at.unwrap_or_default())
                }
            }),
        }
    }
}

fn backfill_demand(after: u64) -> SubscriberDemand {
    SubscriberDemand { log: Some(rv(after)), ..SubscriberDemand::default() }
}

const LIST_DEMAND: SubscriberDemand =
    SubscriberDemand { history: None, log: None, list: true, ahead: None, rewritten: false };

#[test]
fn a_subscriber_resumes_from_its_own_position() {
    let mut ring = ring([(2, 4), (4, 7)]);
    ring.subscribe(ONE, at(5));
    assert_eq!(read(&mut ring, ONE), ["(4, 7]"]);
    ring.push(statement(7, 8));
    assert_eq!(read(&mut ring, ONE), ["(7, 8]"]);
    ring.subscribe(ONE, at(8));
    assert_eq!(read(&mut ring, ONE), [""; 0], "level with the feed");
    assert!(ring.demand().is_nothing());
}

#[test]
fn a_subscriber_ahead_of_the_feed_waits_and_causes_a_revision_probe() {
    let mut ring = ring([(4, 7)]);
    ring.subscribe(ONE, at(9));
    assert_eq!(ring.demand(), SubscriberDemand { ahead: Some(rv(9)), ..SubscriberDemand::default() });
    ring.confirm_revision(rv(9));
    assert!(ring.demand().is_nothing(), "another instance was faster");
    ring.push(statement(7, 8));
    assert_eq!(read(&mut ring, ONE), [""; 0]);
    ring.push(statement(8, 10));
    assert_eq!(read(&mut ring, ONE), ["(8, 10]"]);
}

#[test]
fn f2_a_gap_in_the_ring_is_backfilled_alongside_the_main_watch() {
    let mut ring = ring([(4, 7)]);
    ring.subscribe(ONE, at(3));
    ring.subscribe(OTHER, at(2));
    assert_eq!(ring.demand(), backfill_demand(2), "one backfill serves all, from the lowest position");
    ring.begin_backfill(rv(2));
    assert!(ring.demand().is_nothing(), "the backfill is in flight");
    ring.push(statement(7, 9));
    assert_eq!(read(&mut ring, ONE), [""; 0], "the main watch does not continue from its position");
    assert!(!ring.push_backfill(statement(2, 5)));
    assert_eq!(
        read(&mut ring, ONE),
        ["(2, 5]", "(4, 7]", "(7, 9]"],
        "it switches to the main watch's log as soon as it can"
    );
    assert!(ring.push_backfill(statement(5, 9)), "it has met the main watch");
    assert_eq!(read(&mut ring, OTHER), ["(2, 5]", "(4, 7]", "(7, 9]"]);
    assert!(ring.demand().is_nothing());
}

#[test]
fn a_backfill_reaches_only_the_subscribers_that_need_it() {
    let mut ring = ring([(4, 7)]);
    ring.subscribe(ONE, at(7));
    ring.subscribe(OTHER, at(2));
    ring.begin_backfill(rv(2));
    ring.push_backfill(statement(2, 7));
    assert_eq!(read(&mut ring, ONE), [""; 0]);
}

#[test]
fn a_failed_backfill_restarts_from_its_readers_position() {
    let mut ring = ring([(8, 9)]);
    ring.subscribe(ONE, at(2));
    ring.begin_backfill(rv(2));
    ring.push_backfill(statement(2, 5));
    ring.disconnect();
    assert!(ring.demand().is_nothing(), "it has unread statements");
    assert_eq!(read(&mut ring, ONE), ["(2, 5]"]);
    assert_eq!(ring.demand(), backfill_demand(5));
    ring.subscribe(OTHER, at(1));
    ring.begin_backfill(rv(1));
    ring.push_backfill(statement(1, 8));
    assert_eq!(read(&mut ring, ONE), ["(1, 8]", "(8, 9]"], "an earlier backfill covers its position");
    ring.unsubscribe(OTHER);
    assert!(ring.push_backfill(statement(8, 8)), "the backfill has no readers left");
}

#[test]
fn a_backfill_waits_only_for_its_fastest_reader_and_drops_a_stalled_one() {
    let mut ring = bounded(3_000, 1);
    ring.begin(rv(50));
    ring.subscribe(ONE, at(1));
    ring.begin_backfill(rv(1));
    let bytes = bytes_of_statement(&large_statement(1));
    let mut after = 1;
    while ring.has_backfill_room(bytes) {
        ring.push_backfill(large_statement(after));
        after += 1;
    }
    assert!(after < 5, "the only reader has read nothing, so nothing may be evicted");
    ring.subscribe(OTHER, at(1));
    assert!(!ring.has_backfill_room(bytes));
    for _ in 0..3 {
        read(&mut ring, OTHER);
        assert!(ring.has_backfill_room(bytes), "the other one has read");
        ring.push_backfill(large_statement(after));
        assert!(ring.backfill.bytes() <= 3_000);
        after += 1;
    }
    assert_eq!(
        read(&mut ring, ONE),
        [""; 0],
        "evicted statements are fetched again without a resubscription"
    );
    ring.end_backfill();
    assert_eq!(ring.demand(), backfill_demand(1));
    ring.begin_backfill(rv(1));
    ring.push_backfill(large_statement(1));
    ring.pass_time(Duration::ZERO);
    ring.pass_time(STALL_TIMEOUT);
    assert_eq!(read(&mut ring, ONE), ["behind"], "a stalled reader must not block other backfills");
}

#[test]
fn a_backfill_statement_larger_than_the_ring_evicts_nothing_unread() {
    let mut ring = bounded(1, 1);
    ring.begin(rv(50));
    ring.subscribe(ONE, at(1));
    ring.begin_backfill(rv(1));
    ring.push_backfill(statement(1, 3));
    assert!(!ring.has_backfill_room(1_000));
    assert_eq!(read(&mut ring, ONE), ["(1, 3]"]);
    assert!(ring.has_backfill_room(1_000));
}

#[test]
fn an_expired_backfill_causes_a_list_only_for_its_readers() {
    let mut ring = ring([(8, 9)]);
    ring.subscribe(ONE, at(2));
    ring.subscribe(OTHER, at(9));
    ring.begin_backfill(rv(2));
    ring.expire_backfill();
    assert_eq!(ring.demand(), LIST_DEMAND);
    list(&mut ring, 1, 12);
    assert_eq!(read(&mut ring, ONE), ["list 1 part 0"]);
    assert_eq!(read(&mut ring, OTHER), [""; 0]);
    ring.push(statement(9, 14));
    assert_eq!(read(&mut ring, ONE), ["(9, 14]"]);
    assert_eq!(read(&mut ring, OTHER), ["(9, 14]"]);
}

#[test]
fn a_feed_without_content_begins_where_its_subscribers_are() {
    let mut ring = ring([]);
    assert!(ring.demand().is_nothing());
    ring.subscribe(ONE, at(8));
    ring.subscribe(OTHER, at(6));
    assert_eq!(ring.demand(), backfill_demand(6));
    ring.begin(rv(6));
    assert!(ring.demand().ahead.is_some() && ring.demand().log.is_none());
    ring.push(statement(6, 9));
    assert_eq!([read(&mut ring, ONE), read(&mut ring, OTHER)], [["(6, 9]"], ["(6, 9]"]]);
    ring.subscribe(ONE, EMPTY);
    assert_eq!(ring.demand(), LIST_DEMAND, "an empty subscriber needs a list");
}

#[test]
fn the_main_watch_never_waits_for_a_subscriber() {
    let mut ring = bounded(3_000, 1);
    ring.begin(rv(1));
    ring.subscribe(ONE, at(1));
    ring.subscribe(OTHER, at(1));
    for after in 1..20 {
        ring.push(large_statement(after));
        assert!(ring.log.bytes() <= 3_000, "{}", ring.log.bytes());
        assert_eq!(read(&mut ring, OTHER), [format!("({after}, {}]", after + 1)]);
    }
    assert_eq!(read(&mut ring, ONE), ["behind"]);
    assert_eq!(read(&mut ring, ONE), ["behind"], "until it subscribes again");
    assert!(ring.demand().is_nothing(), "a replica may have what it lacks");
    ring.subscribe(ONE, at(1));
    assert_eq!(ring.demand(), backfill_demand(1));
    assert_eq!(read(&mut ring, ONE), [""; 0], "it waits, and subscribes no more");
}

#[test]
fn read_statements_are_kept_for_late_subscribers_up_to_half_the_bound() {
    let mut ring = bounded(9_000, 1);
    ring.begin(rv(1));
    ring.subscribe(ONE, at(1));
    for after in 1..8 {
        ring.push(large_statement(after));
    }
    ring.pass_time(Duration::ZERO);
    assert!(!ring.log.is_half_empty(), "it has not read them");
    read(&mut ring, ONE);
    ring.pass_time(Duration::ZERO);
    assert!(ring.log.is_half_empty() && ring.log.bytes() > 3_000, "{}", ring.log.bytes());
}

#[test]
fn a_new_history_is_announced_first_and_once() {
    let mut ring = ring([(3, 9)]);
    ring.subscribe(ONE, at(9));
    ring.start_history(SECOND);
    assert_eq!(ring.position(), None);
    assert_eq!(ring.demand(), LIST_DEMAND, "subscribers of the old history count as empty");
    list(&mut ring, 2, 5);
    ring.begin(rv(5));
    ring.push(statement(5, 12));
    assert_eq!(read(&mut ring, ONE), ["restored 1", "list 2 part 0", "(5, 12]"]);
    // By revision alone it could continue with (5, 12], which would mix two histories.
    ring.subscribe(OTHER, at(9));
    assert_eq!(read(&mut ring, OTHER), ["restored 1", "list 2 part 0", "(5, 12]"]);
    ring.subscribe(OTHER, ResumePosition::at(SECOND, rv(9)));
    assert_eq!(read(&mut ring, OTHER), ["(5, 12]"]);
    ring.subscribe(OTHER, ResumePosition::nothing(SECOND));
    assert_eq!(read(&mut ring, OTHER), ["list 2 part 0", "(5, 12]"]);
}

#[test]
fn a_feed_learns_of_a_history_that_it_has_missed() {
    let mut ring = ring([(3, 9)]);
    ring.subscribe(ONE, ResumePosition::at(SECOND, rv(5)));
    ring.subscribe(OTHER, at(9));
    assert_eq!(ring.demand(), SubscriberDemand { history: Some(SECOND), ..SubscriberDemand::default() });
    ring.push(statement(9, 11));
    assert_eq!(read(&mut ring, ONE), [""; 0], "the feed's statements belong to an old history");
    assert_eq!(read(&mut ring, OTHER), ["(9, 11]"]);
    ring.start_history(SECOND);
    assert_eq!(
        ring.demand(),
        SubscriberDemand { log: Some(rv(5)), list: true, ..SubscriberDemand::default() }
    );
    ring.begin(rv(5));
    ring.push(statement(5, 6));
    assert_eq!(read(&mut ring, ONE), ["(5, 6]"], "its content stays valid");
    assert_eq!(read(&mut ring, OTHER), ["restored 1"]);
}

#[test]
fn an_invalidated_history_ends_once() {
    let mut ring = ring([(3, 9)]);
    ring.subscribe(ONE, at(9));
    ring.invalidate(FIRST);
    assert!(ring.take_new_demand());
    assert_eq!(ring.demand(), SubscriberDemand { history: Some(SECOND), ..SubscriberDemand::default() });
    ring.start_history(SECOND);
    assert_eq!(ring.demand(), LIST_DEMAND, "the old content is discarded");
    ring.invalidate(FIRST);
    assert_eq!(ring.demand(), LIST_DEMAND, "a later invalidation of the same history has no effect");
    ring.invalidate(SECOND);
    assert_eq!(ring.demand().history, Some(SECOND.next()));
}
