//! Counts the work of a failover.

use super::*;

/// Node 0 hangs while node 1 sends `events` statements, each with an event for the next interest. Returns the visits
/// until all events are released.
fn visits_in_a_failover(interests: u64, events: u64) -> u64 {
    let mut merges = replicated();
    let opened: Vec<_> = (0..interests).map(|_| live(&mut merges, 2)).collect();
    merges.visits = 0;
    let missed = 2 + events;
    for (at, (_, open)) in (3..=missed).zip(opened.iter().cycle()) {
        assert!(merges.on_node(NodeIndex(1), statement(at - 1, at, &[(at, open[1])])).is_empty());
        merges.on_node(NodeIndex(2), statement(at - 1, at, &[]));
    }
    for (node, open) in opens(&merges.on_session_lost(NodeIndex(0))) {
        merges.on_node(node, FromNode::Live { id: open.id, at: rv(missed) });
    }
    let mut delivered = Vec::new();
    for (at, (id, _)) in (missed..).zip(&opened) {
        // Statements keep arriving between the logs.
        merges.on_node(NodeIndex(2), statement(at, at + 1, &[]));
        let log = Statement::nothing(SourceId(1), rv(2), rv(missed));
        delivered.extend(released(&merges.on_log(request_id(2, *id, 0), Ok(log))));
    }
    delivered.sort_unstable();
    assert!(delivered.into_iter().eq(3..=missed));
    merges.check(0);
    merges.visits
}

#[test]
fn a_failover_costs_the_missed_events_plus_the_interests() {
    for (interests, events) in [(500, 300), (500, 3_000), (5_000, 300), (5_000, 3_000)] {
        // An interest is visited when it is reassigned, when it is registered, and when its log arrives.
        assert_eq!(visits_in_a_failover(interests, events), events + 3 * interests);
    }
}
