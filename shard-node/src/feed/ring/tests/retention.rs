//! Tests of how long the ring keeps statements.

use super::*;

/// A ring that got revision `n` in second `n`, up to 100, and whose subscriber has read everything.
fn busy_ring() -> Ring {
    let mut ring = ring([(1, 2)]);
    ring.subscribe(ONE, at(2));
    for second in 3..=100 {
        ring.pass_time(Duration::from_secs(second));
        ring.push(large_statement(second - 1));
        read(&mut ring, ONE);
    }
    ring
}

#[test]
fn a_node_that_was_cut_off_for_30_seconds_needs_no_backfill() {
    let mut ring = busy_ring();
    ring.subscribe(OTHER, at(70));
    assert!(ring.demand().is_nothing());
    assert_eq!(read(&mut ring, OTHER).len(), 30);
    ring.subscribe(OTHER, at(39));
    assert_eq!(ring.demand(), backfill_demand(39), "after more than a minute");
}

#[test]
fn a_local_replica_whose_copy_took_30_seconds_can_start() {
    let ring = busy_ring();
    assert!(matches!(ring.next_passive(&mut at(70)), RingPoll::Message(_)));
    assert!(matches!(ring.next_passive(&mut at(39)), RingPoll::Behind));
}

#[test]
fn a_quiet_ring_keeps_only_unread_statements() {
    let mut ring = busy_ring();
    ring.subscribe(OTHER, at(99));
    ring.pass_time(Duration::from_secs(160));
    assert_eq!(read(&mut ring, OTHER), ["(99, 100]"]);
    ring.pass_time(Duration::from_secs(161));
    assert_eq!(ring.event_bytes(), 0);
    assert!(matches!(ring.next_passive(&mut at(100)), RingPoll::Nothing));
    ring.push(statement(100, 101));
    assert_eq!(read(&mut ring, ONE), ["(100, 101]"]);
}
