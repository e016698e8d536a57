//! Slot ownership: a node serves all requested slots or none, and is a replica of a shard only if it holds
//! all of its slots.

use weir_core::message::{
    CountRequest, Credit, FromNode, LogRequest, Open, OpenId, ShardReadError, SnapshotRequest, ToNode,
};
use weir_core::{History, SlotSet};
use weir_proxy::ShardIndex;
use weir_shard_node::SessionId;
use weir_tests::model::ModelInterest;

use crate::script::{Script, pod_in, rv, unbounded_window};

const OTHER: SessionId = SessionId(9);

#[test]
fn f12_a_node_serves_all_requested_slots_or_none() {
    let mut script = Script::new(2, 8);
    script.write(0, "a");
    script.feed(0, 2);
    let interest = ModelInterest::everything().interest;
    let history = History::FIRST;
    let slots = SlotSet::ALL;
    let store = script.nodes[0].store();
    let log = LogRequest { history, interest: interest.clone(), slots, after: rv(1), to: rv(2) };
    assert_eq!(store.log(&log).unwrap_err(), ShardReadError::NotMine);
    let snapshot =
        SnapshotRequest { history, interest: interest.clone(), slots, at: rv(2), from: None, max_objects: 9 };
    assert_eq!(store.snapshot(&snapshot).unwrap_err(), ShardReadError::NotMine);
    let count = CountRequest {
        history,
        interest: interest.clone(),
        slots,
        at: rv(2),
        from: None,
        at_most: usize::MAX,
    };
    assert_eq!(store.count(&count).unwrap_err(), ShardReadError::NotMine);
    script.nodes[0].attach(OTHER);
    let open = ToNode::Open(Open { id: OpenId(7), interest, slots, credit: Credit(1) });
    let messages = script.nodes[0].on_session(OTHER, open);
    assert!(matches!(messages.as_slice(), [(OTHER, FromNode::NotMine(OpenId(7)))]), "{messages:?}");
    assert_eq!(script.nodes[0].interests(), 0);
}

/// Two shards; the nodes hold shard 0, shard 1 and half of shard 0.
fn with_partial_replica() -> Script {
    let shards: Vec<_> = (0..2).map(|index| SlotSet::of_shard(index, 2)).collect();
    let node_slots = [shards[0], shards[1], SlotSet::of_shard(0, 4)];
    let mut script = Script::unconnected(shards, &node_slots, 8, unbounded_window());
    (0..3).for_each(|node| script.start_node(node));
    script
}

#[test]
fn f12_a_node_with_part_of_a_shard_is_not_its_replica() {
    let mut script = with_partial_replica();
    let id = script.open(1);
    (0..2).for_each(|node| script.exchange(node));
    assert!(script.to_nodes[2].is_empty());
    script.disconnect(0);
    assert_eq!(script.merges.unavailable_shards(), [ShardIndex(0)], "half a shard is not a replica");
    let lost = pod_in(SlotSet::of_shard(1, 4), "a");
    script.upstream.put(lost);
    (1..3).for_each(|node| script.feed(node, 2));
    (1..3).for_each(|node| script.deliver_all_from(node));
    assert_eq!(
        (script.interest_frontier(id), script.too_old.len()),
        (1, 0),
        "it waits, and promises nothing"
    );
    script.feed(0, 2);
    script.attach(0);
    script.exchange(0);
    while !script.log_requests.is_empty() {
        script.serve_log_request();
    }
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (2, &[2][..]));
}

#[test]
fn f12_a_node_that_lost_a_shard_is_replaced_by_a_replica() {
    let (mut script, id) = Script::replicated(1, 8);
    script.reconnect(0);
    script.exchange(1);
    // The node has lost slots since the session began, and refuses the next registration.
    script.avoid(1);
    let Some(ToNode::Open(open)) = script.to_nodes[0].pop_front() else {
        panic!("a registration is in flight")
    };
    script.from_nodes[0].push_back(FromNode::NotMine(open.id));
    script.deliver_all_from(0);
    script.exchange(1);
    script.write(0, "a");
    script.feed(0, 2);
    script.deliver_all_from(0);
    assert_eq!(script.interest_frontier(id), 1, "no range uses its messages any more");
    script.feed(1, 2);
    script.exchange(1);
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (2, &[2][..]));
}
