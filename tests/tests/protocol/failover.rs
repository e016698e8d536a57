//! Failover to a replica that is ahead or behind, with buffered events, and with late messages from the old
//! replica. A range keeps its position and its buffer, and ignores all messages of an old registration.

use weir_core::ObjectKey;
use weir_core::message::{FromNode, ToNode};

use crate::script::{Script, rv};

/// The kinds of the messages that are queued for a node.
fn queued_for(script: &Script, node: usize) -> Vec<&'static str> {
    let kinds = script.to_nodes[node].iter().map(|message| match message {
        ToNode::Open(_) => "open",
        ToNode::Close(_) => "close",
        ToNode::Credit(..) => "credit",
        ToNode::OpenNames(..) | ToNode::Names(_) => "names",
    });
    kinds.collect()
}

/// Two shards with two replicas each. The event at 2 of shard 0 waits for shard 1, which is at 1.
fn with_buffered_event() -> (Script, weir_proxy::InterestId) {
    let (mut script, id) = Script::replicated(2, 8);
    script.buffer_one_event();
    (script, id)
}

#[test]
fn f9_an_event_that_waits_is_released_once_when_its_replica_is_lost() {
    let (mut script, id) = with_buffered_event();
    script.feed(2, 2);
    script.disconnect(0);
    assert_eq!(queued_for(&script, 2), ["open"]);
    script.exchange(2);
    script.feed(1, 2);
    script.deliver_all_from(1);
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (2, &[2][..]));
    assert!(script.log_requests.is_empty(), "nothing before its position is fetched");
}

#[test]
fn f9_a_late_message_of_the_replica_that_was_left_moves_nothing() {
    let (mut script, id) = with_buffered_event();
    script.write(0, "b");
    script.feed(0, 3);
    script.avoid(0);
    assert_eq!((queued_for(&script, 0), queued_for(&script, 2)), (vec!["close"], vec!["open"]));
    script.deliver_all_from(0);
    script.feed(1, 3);
    script.deliver_all_from(1);
    assert_eq!(
        (script.interest_frontier(id), script.released.as_slice()),
        (2, &[2][..]),
        "(2, 3] was not taken"
    );
    script.feed(2, 3);
    script.exchange(2);
    while !script.log_requests.is_empty() {
        script.serve_log_request();
    }
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (3, &[2, 3][..]));
}

#[test]
fn f9_a_late_event_of_the_replica_that_was_left_does_not_cover_the_one_before_it() {
    let (mut script, id) = Script::replicated(1, 8);
    script.write(0, "a");
    script.feed(0, 2);
    script.write(0, "b");
    script.feed(0, 3);
    script.avoid(0);
    // The event at 2 arrives while nothing is registered, and the one at 3 after the failover.
    script.deliver_from(0);
    script.exchange(1);
    script.deliver_from(0);
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (1, &[][..]));
    script.feed(1, 3);
    script.deliver_all_from(1);
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (3, &[2, 3][..]));
}

#[test]
fn f9_events_that_waited_for_the_log_are_fetched_from_the_new_replica() {
    let (mut script, _) = Script::replicated(1, 8);
    script.write(0, "a");
    script.feed(0, 2);
    script.deliver_all_from(0);
    let behind = script.open(1);
    script.exchange(0);
    script.write(0, "b");
    script.feed(0, 3);
    script.deliver_all_from(0);
    assert_eq!(
        (script.interest_frontier(behind), script.log_requests.len()),
        (1, 1),
        "the event at 3 waits for the one at 2"
    );
    script.log_requests.clear();
    script.feed(1, 3);
    script.disconnect(0);
    script.exchange(1);
    script.serve_log_request();
    assert_eq!((script.interest_frontier(behind), script.released.as_slice()), (3, &[2, 3, 2, 3][..]));
}

#[test]
fn f10_a_restarted_node_does_not_keep_its_old_frontier() {
    let (mut script, _) = Script::replicated(1, 8);
    script.write_pods(0, 0..3);
    script.feed(0, 4);
    script.deliver_all_from(0);
    script.disconnect(1);
    script.crash(0);
    script.released.clear();
    script.list_at(0, rv(2));
    script.attach(0);
    script.deliver_all_from(0);
    let late = script.open(2);
    script.exchange(0);
    assert_eq!(
        (script.interest_frontier(late), script.merges.frontier()),
        (2, rv(4)),
        "nothing of (2, 4] has arrived"
    );
    script.feed(0, 4);
    script.deliver_all_from(0);
    assert_eq!((script.interest_frontier(late), script.released.as_slice()), (4, &[3, 4][..]));
}

#[test]
fn a_range_ahead_of_the_replica_that_it_moves_to_waits_for_it() {
    let (mut script, id) = Script::replicated(1, 8);
    script.write_pods(0, 0..3);
    script.feed(0, 4);
    script.deliver_all_from(0);
    script.disconnect(0);
    script.exchange(1);
    assert_eq!((script.interest_frontier(id), script.merges.frontier()), (4, rv(4)), "the replica is at 1");
    script.feed(1, 3);
    script.deliver_all_from(1);
    assert_eq!(
        (script.interest_frontier(id), script.released.as_slice()),
        (4, &[2, 3, 4][..]),
        "nothing is released twice"
    );
    script.write(0, "a");
    script.feed(1, 5);
    script.deliver_all_from(1);
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (5, &[2, 3, 4, 5][..]));
    assert!(script.log_requests.is_empty(), "the range requests no log that it already has");
}

#[test]
fn f10_another_replicas_frontier_does_not_count_for_the_range() {
    let (mut script, id) = Script::replicated(1, 8);
    script.write(0, "a");
    script.feed(1, 2);
    script.deliver_all_from(1);
    assert_eq!(
        (script.interest_frontier(id), script.merges.frontier()),
        (1, rv(2)),
        "it follows the other one"
    );
    script.disconnect(0);
    assert_eq!(script.interest_frontier(id), 1, "nothing of (1, 2] is fetched");
    script.exchange(1);
    assert_eq!(script.interest_frontier(id), 1);
    script.serve_log_request();
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (2, &[2][..]));
}

#[test]
fn two_moves_and_back_while_every_old_message_is_alive() {
    let (mut script, id) = Script::replicated(1, 8);
    script.write(0, "a");
    script.feed(0, 2);
    script.deliver_all_from(0);
    script.write(0, "b");
    script.feed(0, 3);
    // The event at 3 is in flight from the first replica when the range leaves it, and still when the range
    // returns.
    script.avoid(0);
    assert_eq!(queued_for(&script, 1), ["open"]);
    script.deliver_to(1);
    script.feed(1, 2);
    assert!(matches!(script.from_nodes[1].front(), Some(FromNode::Live { at, .. }) if *at == rv(1)));
    script.avoid(1);
    assert_eq!((queued_for(&script, 0), queued_for(&script, 1)), (vec!["close", "open"], vec!["close"]));
    script.deliver_all_from(0);
    script.deliver_all_from(1);
    assert_eq!(
        (script.interest_frontier(id), script.released.as_slice()),
        (2, &[2][..]),
        "both messages were for closed registrations"
    );
    script.write(0, "c");
    script.feed(0, 4);
    script.deliver_all_from(0);
    assert_eq!(script.interest_frontier(id), 2, "the message was for a closed registration");
    script.exchange(0);
    script.exchange(1);
    while !script.log_requests.is_empty() {
        script.serve_log_request();
    }
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (4, &[2, 3, 4][..]));
    assert_eq!(
        (script.nodes[0].interests(), script.nodes[1].interests()),
        (1, 0),
        "no registration is left over"
    );
}

#[test]
fn g6_the_live_of_a_closed_registration_is_ignored_by_the_next_at_the_same_node() {
    let (mut script, id) = Script::replicated(1, 8);
    script.reconnect(0);
    script.feed(1, 1);
    script.exchange(1);
    script.avoid(1);
    script.deliver_to(0);
    let is_live = |message: &FromNode| matches!(message, FromNode::Live { at, .. } if *at == rv(1));
    assert!(script.from_nodes[0].iter().any(is_live), "in flight");
    // The range leaves and returns. The node receives the close, and an event passes while nothing is
    // registered.
    script.write(0, "a");
    script.feed(1, 2);
    script.deliver_all_from(1);
    script.avoid(0);
    script.disconnect(1);
    assert_eq!(queued_for(&script, 0), ["close", "open"]);
    script.deliver_to(0);
    script.feed(0, 2);
    script.deliver_all_from(0);
    assert_eq!(script.interest_frontier(id), 1, "the old Live does not validate the later frontier");
    script.exchange(0);
    script.serve_log_request();
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (2, &[2][..]));
}

#[test]
fn g3_the_log_is_requested_from_the_replica_that_sent_live() {
    let (mut script, id) = Script::replicated(1, 8);
    script.write(0, "a");
    script.feed(0, 2);
    script.deliver_all_from(0);
    let behind = script.open(1);
    script.exchange(0);
    let late = script.log_requests.pop_front().expect("the log before 2 is missing");
    assert_eq!((late.ticket.node.0, late.request.to), (0, rv(2)));
    script.disconnect(0);
    script.exchange(1);
    assert!(script.log_requests.is_empty(), "the other replica begins at 1, and so does the client");
    assert_eq!((script.interest_frontier(behind), script.interest_frontier(id)), (1, 2));
    // The response was in flight. It is a statement, so it is still valid.
    let response = script.nodes[0].store().log(&late.request);
    script.respond(&late, response);
    assert_eq!(script.interest_frontier(behind), 2);
    script.feed(1, 2);
    script.deliver_all_from(1);
    assert_eq!(script.released, [2, 2], "once for each of the two interests");
}

#[test]
fn f8_a_replica_that_relisted_alone_serves_no_range_across_the_gap() {
    let (mut script, id) = Script::replicated(1, 8);
    script.write(0, "a");
    script.write(0, "b");
    script.upstream.delete(&ObjectKey::new("ns", "b"));
    script.list(0);
    script.feed(1, 4);
    script.deliver_all_from(0);
    assert_eq!((queued_for(&script, 1), script.too_old.len()), (vec!["open"], 0));
    script.exchange(1);
    script.serve_log_request();
    assert_eq!(
        (script.interest_frontier(id), script.released.as_slice()),
        (4, &[2, 3, 4][..]),
        "including the pod that was created and deleted"
    );
}

#[test]
fn f8_a_list_behind_the_position_of_a_range_takes_nothing_from_it() {
    let (mut script, id) = Script::replicated(1, 8);
    script.write_pods(0, 0..4);
    script.feed(0, 5);
    script.deliver_all_from(0);
    script.disconnect(0);
    script.exchange(1);
    script.list_at(1, rv(3));
    script.exchange(1);
    assert_eq!(
        (script.interest_frontier(id), script.too_old.len()),
        (5, 0),
        "the list is older than the range's position"
    );
    script.feed(1, 5);
    script.write(0, "a");
    script.feed(1, 6);
    script.exchange(1);
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (6, &[2, 3, 4, 5, 6][..]));
}

#[test]
fn an_interest_is_too_old_when_every_replica_has_refused_it() {
    let (mut script, id) = Script::replicated(1, 8);
    script.write(0, "a");
    script.list(0);
    script.deliver_all_from(0);
    assert!(script.too_old.is_empty());
    script.deliver_to(1);
    script.list(1);
    script.deliver_all_from(1);
    assert_eq!((script.too_old.as_slice(), script.released.as_slice()), (&[id][..], &[][..]));
}

#[test]
fn a_refusal_counts_for_the_position_that_was_refused() {
    let (mut script, id) = Script::replicated(1, 8);
    script.write(0, "a");
    script.list(0);
    script.deliver_all_from(0);
    script.exchange(1);
    script.feed(1, 2);
    script.deliver_all_from(1);
    assert_eq!(script.released, [2]);
    script.disconnect(1);
    script.write(0, "b");
    script.feed(0, 3);
    script.exchange(0);
    while !script.log_requests.is_empty() {
        script.serve_log_request();
    }
    assert_eq!(
        (script.interest_frontier(id), script.released.as_slice()),
        (3, &[2, 3][..]),
        "2 is the list's own revision"
    );
}
