//! Snapshots over windows that differ and move.

use weir_core::message::{ShardReadError, SnapshotRequest, SnapshotStart};
use weir_core::{ResourceVersion, SlotSet, WindowBounds};
use weir_proxy::{Hub, HubBounds, Read};
use weir_tests::model::ModelInterest;

use crate::script::{Script, rv, unbounded_window};

fn request(slots: SlotSet, at: u64, from: Option<SnapshotStart>) -> SnapshotRequest {
    SnapshotRequest {
        history: weir_core::History::FIRST,
        interest: ModelInterest::everything().interest,
        slots,
        at: rv(at),
        from,
        max_objects: 1,
    }
}

#[test]
fn f11_no_node_substitutes_a_nearby_revision() {
    let mut script = Script::new(2, 8);
    script.write(0, "a");
    script.list(0);
    let slots = |node: usize| script.nodes[node].store().slots();
    let listed = script.nodes[0].store();
    let behind = script.nodes[1].store();
    assert_eq!(
        listed.snapshot(&request(slots(0), 1, None)).unwrap_err(),
        ShardReadError::TooOld { floor: rv(2) }
    );
    assert_eq!(
        behind.snapshot(&request(slots(1), 2, None)).unwrap_err(),
        ShardReadError::NotReached { frontier: rv(1) }
    );
    let windows = [0, 1].map(|node| script.nodes[node].window().unwrap());
    assert!(windows[1].frontier < windows[0].floor, "the windows have no revision in common");
}

#[test]
fn f15_every_chunk_of_a_list_checks_the_window() {
    let mut script = Script::with_bounds(1, 8, WindowBounds { max_events: 2, ..unbounded_window() });
    script.write_pods(0, 0..3);
    script.feed(0, 4);
    let first = script.nodes[0].store().snapshot(&request(SlotSet::ALL, 4, None)).unwrap();
    assert_eq!(first.objects.len(), 1);
    let from = first.next.map(SnapshotStart::Behind);
    let second = script.nodes[0].store().snapshot(&request(SlotSet::ALL, 4, from.clone())).unwrap();
    assert_eq!(second.objects[0].key().name(), "pod1");
    // The rest is overwritten until the window no longer reaches back to 4.
    for _ in 0..3 {
        script.write(0, "pod2");
    }
    script.feed(0, 7);
    let late = script.nodes[0].store().snapshot(&request(SlotSet::ALL, 4, from)).unwrap_err();
    assert_eq!(late, ShardReadError::TooOld { floor: rv(5) }, "never a truncated or newer remainder");
}

#[test]
fn f15_an_empty_store_refuses_a_snapshot_below_its_floor() {
    let script = Script::new(1, 8);
    let early = request(SlotSet::ALL, 0, None);
    assert_eq!(
        script.nodes[0].store().snapshot(&early).unwrap_err(),
        ShardReadError::TooOld { floor: rv(1) }
    );
}

#[test]
fn f18_a_cursor_behind_the_hub_is_sent_to_the_logs() {
    let hub = Hub::new(rv(5), HubBounds::default());
    for cursor in 0..5 {
        assert!(matches!(hub.read(rv(cursor), 9), Read::Behind(floor) if floor == rv(5)), "{cursor}");
    }
    assert!(matches!(hub.read(rv(5), 9), Read::Nothing));
    assert!(matches!(hub.read(ResourceVersion::MAX, 9), Read::Nothing), "ahead of everything: it waits");
}

#[test]
fn f18_a_hub_that_drops_events_raises_its_floor() {
    let mut script = Script::new(1, 8);
    script.write_pods(0, 0..4);
    script.feed(0, 5);
    let log = script.nodes[0].store().log(&weir_core::message::LogRequest {
        history: weir_core::History::FIRST,
        interest: ModelInterest::everything().interest,
        slots: SlotSet::ALL,
        after: rv(1),
        to: rv(5),
    });
    let mut hub = Hub::new(rv(1), HubBounds { max_events: 2, max_bytes: usize::MAX });
    hub.push(log.unwrap().events().to_vec());
    assert_eq!(hub.floor(), rv(3));
    assert!(matches!(hub.read(rv(2), 9), Read::Behind(floor) if floor == rv(3)));
    let Read::Events(events) = hub.read(rv(3), 9) else { panic!("two events are left") };
    assert_eq!(events.iter().map(|event| event.rv.get()).collect::<Vec<_>>(), [4, 5]);
}
