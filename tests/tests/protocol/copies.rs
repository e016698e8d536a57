//! Warm start: a node installs a replica's snapshot as a list and then applies its log, while the donor's
//! window keeps moving.

use std::sync::Arc;

use weir_core::interest::Interest;
use weir_core::message::{
    Change, ChangeKind, EventKind, FeedMessage, LogRequest, ShardReadError, SnapshotChunk, SnapshotRequest,
    SnapshotStart,
};
use weir_core::{History, ResourceVersion, SlotSet, WindowBounds};

use crate::script::{Script, rv, unbounded_window};

/// One shard with two nodes, of which only the first has started.
fn donor(bounds: WindowBounds) -> Script {
    let mut script = Script::unconnected(vec![SlotSet::ALL], &[SlotSet::ALL; 2], 8, bounds);
    script.start_node(0);
    script
}

fn snapshot(script: &Script, at: u64, from: Option<SnapshotStart>) -> Result<SnapshotChunk, ShardReadError> {
    script.nodes[0].store().snapshot(&SnapshotRequest {
        history: History::FIRST,
        interest: Arc::new(Interest::everything()),
        slots: SlotSet::ALL,
        at: rv(at),
        from,
        max_objects: 1,
    })
}

fn log_request(after: u64) -> LogRequest {
    let interest = Arc::new(Interest::everything());
    let after = rv(after);
    let to = ResourceVersion::MAX;
    LogRequest { history: History::FIRST, interest, slots: SlotSet::ALL, after, to }
}

/// The donor's log as a feed message for the copy.
fn copied_log(script: &Script, after: u64) -> Result<FeedMessage, ShardReadError> {
    let request = log_request(after);
    let statement = script.nodes[0].store().log(&request)?;
    Ok(FeedMessage::Statement(statement.filter_map(|event| {
        let kind = match event.kind {
            EventKind::Added | EventKind::Modified => ChangeKind::Put,
            EventKind::Deleted => ChangeKind::Delete,
        };
        Some(Change { rv: event.rv, kind, object: event.object.clone() })
    })))
}

#[test]
fn f15_a_copy_serves_from_its_snapshot_and_the_donor_serves_earlier_revisions() {
    let mut script = donor(unbounded_window());
    script.write_pods(0, 0..2);
    script.feed(0, 3);
    script.deliver_all_from(0);
    let id = script.open(1);
    script.list_at(1, rv(2));
    script.write(0, "pod0");
    script.upstream.delete(&weir_core::ObjectKey::new("ns", "pod1"));
    script.feed(0, 5);
    let log = copied_log(&script, 2).unwrap();
    script.apply(1, &log).unwrap();
    let windows: Vec<_> = script.nodes.iter().filter_map(weir_shard_node::MirrorShard::window).collect();
    assert_eq!((windows[0].floor, windows[1].floor), (rv(1), rv(2)));
    assert_eq!((windows[0].frontier, windows[1].frontier), (rv(5), rv(5)));
    assert_eq!(script.nodes[0].store().stats().live_objects, script.nodes[1].store().stats().live_objects);
    let request = log_request(1);
    let early = script.nodes[1].store().log(&request).unwrap_err();
    assert_eq!(early, ShardReadError::TooOld { floor: rv(2) }, "the snapshot proves nothing about (1, 2]");
    // The copy refuses a client at 1, which returns to the donor. From 2 on, both can serve it.
    script.attach(1);
    script.deliver_all_from(1);
    script.avoid(0);
    script.exchange(1);
    script.serve_log_request();
    assert!(script.too_old.is_empty());
    script.exchange(0);
    script.serve_log_request();
    assert_eq!((script.interest_frontier(id), script.released.as_slice()), (5, &[2, 3, 4, 5][..]));
}

#[test]
fn f15_the_donors_window_moves_under_a_copy() {
    let mut script = donor(WindowBounds { max_events: 3, ..unbounded_window() });
    script.write_pods(0, 0..3);
    script.feed(0, 4);
    let first = snapshot(&script, 2, None).unwrap();
    let next = first.next.map(SnapshotStart::Behind);
    assert_eq!((first.objects.len(), next.is_some()), (1, true));
    script.write_pods(0, 3..6);
    script.feed(0, 7);
    let refused = ShardReadError::TooOld { floor: rv(4) };
    assert_eq!(
        snapshot(&script, 2, next).unwrap_err(),
        refused,
        "the remainder would be from another revision"
    );
    assert_eq!(copied_log(&script, 2).unwrap_err(), refused, "and the log has a gap");
}

#[test]
fn f15_a_list_during_a_copy_leaves_no_gap() {
    let mut script = donor(unbounded_window());
    script.write_pods(0, 0..2);
    script.feed(0, 3);
    script.list_at(1, rv(2));
    script.write(0, "a");
    script.list(1);
    assert_eq!(script.frontier(1), 4);
    // The donor is behind that list, so its log adds nothing.
    let log = copied_log(&script, 2).unwrap();
    script.apply(1, &log).unwrap();
    let window = script.nodes[1].window().unwrap();
    assert_eq!((window.floor, window.frontier), (rv(4), rv(4)));
    script.nodes[1].store().check();
}
