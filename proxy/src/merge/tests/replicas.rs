//! Tests of how a range tracks its replicas' refusals and when it retries them.

use super::*;

#[test]
fn a_replica_that_relists_below_the_range_still_serves_it() {
    let mut merges = replicated();
    let (id, _) = live(&mut merges, 2);
    merges.on_node(NodeIndex(0), statement(2, 9, &[]));
    let (node, open) = opens(&merges.on_session_lost(NodeIndex(0))).remove(0);
    merges.on_node(node, FromNode::Live { id: open.id, at: rv(1) });
    // The replica relists at 7. The range is at 9, so it misses nothing.
    let (again, open) = opens(&merges.on_node(node, FromNode::TooOld(open.id))).remove(0);
    assert_eq!((node, again), (NodeIndex(2), NodeIndex(2)));
    assert!(merges.on_node(node, statement(1, 7, &[])).is_empty());
    assert!(merges.on_node(node, FromNode::Live { id: open.id, at: rv(7) }).is_empty(), "nothing is missing");
    merges.on_node(node, statement(7, 12, &[]));
    merges.on_node(NodeIndex(1), statement(2, 20, &[]));
    assert_eq!(merges.frontier_of(id), Some(rv(12)));
    merges.check(0);
}

#[test]
fn not_mine_for_a_log_is_retried_without_ending_the_interest() {
    let mut merges = merges(1, 9);
    merges.on_node(NodeIndex(0), statement(1, 5, &[]));
    let (id, outputs) = merges.open(everything(), rv(1));
    let (node, open) = opens(&outputs).remove(0);
    merges.on_node(node, FromNode::Live { id: open.id, at: rv(5) });
    assert!(merges.on_log(request_id(0, id, 0), Err(ShardReadError::NotMine)).is_empty());
    assert!(matches!(merges.retry_logs().as_slice(), [Output::AskLog(..)]));
    assert_eq!(merges.unavailable_shards(), Vec::new());
    merges.check(0);
}

#[test]
fn a_refusal_is_cleared_when_the_node_reconnects() {
    let mut merges = replicated();
    let (id, outputs) = merges.open(everything(), rv(1));
    let first = opens(&outputs).remove(0);
    merges.on_node(first.0, FromNode::Live { id: first.1.id, at: rv(2) });
    let outputs = merges.on_log(request_id(0, id, 0), Err(ShardReadError::TooOld { floor: rv(2) }));
    assert_eq!((first.0, opens(&outputs)[0].0), (NodeIndex(0), NodeIndex(2)));
    // The first node reconnects, with another replica's state, before the second is lost.
    merges.on_session(NodeIndex(0), SlotSet::of_shard(0, 2));
    merges.on_node(NodeIndex(0), statement(0, 3, &[]));
    let outputs = merges.on_session_lost(NodeIndex(2));
    assert_eq!(opens(&outputs)[0].0, NodeIndex(0), "{outputs:?}");
    merges.check(0);
}

#[test]
fn a_restore_reports_the_highest_revision_of_any_shard() {
    let restored = FromNode::Restored { highest: rv(40), history: History::new(1) };
    for message in [restored, FromNode::History(History::new(1))] {
        let mut merges = merges(2, 9);
        merges.on_node(NodeIndex(0), statement(1, 40, &[]));
        merges.on_node(NodeIndex(1), statement(1, 60, &[]));
        let outputs = merges.on_node(NodeIndex(0), message);
        assert!(
            matches!(outputs.as_slice(), [Output::Restored(highest)] if *highest == rv(60)),
            "{outputs:?}"
        );
    }
}

#[test]
fn a_range_moves_to_a_preferred_node_and_leaves_it_only_while_it_lags() {
    const LOCAL: NodeIndex = NodeIndex(9);
    let mut merges = merges(1, 9);
    let (id, registrations) = live(&mut merges, 1);
    assert_eq!(released(&merges.on_node(NodeIndex(0), statement(1, 5, &[(5, registrations[0])]))), [5]);
    merges.on_session(LOCAL, SlotSet::ALL);
    merges.prefer(LOCAL);
    assert!(merges.move_to_preferred().is_empty(), "it has no content yet");
    merges.on_node(LOCAL, statement(0, 4, &[]));
    let (node, open) = opens(&merges.move_to_preferred()).remove(0);
    assert_eq!(node, LOCAL, "it is preferred although it is not the furthest");
    merges.on_node(LOCAL, FromNode::Live { id: open.id, at: rv(4) });
    assert_eq!(released(&merges.on_node(LOCAL, statement(4, 6, &[(5, open.id), (6, open.id)]))), [6]);

    merges.on_node(NodeIndex(0), statement(5, 9, &[]));
    let (node, open) = opens(&merges.avoid(LOCAL)).remove(0);
    merges.on_node(node, FromNode::Live { id: open.id, at: rv(9) });
    merges.on_node(LOCAL, statement(6, 9, &[]));
    assert!(merges.move_to_preferred().is_empty(), "the range is reading a log");
    merges.on_log(request_id(0, id, 0), Ok(Statement::nothing(SourceId(1), rv(6), rv(9))));
    assert_eq!((node, opens(&merges.move_to_preferred())[0].0), (NodeIndex(0), LOCAL));
    assert_eq!(opens(&merges.on_session_lost(LOCAL))[0].0, NodeIndex(0));
    assert_eq!((merges.frontier_of(id), merges.failovers()), (Some(rv(9)), 1), "only the lag was a fault");
    merges.check(0);
}
