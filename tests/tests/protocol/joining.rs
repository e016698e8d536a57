//! Registering an interest while the log advances, and registering it again.

use weir_core::message::{FromNode, ShardReadError, ToNode};
use weir_core::statement::Statement;

use crate::script::{Script, rv, unbounded_window};

/// One node at 2, with a pod written at 2. It has received the registration of a client at 1.
fn with_client_behind() -> (Script, weir_proxy::InterestId) {
    let mut script = Script::new(1, 8);
    script.write(0, "a");
    script.feed(0, 2);
    script.deliver_all_from(0);
    let id = script.open(1);
    script.deliver_to(0);
    (script, id)
}

#[test]
fn f10_the_mirrors_frontier_does_not_count_for_an_interest_before_its_log_is_here() {
    let (mut script, id) = with_client_behind();
    script.deliver_all_from(0);
    assert_eq!(
        script.interest_frontier(id),
        1,
        "the session is at 2, but the event at 2 was not fetched yet"
    );
    script.serve_log_request();
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (2, &[2][..]));
}

#[test]
fn f10_an_event_between_registration_and_replay_is_not_lost() {
    let (mut script, id) = with_client_behind();
    script.write(0, "b");
    script.feed(0, 3);
    script.deliver_all_from(0);
    assert_eq!(script.released, [0; 0], "live events wait for the log before them");
    script.serve_log_request();
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (3, &[2, 3][..]));
}

#[test]
fn g1_live_frontiers_count_only_from_where_the_position_has_reached_the_registration() {
    let mut script = Script::new(2, 8);
    script.write(0, "a");
    (0..2).for_each(|node| script.feed(node, 2));
    (0..2).for_each(|node| script.deliver_all_from(node));
    let id = script.open(1);
    (0..2).for_each(|node| script.exchange(node));
    assert_eq!(script.interest_frontier(id), 1, "both are live at 2, nothing is fetched");
    script.serve_log_request();
    assert_eq!(script.interest_frontier(id), 1, "one range is still at 1");
    script.serve_log_request();
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (2, &[2][..]));
}

#[test]
fn g2_a_node_registers_and_reports_its_position_atomically() {
    let mut script = Script::new(1, 8);
    let id = script.open(1);
    script.deliver_to(0);
    assert!(matches!(script.from_nodes[0].front(), Some(FromNode::Live { at, .. }) if *at == rv(1)));
    script.write(0, "a");
    script.feed(0, 2);
    script.deliver_all_from(0);
    assert_eq!(
        (script.interest_frontier(id), script.released.as_slice()),
        (2, &[2][..]),
        "the next event is sent"
    );
}

#[test]
fn g3_the_log_of_a_lagging_node_states_no_further_than_its_frontier() {
    let (mut script, id) = with_client_behind();
    script.deliver_all_from(0);
    let pending = script.log_requests.pop_front().unwrap();
    let lagging = Script::new(1, 8);
    let short = lagging.nodes[0].store().log(&pending.request).unwrap();
    assert_eq!((short.after(), short.to()), (rv(1), rv(1)), "it is at 1");
    script.respond(&pending, Ok(short));
    assert_eq!(script.interest_frontier(id), 1);
    assert!(script.released.is_empty());
    script.serve_log_request();
    assert_eq!(script.released, [2], "the retry reaches a node that has the log");
}

#[test]
fn g4_the_floor_is_checked_for_every_log_request() {
    let bounds = weir_core::WindowBounds { max_events: 2, ..unbounded_window() };
    let mut script = Script::with_bounds(1, 8, bounds);
    script.write_pods(0, 0..2);
    script.feed(0, 3);
    script.deliver_all_from(0);
    let id = script.open(1);
    script.exchange(0);
    let mut first = script.log_requests.pop_front().unwrap();
    // The first response ends at 2. The window moves past that before the second request.
    first.request.to = rv(2);
    let response = script.nodes[0].store().log(&first.request);
    script.respond(&first, response);
    assert_eq!(script.released, [2]);
    script.write_pods(0, 2..6);
    script.feed(0, 7);
    let next = script.log_requests.pop_front().unwrap();
    assert_eq!(
        script.nodes[0].store().log(&next.request).unwrap_err(),
        ShardReadError::TooOld { floor: rv(5) }
    );
    script.respond(&next, Err(ShardReadError::TooOld { floor: rv(5) }));
    assert_eq!(script.too_old, [id], "it ends instead of skipping a gap");
}

#[test]
fn g5_a_log_that_is_too_old_ends_the_interest_and_moves_nothing() {
    let (mut script, id) = with_client_behind();
    script.deliver_all_from(0);
    let pending = script.log_requests.pop_front().unwrap();
    script.respond(&pending, Err(ShardReadError::TooOld { floor: rv(2) }));
    assert_eq!((script.too_old.as_slice(), script.released.as_slice()), (&[id][..], &[][..]));
    assert_eq!(script.merges.frontier_of(id), None);
    assert!(matches!(script.to_nodes[0].pop_front(), Some(ToNode::Close(_))));
}

#[test]
fn too_old_applies_only_to_the_requested_position() {
    let (mut script, id) = with_client_behind();
    script.deliver_all_from(0);
    let pending = script.log_requests.pop_front().unwrap();
    let response = script.nodes[0].store().log(&pending.request);
    script.respond(&pending, response);
    // The request was retried, and its second response arrives after the window has moved past its position.
    script.respond(&pending, Err(ShardReadError::TooOld { floor: rv(2) }));
    assert!(script.too_old.is_empty());
    assert_eq!(script.interest_frontier(id), 2);
}

#[test]
fn g6_a_live_of_an_earlier_registration_means_nothing() {
    let mut script = Script::new(1, 8);
    let id = script.open(1);
    script.deliver_to(0);
    let stale = script.from_nodes[0].pop_front().unwrap();
    assert!(matches!(stale, FromNode::Live { .. }));
    // The session is replaced before that `Live` is read, and an event passes while nothing is registered.
    script.reconnect(0);
    script.write(0, "a");
    script.feed(0, 2);
    script.from_nodes[0].push_front(stale);
    script.deliver_all_from(0);
    assert_eq!(script.interest_frontier(id), 1, "the frontier 2 does not count for a closed registration");
    script.exchange(0);
    script.serve_log_request();
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (2, &[2][..]));
}

#[test]
fn g6_ids_are_never_used_twice() {
    let mut script = Script::new(1, 8);
    script.open(1);
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..5 {
        let Some(ToNode::Open(open)) = script.to_nodes[0].pop_front() else {
            panic!("a range is registered")
        };
        assert!(seen.insert(open.id));
        script.reconnect(0);
    }
}

/// Two nodes; the event at 2 of node 0 waits for node 1, which is at 1.
fn with_buffered_event() -> (Script, weir_proxy::InterestId) {
    let mut script = Script::new(2, 8);
    let id = script.open(1);
    (0..2).for_each(|node| script.exchange(node));
    script.buffer_one_event();
    (script, id)
}

#[test]
fn f9_a_reopened_range_resumes_from_its_own_position() {
    let (mut script, id) = with_buffered_event();
    script.reconnect(0);
    let Some(ToNode::Open(_)) = script.to_nodes[0].front() else { panic!("the range is registered again") };
    script.exchange(0);
    script.feed(1, 2);
    script.deliver_all_from(1);
    assert_eq!(script.released, [2], "once, though the new registration could have sent it too");
    assert!(script.log_requests.is_empty(), "nothing before its position is fetched");
    assert_eq!(script.interest_frontier(id), 2);
}

#[test]
fn f9_a_late_message_of_the_old_session_moves_nothing() {
    let (mut script, id) = with_buffered_event();
    script.write(0, "b");
    script.feed(0, 3);
    let late = script.from_nodes[0].pop_front().unwrap();
    script.reconnect(0);
    script.from_nodes[0].clear();
    script.from_nodes[0].push_back(late);
    script.deliver_all_from(0);
    assert_eq!(script.interest_frontier(id), 1);
    script.attach(0);
    script.exchange(0);
    while !script.log_requests.is_empty() {
        script.serve_log_request();
    }
    script.feed(1, 3);
    script.deliver_all_from(1);
    assert_eq!(script.released, [2, 3]);
}

#[test]
fn a_refused_log_request_is_retried_after_the_nodes_next_message() {
    for error in [ShardReadError::Empty, ShardReadError::NotReached { frontier: rv(1) }] {
        let (mut script, _) = with_client_behind();
        script.deliver_all_from(0);
        let pending = script.log_requests.pop_front().unwrap();
        script.respond(&pending, Err(error));
        assert!(script.log_requests.is_empty(), "an immediate retry would loop");
        script.feed(0, 3);
        script.deliver_all_from(0);
        script.serve_log_request();
        assert_eq!(script.released, [2]);
    }
}

#[test]
fn duplicate_responses_release_nothing_twice() {
    let (mut script, id) = with_client_behind();
    script.deliver_all_from(0);
    let pending = script.log_requests.pop_front().unwrap();
    for _ in 0..3 {
        let response: Statement<_> = script.nodes[0].store().log(&pending.request).unwrap();
        script.respond(&pending, Ok(response));
    }
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (2, &[2][..]));
}
