//! Credit limits the events that a node may send before the proxy has released them.

use weir_core::message::{FromNode, ToNode};

use crate::script::{Script, rv};

/// Two nodes and credit for one event; node 1 hangs at 1 and node 0 has sent the event at 2.
fn without_credit() -> (Script, weir_proxy::InterestId) {
    let mut script = Script::new(2, 1);
    let id = script.open(1);
    (0..2).for_each(|node| script.exchange(node));
    script.write(0, "a");
    script.feed(0, 2);
    script.deliver_all_from(0);
    (script, id)
}

#[test]
fn g7_left_reports_the_last_position_sent_not_the_frontier() {
    let (mut script, _) = without_credit();
    script.upstream.skip();
    script.write(0, "b");
    script.feed(0, 4);
    let messages: Vec<_> = script.from_nodes[0].iter().collect();
    let [FromNode::Left { at, .. }, FromNode::Statement(frontier)] = messages.as_slice() else {
        panic!("{messages:?}")
    };
    assert_eq!(
        (*at, frontier.to(), frontier.events().len()),
        (rv(2), rv(4), 0),
        "the event at 4 was withheld"
    );
}

#[test]
fn g7_an_event_withheld_in_the_middle_of_a_statement() {
    let mut script = Script::new(1, 2);
    script.open(1);
    script.exchange(0);
    script.write_pods(0, 0..4);
    script.feed(0, 5);
    let messages: Vec<_> = script.from_nodes[0].iter().collect();
    let [FromNode::Statement(first), FromNode::Left { at, .. }, FromNode::Statement(rest)] =
        messages.as_slice()
    else {
        panic!("{messages:?}")
    };
    assert_eq!((first.after(), first.to(), first.events().len()), (rv(1), rv(3), 2));
    assert_eq!((*at, rest.after(), rest.to(), rest.events().len()), (rv(3), rv(3), rv(5), 0));
}

#[test]
fn g10_the_frontier_does_not_count_after_left() {
    let (mut script, id) = without_credit();
    script.write(0, "b");
    (0..2).for_each(|node| script.feed(node, 3));
    script.deliver_all_from(0);
    assert_eq!(script.interest_frontier(id), 1, "node 1 is still at 1");
    script.deliver_all_from(1);
    assert_eq!(
        (script.interest_frontier(id), script.released.as_slice()),
        (2, &[2][..]),
        "not 3: that event was withheld"
    );
    (0..2).for_each(|node| script.exchange(node));
    while !script.log_requests.is_empty() {
        script.serve_log_request();
    }
    assert_eq!(
        (script.interest_frontier(id), script.released.as_slice()),
        (3, &[2, 3][..]),
        "it arrives when there is room"
    );
}

#[test]
fn a_range_does_not_register_while_its_buffer_is_full() {
    let (mut script, _) = without_credit();
    script.write(0, "b");
    script.feed(0, 3);
    script.deliver_all_from(0);
    assert!(script.to_nodes[0].is_empty(), "one event is buffered, and there is credit for one");
    script.feed(1, 2);
    script.deliver_all_from(1);
    assert!(matches!(script.to_nodes[0].front(), Some(ToNode::Open(_))), "released, so there is room");
}

#[test]
fn g8_a_frontier_follows_the_events_before_it() {
    let mut script = Script::new(1, 8);
    script.open(1);
    script.exchange(0);
    script.write(0, "a");
    script.feed(0, 2);
    script.upstream.skip();
    script.feed(0, 3);
    script.upstream.skip();
    script.feed(0, 4);
    let mut position = rv(1);
    for message in &script.from_nodes[0] {
        let FromNode::Statement(statement) = message else { panic!("{message:?}") };
        assert_eq!(statement.after(), position, "each begins where the last one ended");
        assert!(statement.events().iter().all(|event| event.rv > statement.after()));
        position = statement.to();
    }
    assert_eq!(position, rv(4));
}

#[test]
fn g9_buffered_events_do_not_block_the_log_that_releases_them() {
    let mut script = Script::new(1, 1);
    script.write_pods(0, 0..2);
    script.feed(0, 3);
    script.deliver_all_from(0);
    let id = script.open(1);
    script.deliver_to(0);
    script.write(0, "b");
    script.feed(0, 4);
    script.deliver_all_from(0);
    let mut pending = script.log_requests.pop_front().expect("the log before 3 is missing");
    pending.request.to = rv(2);
    let first = script.nodes[0].store().log(&pending.request);
    script.respond(&pending, first);
    assert_eq!(
        script.log_requests.len(),
        1,
        "the event at 4 is buffered and has used all credit; only the rest of the log can free it"
    );
    script.serve_log_request();
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (4, &[2, 3, 4][..]));
}

#[test]
fn g9_an_empty_log_releases_buffered_events_too() {
    let mut script = Script::new(1, 1);
    script.upstream.skip();
    script.feed(0, 2);
    script.deliver_all_from(0);
    let id = script.open(1);
    script.deliver_to(0);
    script.write(0, "b");
    script.write(0, "c");
    script.feed(0, 4);
    script.deliver_all_from(0);
    script.serve_log_request();
    assert_eq!(script.released, [3], "the event at 4 had no credit");
    script.exchange(0);
    while !script.log_requests.is_empty() {
        script.serve_log_request();
    }
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (4, &[3, 4][..]));
}

#[test]
fn g11_an_interest_without_credit_delays_no_other() {
    let (mut script, short) = without_credit();
    let other = script.open(2);
    script.exchange(0);
    script.exchange(1);
    script.write(0, "b");
    (0..2).for_each(|node| script.feed(node, 3));
    (0..2).for_each(|node| script.deliver_all_from(node));
    assert_eq!(script.interest_frontier(other), 3, "the session's frontier advanced");
    assert_eq!(script.interest_frontier(short), 2, "but not for the interest without credit");
}

#[test]
fn f14_two_mirrors_that_share_sessions_do_not_deadlock() {
    // On session 0, events of mirror A precede the frontier that mirror B waits for, and the reverse on
    // session 1.
    let mut mirrors = [Script::new(2, 1), Script::new(2, 1)];
    let mut ids = Vec::new();
    for mirror in &mut mirrors {
        ids.push(mirror.open(1));
        (0..2).for_each(|node| mirror.exchange(node));
    }
    for (busy, mirror) in mirrors.iter_mut().enumerate() {
        mirror.write_pods(busy, 0..3);
        mirror.feed(busy, 4);
        mirror.deliver_all_from(busy);
        assert!(mirror.from_nodes[busy].is_empty(), "every message was accepted, even without room");
    }
    for (busy, mirror) in mirrors.iter_mut().enumerate() {
        mirror.feed(1 - busy, 4);
        for _ in 0..8 {
            (0..2).for_each(|node| mirror.exchange(node));
            while !mirror.log_requests.is_empty() {
                mirror.serve_log_request();
            }
        }
        assert_eq!((mirror.interest_frontier(ids[busy]), mirror.released.as_slice()), (4, &[2, 3, 4][..]));
    }
}

#[test]
fn only_events_of_a_registration_return_credit() {
    let mut script = Script::new(1, 4);
    script.write_pods(0, 0..20);
    script.feed(0, 21);
    script.deliver_all_from(0);
    script.open(1);
    script.exchange(0);
    while !script.log_requests.is_empty() {
        script.serve_log_request();
    }
    assert_eq!(script.released.len(), 20);
    assert!(script.to_nodes[0].is_empty(), "twenty events of the log used no credit");
}
