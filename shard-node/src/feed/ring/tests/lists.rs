//! Tests of lists in the ring: their readers, sharing and backpressure.

use super::*;
use crate::feed::ring::lists::LIST_RETENTION;

const THIRD: SubscriberId = SubscriberId(2);

fn large_chunk(list: u64, at: u64, seq: u32, is_last: bool) -> ListChunk {
    let pod = Pod { padding: 1_000, ..Pod::new("ns", "a", "u") };
    ListChunk { objects: vec![pod.object(at)], ..chunk(list, at, seq, is_last) }
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn a_late_list_reaches_no_subscriber_that_has_content() {
    let mut ring = ring([(2, 4)]);
    ring.subscribe(ONE, at(4));
    ring.subscribe(OTHER, EMPTY);
    assert_eq!(ring.demand(), LIST_DEMAND);
    list(&mut ring, 1, 9);
    assert_eq!(read(&mut ring, ONE), [""; 0], "it would end all its interests");
    assert_eq!(read(&mut ring, OTHER), ["list 1 part 0"]);
    assert_eq!(ring.position(), Some(rv(4)), "the main watch keeps its position");
    ring.push(statement(4, 11));
    assert_eq!([read(&mut ring, ONE), read(&mut ring, OTHER)], [["(4, 11]"], ["(4, 11]"]]);
}

#[test]
fn a_late_list_is_followed_by_a_backfill_if_the_ring_is_past_it() {
    let mut ring = bounded(1, 1 << 20);
    ring.begin(rv(4));
    ring.subscribe(ONE, EMPTY);
    list(&mut ring, 1, 5);
    ring.push(statement(4, 9));
    ring.push(statement(9, 12));
    assert_eq!(read(&mut ring, ONE), ["list 1 part 0"]);
    assert_eq!(ring.demand(), backfill_demand(5));
    ring.begin_backfill(rv(5));
    ring.push_backfill(statement(5, 12));
    assert_eq!(read(&mut ring, ONE), ["(5, 12]"]);
}

#[test]
fn a_new_subscriber_shares_a_list_while_its_first_chunk_is_buffered() {
    let mut ring = bounded(1, 2_500);
    ring.begin(rv(4));
    ring.subscribe(ONE, EMPTY);
    ring.begin_list(ListId(1));
    ring.push_list(large_chunk(1, 9, 0, false));
    ring.subscribe(OTHER, EMPTY);
    ring.push_list(large_chunk(1, 9, 1, false));
    read(&mut ring, ONE);
    assert_eq!(read(&mut ring, OTHER), ["list 1 part 0", "list 1 part 1"]);
    assert!(ring.has_list_room(1_000), "both have read");
    ring.push_list(large_chunk(1, 9, 2, false));
    ring.subscribe(THIRD, EMPTY);
    assert!(!ring.demand().list, "one list at a time");
    ring.push_list(large_chunk(1, 9, 3, true));
    assert_eq!(read(&mut ring, OTHER), ["list 1 part 2", "list 1 part 3"]);
    assert_eq!(read(&mut ring, THIRD), [""; 0]);
    assert_eq!(ring.demand(), LIST_DEMAND, "a subscriber that missed the start needs the next list");
    list(&mut ring, 2, 11);
    assert_eq!(read(&mut ring, THIRD), ["list 2 part 0"]);
    assert_eq!(
        read(&mut ring, ONE),
        ["list 1 part 2", "list 1 part 3"],
        "a slow reader of the previous list is unaffected"
    );
}

#[test]
fn subscribers_that_restart_together_share_one_list() {
    let mut ring = ring([]);
    ring.subscribe(ONE, EMPTY);
    list(&mut ring, 1, 9);
    ring.begin(rv(9));
    read(&mut ring, ONE);
    ring.pass_time(seconds(100));
    ring.pass_time(seconds(100) + LIST_RETENTION / 2);
    ring.subscribe(OTHER, EMPTY);
    assert!(ring.demand().is_nothing());
    assert_eq!(read(&mut ring, OTHER), ["list 1 part 0"]);
    ring.pass_time(seconds(100) + LIST_RETENTION);
    assert_eq!(ring.lists.bytes(), 0, "the expired list is dropped");
    ring.subscribe(THIRD, EMPTY);
    assert_eq!(ring.demand(), LIST_DEMAND, "a later wave needs another");
}

#[test]
fn a_list_larger_than_the_ring_waits_for_slow_readers() {
    let mut ring = bounded(1, 1_500);
    ring.begin(rv(4));
    ring.subscribe(ONE, EMPTY);
    ring.subscribe(OTHER, EMPTY);
    ring.begin_list(ListId(1));
    let mut now = Duration::ZERO;
    for seq in 0..100 {
        let part = large_chunk(1, 9, seq, seq == 99);
        let bytes = bytes_of(&FeedMessage::List(part.clone()));
        let expected = [format!("list 1 part {}", seq.saturating_sub(1))];
        if seq > 0 {
            assert!(!ring.has_list_room(bytes), "of {bytes} bytes, with one unread");
            assert_eq!(read(&mut ring, ONE), expected);
            assert!(!ring.has_list_room(bytes), "the other has not read it");
            now += STALL_TIMEOUT / 2;
            ring.pass_time(now);
            assert_eq!(read(&mut ring, OTHER), expected);
        }
        assert!(ring.has_list_room(bytes));
        ring.push_list(part);
        assert!(ring.lists.bytes() <= 1_500);
    }
    assert_eq!([read(&mut ring, ONE), read(&mut ring, OTHER)], [["list 1 part 99"], ["list 1 part 99"]]);
}

#[test]
fn a_stalled_subscriber_blocks_a_list_only_until_its_timeout() {
    let mut ring = bounded(1, 1);
    ring.begin(rv(4));
    ring.subscribe(ONE, EMPTY);
    ring.subscribe(OTHER, EMPTY);
    ring.begin_list(ListId(1));
    ring.push_list(large_chunk(1, 9, 0, false));
    read(&mut ring, ONE);
    ring.pass_time(seconds(50));
    assert!(!ring.has_list_room(1));
    ring.pass_time(seconds(50) + STALL_TIMEOUT);
    assert!(ring.has_list_room(1));
    assert_eq!(read(&mut ring, OTHER), ["behind"]);
    ring.push_list(large_chunk(1, 9, 1, true));
    assert_eq!(read(&mut ring, ONE), ["list 1 part 1"], "a subscriber that waits for a chunk is not stalled");
    ring.subscribe(OTHER, EMPTY);
    assert_eq!(ring.demand(), LIST_DEMAND);
}

#[test]
fn an_abandoned_list_is_requested_again() {
    let mut ring = ring([(2, 4)]);
    ring.subscribe(ONE, EMPTY);
    ring.begin_list(ListId(1));
    ring.push_list(chunk(1, 9, 0, false));
    assert_eq!(read(&mut ring, ONE), ["list 1 part 0"]);
    ring.disconnect();
    assert_eq!(ring.demand(), LIST_DEMAND);
    list(&mut ring, 2, 10);
    assert_eq!(read(&mut ring, ONE), ["list 2 part 0"]);
}

#[test]
fn a_relist_goes_to_all_subscribers_after_the_remaining_log() {
    let mut ring = ring([(2, 4), (4, 6)]);
    ring.subscribe(ONE, at(4));
    ring.subscribe(OTHER, at(6));
    ring.mark_expired(rv(6));
    ring.begin_list(ListId(1));
    ring.subscribe(THIRD, at(6));
    ring.push_list(chunk(1, 9, 0, true));
    ring.begin(rv(9));
    ring.push(statement(9, 10));
    assert_eq!(read(&mut ring, ONE), ["(4, 6]", "list 1 part 0", "(9, 10]"]);
    assert_eq!(read(&mut ring, OTHER), ["list 1 part 0", "(9, 10]"]);
    assert_eq!(read(&mut ring, THIRD), ["list 1 part 0", "(9, 10]"]);
    ring.subscribe(THIRD, at(3));
    assert_eq!(read(&mut ring, THIRD), ["(2, 4]", "(4, 6]", "list 1 part 0", "(9, 10]"]);
    ring.subscribe(THIRD, at(1));
    assert_eq!(read(&mut ring, THIRD), ["list 1 part 0", "(9, 10]"], "no backfill can cover its position");
    ring.subscribe(THIRD, at(7));
    assert_eq!(ring.demand(), backfill_demand(7), "another feed advanced it past the lost revision");
}
