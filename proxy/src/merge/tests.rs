//! Tests of the merges with scripted node messages. Protocol traces with real nodes are tested elsewhere.

use weir_core::interest::Scope;
use weir_core::message::EventKind;
use weir_core::selector::LabelSelector;
use weir_core::shard_selector::ShardSelector;
use weir_core::statement::SourceId;

mod cost;
mod replicas;

use super::*;
use crate::hub::tests::event;

fn rv(number: u64) -> ResourceVersion {
    ResourceVersion::new(number)
}

/// One node per shard, each at revision 1.
fn merges(nodes: usize, credit: u32) -> Merges {
    let shards = (0..nodes).map(|index| SlotSet::of_shard(index, nodes));
    let mut merges = Merges::new(shards.clone().collect(), Credit(credit));
    for (index, slots) in shards.enumerate() {
        merges.on_session(NodeIndex(index), slots);
        merges.on_node(NodeIndex(index), statement(0, 1, &[]));
    }
    merges
}

/// Two shards with two replicas each: nodes 0 and 2 hold the first, 1 and 3 the second. Nodes 0 and 1 are at
/// revision 2 and so are chosen; the others are at 1.
fn replicated() -> Merges {
    let shards: Vec<_> = (0..2).map(|index| SlotSet::of_shard(index, 2)).collect();
    let mut merges = Merges::new(shards.clone(), Credit(9));
    for index in 0..4 {
        merges.on_session(NodeIndex(index), shards[index % 2]);
        merges.on_node(NodeIndex(index), statement(0, if index < 2 { 2 } else { 1 }, &[]));
    }
    merges
}

fn statement(after: u64, to: u64, events: &[(u64, OpenId)]) -> FromNode {
    let deliveries = events.iter().map(|(at, open)| Delivery {
        rv: rv(*at),
        present: Some(event(*at, 0).object),
        gone: None,
        tags: vec![(*open, EventKind::Added)],
    });
    FromNode::Statement(Statement::new(SourceId(1), rv(after), rv(to), deliveries.collect()).unwrap())
}

fn opens(outputs: &[Output]) -> Vec<(NodeIndex, Open)> {
    let opens = outputs.iter().filter_map(|output| match output {
        Output::Send(node, ToNode::Open(open)) => Some((*node, open.clone())),
        _ => None,
    });
    opens.collect()
}

fn released(outputs: &[Output]) -> Vec<u64> {
    let events = outputs.iter().filter_map(|output| match output {
        Output::Release(_, events) => Some(events.iter().map(|event| event.rv.get())),
        _ => None,
    });
    events.flatten().collect()
}

fn request_id(node: usize, interest: InterestId, shard: usize) -> LogRequestId {
    LogRequestId { node: NodeIndex(node), interest, shard: ShardIndex(shard) }
}

fn everything() -> Arc<Interest> {
    Arc::new(Interest::everything())
}

/// Opens an interest in everything and confirms its registrations at `after`.
fn live(merges: &mut Merges, after: u64) -> (InterestId, Vec<OpenId>) {
    let (id, outputs) = merges.open(everything(), rv(after));
    let opens = opens(&outputs);
    for (node, open) in &opens {
        assert!(merges.on_node(*node, FromNode::Live { id: open.id, at: rv(after) }).is_empty());
    }
    (id, opens.into_iter().map(|(_, open)| open.id).collect())
}

#[test]
fn the_ranges_of_an_interest_cover_it_and_do_not_overlap() {
    let ranges =
        ["'0x0000000000000000', '0x10000000000000000'", "'0x3100000000000000', '0x3180000000000000'"];
    for (nodes, range) in [1, 3, 16].into_iter().flat_map(|nodes| ranges.map(|range| (nodes, range))) {
        let shard = ShardSelector::parse(&format!("shardRange(object.metadata.uid, {range})")).unwrap();
        let interest = Interest::new(Scope::default(), LabelSelector::everything(), Vec::new(), Some(shard));
        let wanted = interest.slots();
        let mut merges = merges(nodes, 9);
        let (_, outputs) = merges.open(Arc::new(interest), rv(1));
        let mut covered = SlotSet::EMPTY;
        for (node, open) in opens(&outputs) {
            assert!(
                SlotSet::of_shard(node.0, nodes).covers(&open.slots),
                "registered at the node that holds it"
            );
            assert!(covered.intersection(&open.slots).is_empty() && !open.slots.is_empty());
            covered = covered.union(&open.slots);
        }
        assert_eq!(covered, wanted, "{nodes} {range}");
    }
}

#[test]
fn an_event_is_buffered_until_every_range_reaches_it() {
    let mut merges = merges(3, 9);
    let (id, open) = live(&mut merges, 1);
    assert!(merges.awaited().is_empty());
    assert_eq!(
        released(&merges.on_node(NodeIndex(0), statement(1, 5, &[(2, open[0]), (4, open[0])]))),
        [0; 0]
    );
    assert_eq!(merges.awaited(), [(NodeIndex(1), rv(4)), (NodeIndex(2), rv(4))].into());
    assert_eq!(released(&merges.on_node(NodeIndex(1), statement(1, 3, &[(3, open[1])]))), [0; 0]);
    assert_eq!(released(&merges.on_node(NodeIndex(2), statement(1, 9, &[(9, open[2])]))), [2, 3]);
    assert_eq!(merges.frontier_of(id), Some(rv(3)));
    assert_eq!(merges.awaited(), [(NodeIndex(0), rv(9)), (NodeIndex(1), rv(9))].into());
    assert_eq!(released(&merges.on_node(NodeIndex(1), statement(3, 9, &[]))), [4]);
    assert_eq!(merges.awaited(), [(NodeIndex(0), rv(9))].into());
    assert_eq!(released(&merges.on_node(NodeIndex(0), statement(5, 9, &[(8, open[0])]))), [8, 9]);
    assert!(merges.awaited().is_empty());
    merges.check(0);
}

#[test]
fn an_interest_without_events_costs_nothing_when_a_frontier_moves() {
    let mut merges = merges(2, 9);
    let ids: Vec<_> = (0..100).map(|_| live(&mut merges, 1).0).collect();
    for node in 0..2 {
        assert!(merges.on_node(NodeIndex(node), statement(1, 7, &[])).is_empty());
    }
    assert!(ids.iter().all(|id| merges.frontier_of(*id) == Some(rv(7))));
}

#[test]
fn credit_is_returned_in_halves() {
    let mut merges = merges(1, 8);
    let (_, open) = live(&mut merges, 1);
    let mut returned = Vec::new();
    for at in 2..18 {
        let outputs = merges.on_node(NodeIndex(0), statement(at - 1, at, &[(at, open[0])]));
        returned.extend(outputs.into_iter().filter_map(|output| match output {
            Output::Send(_, ToNode::Credit(_, Credit(more))) => Some(more),
            _ => None,
        }));
    }
    assert_eq!(returned, [4; 4], "sixteen events, four messages");
}

#[test]
fn a_skipped_event_returns_its_credit() {
    let mut merges = merges(1, 2);
    let (_, outputs) = merges.open(everything(), rv(9));
    let (node, open) = opens(&outputs).remove(0);
    merges.on_node(node, FromNode::Live { id: open.id, at: rv(1) });
    // The range is ahead of the node, so events up to its position are duplicates.
    let outputs = merges.on_node(node, statement(1, 2, &[(2, open.id)]));
    assert!(matches!(outputs.as_slice(), [Output::Send(_, ToNode::Credit(_, Credit(1)))]), "{outputs:?}");
    assert_eq!(released(&merges.on_node(node, statement(2, 12, &[(9, open.id), (12, open.id)]))), [12]);
}

#[test]
fn closing_notifies_every_node_and_later_messages_are_ignored() {
    let mut merges = merges(2, 9);
    let (id, open) = live(&mut merges, 1);
    let outputs = merges.close(id);
    let closes = outputs.iter().filter(|output| matches!(output, Output::Send(_, ToNode::Close(_))));
    assert_eq!((closes.count(), outputs.len(), merges.merges.len()), (2, 2, 0));
    assert!(merges.on_node(NodeIndex(0), statement(1, 3, &[(2, open[0])])).is_empty());
    assert!(merges.on_node(NodeIndex(0), FromNode::Left { id: open[0], at: rv(3) }).is_empty());
    assert!(merges.on_log(request_id(0, id, 0), Err(ShardReadError::Empty)).is_empty());
    assert!(merges.close(id).is_empty());
    merges.check(0);
}

#[test]
fn too_old_ends_the_interest_on_all_nodes_if_no_replica_can_serve() {
    let mut merges = merges(2, 9);
    let (id, open) = live(&mut merges, 1);
    let outputs = merges.on_node(NodeIndex(1), FromNode::TooOld(open[1]));
    assert!(matches!(outputs.last(), Some(Output::Ended(ended, End::TooOld)) if *ended == id));
    assert!(outputs.iter().any(|output| matches!(output, Output::Send(NodeIndex(0), ToNode::Close(_)))));
    assert!(merges.is_empty());
    merges.check(0);
}

#[test]
fn a_node_that_lacks_its_announced_slots_is_not_a_replica() {
    let mut merges = merges(2, 9);
    let (_, open) = live(&mut merges, 1);
    merges.on_node(NodeIndex(1), FromNode::NotMine(open[1]));
    assert_eq!(
        (merges.unavailable_shards(), merges.merges.len()),
        (vec![ShardIndex(1)], 1),
        "the interest waits"
    );
    merges.check(0);
}

#[test]
fn the_frontier_decreases_only_on_a_restore() {
    let shards: Vec<_> = (0..2).map(|index| SlotSet::of_shard(index, 2)).collect();
    let mut merges = Merges::new(shards.clone(), Credit(9));
    assert_eq!(merges.frontier(), rv(0));
    merges.on_session(NodeIndex(0), shards[0]);
    merges.on_node(NodeIndex(0), statement(0, 50, &[]));
    assert_eq!((merges.frontier(), merges.unavailable_shards()), (rv(0), vec![ShardIndex(1)]));
    merges.on_session(NodeIndex(1), shards[1]);
    merges.on_node(NodeIndex(1), statement(0, 40, &[]));
    assert_eq!((merges.frontier(), merges.unavailable_shards()), (rv(40), Vec::new()));
    let (id, _) = live(&mut merges, 40);
    merges.on_session(NodeIndex(1), shards[1]);
    merges.on_node(NodeIndex(1), statement(0, 30, &[]));
    assert_eq!(
        (merges.frontier(), merges.frontier_of(id)),
        (rv(40), Some(rv(40))),
        "the new session is behind"
    );
    let (early, _) = live(&mut merges, 30);
    let reason = "the old session's frontier does not apply to the new one";
    assert_eq!(merges.frontier_of(early), Some(rv(30)), "{reason}");
    let outputs =
        merges.on_node(NodeIndex(0), FromNode::Restored { highest: rv(50), history: History::new(1) });
    assert!(
        matches!(outputs.as_slice(), [.., Output::Ended(_, End::Restored), Output::Restored(highest)] if *highest == rv(50))
    );
    assert_eq!((merges.frontier(), merges.merges.len()), (rv(0), 0));
    // A node that has missed the restore cannot serve. A repeated report of it has no effect.
    merges.on_node(NodeIndex(1), statement(30, 60, &[]));
    merges.on_node(NodeIndex(0), statement(0, 7, &[]));
    assert_eq!((merges.frontier(), merges.unavailable_shards()), (rv(0), vec![ShardIndex(1)]));
    let outputs =
        merges.on_node(NodeIndex(1), FromNode::Restored { highest: rv(60), history: History::new(1) });
    let reason = "clients may have seen this node's frontier";
    assert!(
        matches!(outputs.as_slice(), [Output::Refused(highest)] if *highest == rv(60)),
        "{reason}: {outputs:?}"
    );
    let outputs =
        merges.on_node(NodeIndex(1), FromNode::Restored { highest: rv(60), history: History::new(1) });
    assert!(outputs.is_empty(), "{outputs:?}");
    merges.on_node(NodeIndex(1), statement(0, 8, &[]));
    assert_eq!((merges.frontier(), merges.unavailable_shards()), (rv(7), Vec::new()));
}

#[test]
fn f9_a_quiet_range_keeps_the_frontier_of_its_old_session() {
    let mut merges = merges(1, 9);
    let (id, _) = live(&mut merges, 1);
    merges.on_node(NodeIndex(0), statement(1, 100, &[]));
    merges.on_session(NodeIndex(0), SlotSet::ALL);
    assert_eq!(merges.frontier_of(id), Some(rv(100)));
    let outputs = merges.on_node(NodeIndex(0), statement(0, 100, &[]));
    let (node, open) = opens(&outputs).remove(0);
    let outputs = merges.on_node(node, FromNode::Live { id: open.id, at: rv(100) });
    assert!(outputs.is_empty(), "nothing of (1, 100] is fetched again: {outputs:?}");
}

#[test]
fn a_range_fails_over_to_a_replica_from_its_own_position() {
    let mut merges = replicated();
    let (id, open) = live(&mut merges, 2);
    merges.on_node(NodeIndex(0), statement(2, 9, &[(5, open[0])]));
    let outputs = merges.on_session_lost(NodeIndex(0));
    let moved = opens(&outputs);
    assert_eq!(moved.len(), 1, "one range has moved: {outputs:?}");
    assert_eq!((moved[0].0, merges.failovers()), (NodeIndex(2), 1));
    // The replica is behind. Its events up to 9 are duplicates, and the buffered event is released once.
    merges.on_node(NodeIndex(2), FromNode::Live { id: moved[0].1.id, at: rv(3) });
    assert_eq!(released(&merges.on_node(NodeIndex(2), statement(3, 8, &[(5, moved[0].1.id)]))), [0; 0]);
    assert_eq!(released(&merges.on_node(NodeIndex(1), statement(2, 20, &[(7, open[1])]))), [5, 7]);
    assert_eq!((merges.frontier_of(id), merges.frontier()), (Some(rv(9)), rv(8)));
    assert_eq!(released(&merges.on_node(NodeIndex(2), statement(8, 12, &[(11, moved[0].1.id)]))), [11]);
    merges.check(0);
}

#[test]
fn the_frontier_stays_where_it_was_when_the_furthest_replica_is_lost() {
    let mut merges = replicated();
    merges.on_node(NodeIndex(0), statement(2, 50, &[]));
    merges.on_node(NodeIndex(1), statement(2, 60, &[]));
    assert_eq!(merges.frontier(), rv(50));
    merges.on_session_lost(NodeIndex(0));
    assert_eq!(merges.frontier(), rv(50));
    let (id, _) = merges.open(everything(), rv(50));
    assert_eq!(merges.frontier_of(id), Some(rv(50)), "the replica has not reached it yet");
    merges.on_node(NodeIndex(2), statement(1, 70, &[]));
    assert_eq!(merges.frontier(), rv(60));
}

#[test]
fn a_replica_is_tried_before_an_interest_is_too_old() {
    let mut merges = replicated();
    let (id, outputs) = merges.open(everything(), rv(1));
    let first = opens(&outputs);
    let outputs = merges.on_node(first[0].0, FromNode::Live { id: first[0].1.id, at: rv(2) });
    assert!(matches!(outputs.as_slice(), [Output::AskLog(..)]), "{outputs:?}");
    let outputs = merges.on_log(request_id(0, id, 0), Err(ShardReadError::TooOld { floor: rv(2) }));
    let second = opens(&outputs);
    assert_eq!(second[0].0, NodeIndex(2), "{outputs:?}");
    assert!(matches!(outputs[0], Output::Send(NodeIndex(0), ToNode::Close(_))));
    merges.check(0);
    // A late response from the first node is ignored. The second node's refusal ends the interest.
    assert!(merges.on_log(request_id(0, id, 0), Err(ShardReadError::TooOld { floor: rv(9) })).is_empty());
    let outputs = merges.on_node(NodeIndex(2), FromNode::TooOld(second[0].1.id));
    assert!(matches!(outputs.last(), Some(Output::Ended(ended, End::TooOld)) if *ended == id), "{outputs:?}");
    merges.check(0);
}

#[test]
fn a_lagging_node_is_used_only_as_a_last_resort() {
    let mut merges = replicated();
    let (_, open) = live(&mut merges, 2);
    merges.on_node(NodeIndex(2), statement(1, 40, &[]));
    let outputs = merges.avoid(NodeIndex(0));
    assert_eq!(opens(&outputs)[0].0, NodeIndex(2));
    assert!(matches!(outputs[0], Output::Send(NodeIndex(0), ToNode::Close(closed)) if closed == open[0]));
    assert!(
        merges.on_node(NodeIndex(0), statement(2, 30, &[(30, open[0])])).is_empty(),
        "the old registration is ignored"
    );
    merges.check(0);
    // The lagging node is the last resort when the other is lost.
    assert_eq!(opens(&merges.on_session_lost(NodeIndex(2)))[0].0, NodeIndex(0));
    merges.check(0);
}

#[test]
fn an_interest_waits_for_a_shard_without_a_node() {
    let mut merges = merges(2, 9);
    let (id, _) = live(&mut merges, 1);
    assert!(merges.on_session_lost(NodeIndex(1)).is_empty());
    assert_eq!((merges.unavailable_shards(), merges.frontier_of(id)), (vec![ShardIndex(1)], Some(rv(1))));
    let outputs = merges.on_session(NodeIndex(7), SlotSet::of_shard(1, 2));
    assert!(outputs.is_empty(), "it may hold nothing: {outputs:?}");
    assert_eq!(opens(&merges.on_node(NodeIndex(7), statement(0, 5, &[])))[0].0, NodeIndex(7));
    merges.check(0);
}
