//! Feed messages, and how a store applies them.

use weir_core::message::{Change, FeedMessage, InterestEvent, ListChunk, ListId, LogRequest};
use weir_core::statement::Statement;
use weir_core::{History, SlotSet, SourceId};
use weir_shard_node::{ResumePosition, Ring, RingBounds, RingPoll, SubscriberId};
use weir_tests::model::ModelInterest;

use crate::script::{Script, rv};

fn log(
    script: &Script,
    after: u64,
    to: u64,
) -> Result<Statement<InterestEvent>, weir_core::message::ShardReadError> {
    script.nodes[0].store().log(&LogRequest {
        history: History::FIRST,
        interest: ModelInterest::everything().interest,
        slots: SlotSet::ALL,
        after: rv(after),
        to: rv(to),
    })
}

#[test]
fn f1_a_batch_after_a_gap_moves_no_frontier() {
    let mut script = Script::new(2, 8);
    script.write(0, "a");
    script.write(1, "b");
    let gap = script.feed_from(0, 2, 3).unwrap_err();
    assert_eq!((gap.position, gap.after), (rv(1), rv(2)));
    assert_eq!(script.frontier(0), 1, "the feed was at 2 when this shard subscribed, so (1, 2] is missing");
    script.feed_from(0, 1, 3).unwrap();
    assert_eq!((script.frontier(0), script.nodes[0].store().stats().live_objects), (3, 1));
}

#[test]
fn f1_two_feeds_at_different_positions_leave_a_prefix_of_the_log() {
    let mut script = Script::new(1, 8);
    script.write_pods(0, 0..4);
    script.feed_from(0, 1, 3).unwrap();
    assert!(script.feed_from(0, 4, 5).is_err(), "the other feed is ahead");
    script.feed_from(0, 1, 2).unwrap();
    assert_eq!(script.frontier(0), 3, "a feed behind changes nothing");
    script.feed_from(0, 2, 5).unwrap();
    let statement = log(&script, 1, 9).unwrap();
    assert_eq!(statement.to(), rv(5));
    assert_eq!(statement.events().iter().map(|event| event.rv.get()).collect::<Vec<_>>(), [2, 3, 4, 5]);
}

const ONE: SubscriberId = SubscriberId(0);
const OTHER: SubscriberId = SubscriberId(1);

fn ring() -> Ring {
    Ring::new(RingBounds { log_bytes: 1 << 20, list_bytes: 1 << 20 })
}

fn at(after: u64) -> ResumePosition {
    ResumePosition::at(History::FIRST, rv(after))
}

/// Takes a subscriber's next statement.
fn next(ring: &mut Ring, id: SubscriberId) -> Option<Statement<Change>> {
    match ring.next(id) {
        RingPoll::Message(message) => match &*message {
            FeedMessage::Statement(statement) => Some(statement.clone()),
            FeedMessage::List(_) | FeedMessage::Restored(_) | FeedMessage::Written(_) => {
                panic!("{message:?} instead of a statement")
            }
        },
        RingPoll::Nothing => None,
        RingPoll::Behind => panic!("the ring has room"),
    }
}

#[test]
fn f1_a_running_feed_delivers_no_gap_to_a_new_subscriber() {
    let mut script = Script::new(2, 8);
    script.write(0, "a");
    script.write(1, "b");
    let statement = |script: &Script, after, to| {
        let changes = script.upstream.changes(rv(after), rv(to)).to_vec();
        Statement::new(SourceId(1), rv(after), rv(to), changes).unwrap()
    };
    // The feed was at 2 for another shard when this one subscribed at 1.
    let mut ring = ring();
    ring.begin(rv(2));
    ring.subscribe(ONE, at(script.frontier(0)));
    ring.push(statement(&script, 2, 3));
    assert!(next(&mut ring, ONE).is_none(), "(2, 3] does not continue from 1");
    ring.begin_backfill(rv(1));
    ring.push_backfill(statement(&script, 1, 3));
    let statement = next(&mut ring, ONE).unwrap();
    script.apply(0, &FeedMessage::Statement(statement)).unwrap();
    assert_eq!((script.frontier(0), script.nodes[0].store().stats().live_objects), (3, 1));
}

#[test]
fn f2_a_subscriber_behind_the_feed_is_backfilled_and_delays_no_other() {
    let statement = |after, to| Statement::nothing(SourceId(1), rv(after), rv(to));
    let mut ring = ring();
    ring.begin(rv(4));
    ring.push(statement(4, 5));
    ring.subscribe(ONE, at(0));
    ring.subscribe(OTHER, at(4));
    let demand = ring.demand();
    assert_eq!((demand.log, demand.list), (Some(rv(0)), false), "it needs a backfill");
    // The main watch would never deliver a statement that continues from its position.
    ring.begin_backfill(rv(0));
    assert!(!ring.push_backfill(statement(0, 3)));
    ring.push(statement(5, 6));
    assert!(ring.push_backfill(statement(3, 6)), "it has met the main watch and ends");
    let drain = |ring: &mut Ring, id| {
        std::iter::from_fn(|| next(ring, id)).map(|statement| statement.to().get()).collect::<Vec<_>>()
    };
    assert_eq!(drain(&mut ring, OTHER), [5, 6], "the other receives each statement once");
    assert_eq!(drain(&mut ring, ONE).last(), Some(&6));
    ring.push(statement(6, 7));
    assert_eq!((drain(&mut ring, ONE), drain(&mut ring, OTHER)), (vec![7], vec![7]));
}

#[test]
fn f2_a_list_for_an_empty_node_ends_no_interest_of_the_others() {
    let mut script = Script::new(1, 8);
    let id = script.open(1);
    script.exchange(0);
    script.write(0, "a");
    let mut ring = ring();
    ring.begin(rv(1));
    ring.subscribe(ONE, at(1));
    ring.subscribe(OTHER, ResumePosition::nothing(History::FIRST));
    assert!(ring.demand().list);
    ring.begin_list(ListId(1));
    ring.push_list(ListChunk {
        list: ListId(1),
        at: rv(2),
        seq: 0,
        is_last: true,
        objects: script.upstream.objects(rv(2)),
    });
    assert!(next(&mut ring, ONE).is_none(), "the list is not for this subscriber");
    assert!(matches!(ring.next(OTHER), RingPoll::Message(_)));
    ring.push(
        Statement::new(SourceId(1), rv(1), rv(2), script.upstream.changes(rv(1), rv(2)).to_vec()).unwrap(),
    );
    let statement = next(&mut ring, ONE).unwrap();
    script.apply(0, &FeedMessage::Statement(statement)).unwrap();
    script.deliver_all_from(0);
    assert_eq!((script.too_old.len(), script.interest_frontier(id)), (0, 2));
}

#[test]
fn g17_a_relisted_store_has_no_log_from_before_its_list() {
    let mut script = Script::new(1, 8);
    script.write(0, "a");
    script.list(0);
    let error = log(&script, 1, 2).unwrap_err();
    assert_eq!(
        error,
        weir_core::message::ShardReadError::TooOld { floor: rv(2) },
        "an empty log proves nothing"
    );
}

#[test]
fn f8_a_list_after_a_gap_synthesizes_no_event() {
    let mut script = Script::new(1, 8);
    let id = script.open(1);
    script.exchange(0);
    script.write(0, "a");
    let gone = script.write(0, "b");
    assert_eq!(gone, 3);
    script.upstream.delete(&weir_core::ObjectKey::new("ns", "b"));
    script.list(0);
    script.deliver_all_from(0);
    assert!(script.released.is_empty(), "neither the creation of a nor anything of b");
    assert_eq!(script.too_old, [id], "its clients relist");
    assert_eq!((script.frontier(0), script.nodes[0].interests()), (4, 0));
}

#[test]
fn f8_a_list_at_the_frontier_is_ignored() {
    let mut script = Script::new(1, 8);
    let id = script.open(1);
    script.exchange(0);
    script.write(0, "a");
    script.feed(0, 2);
    script.list(0);
    script.deliver_all_from(0);
    assert_eq!(
        (script.too_old.len(), script.interest_frontier(id)),
        (0, 2),
        "a list at the frontier replaces nothing"
    );
}
