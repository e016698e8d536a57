//! Tests of logs over gRPC: contiguous statements, up to the node's frontier and no further.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tonic::Code;
use weir_core::interest::{Interest, Scope};
use weir_core::message::{InterestEvent, LogRequest, ShardReadError};
use weir_core::statement::Statement;
use weir_core::{History, SlotSet, WindowBounds};
use weir_peer::Caller;
use weir_proto::limits::BATCH_BYTES;
use weir_proto::read::{Log, LogResponse};
use weir_proto::{MirrorRange, wire};

use crate::rpc::testing::{TestMirror, TestNode, mirror_id, request_from, schema};
use crate::testing::{Pod, interest, rv, table};

fn request(interest: &Interest, after: u64, to: u64) -> LogRequest {
    LogRequest {
        history: History::FIRST,
        interest: Arc::new(interest.clone()),
        slots: SlotSet::ALL,
        after: rv(after),
        to: rv(to),
    }
}

fn wire_request_for(plural: &str, request: &LogRequest) -> wire::Log {
    (&Log::of(&mirror_id(plural), request, &table()).unwrap()).into()
}

pub(super) fn wire_request(interest: &Interest, after: u64, to: u64) -> wire::Log {
    wire_request_for("pods", &request(interest, after, to))
}

/// The statements of a response, and the `Error` that ended it, if any.
async fn replay(node: &TestNode, log: wire::Log) -> (Vec<Statement<InterestEvent>>, Option<ShardReadError>) {
    let mut responses = node.client().log(request_from(Caller::Proxy, log)).await.unwrap().into_inner();
    let mut statements = Vec::new();
    while let Some(response) = responses.message().await.unwrap() {
        match LogResponse::read(response, &schema()).unwrap() {
            LogResponse::Error(read_error) => return (statements, Some(read_error)),
            LogResponse::Statement { range, statement } => {
                assert_eq!(range, MirrorRange { mirror: mirror_id("pods"), slots: SlotSet::ALL });
                statements.push(statement);
            }
        }
    }
    (statements, None)
}

/// Asserts that the statements are contiguous from `after`. Returns their end and all events' revisions.
fn assert_contiguous(after: u64, statements: &[Statement<InterestEvent>]) -> (u64, Vec<u64>) {
    let mut at = rv(after);
    for statement in statements {
        assert_eq!(statement.after(), at, "each begins where the one before it ended");
        at = statement.to();
    }
    let events = statements.iter().flat_map(Statement::events).map(|event| event.rv.get());
    (at.get(), events.collect())
}

/// One pod that changes at every revision up to `last`.
fn write_changes(mirror: &TestMirror, after: u64, last: u64, padding: usize) {
    for at in after + 1..=last {
        mirror.apply_statement(at - 1, at, vec![Pod { padding, ..Pod::new("ns", "a", "u") }.put(at)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_spans_many_chunks_and_ends_at_the_requested_revision() {
    let (node, mirror) = TestNode::with_pods(Vec::new());
    write_changes(&mirror, 10, 9_000, 0);
    let everything = Interest::everything();
    let (statements, read_error) = replay(&node, wire_request(&everything, 10, 8_000)).await;
    assert_eq!(assert_contiguous(10, &statements), (8_000, (11..=8_000).collect()));
    assert_eq!(read_error, None);
    let scope = Scope { namespace: Some("elsewhere".into()), name: None };
    let nothing = Interest::new(scope, everything.labels.clone(), Vec::new(), None);
    let (statements, read_error) = replay(&node, wire_request(&nothing, 10, 9_000)).await;
    assert_eq!((assert_contiguous(10, &statements), read_error), ((9_000, Vec::new()), None));
}

#[tokio::test(start_paused = true)]
async fn messages_of_a_log_are_bounded() {
    let (node, mirror) = TestNode::with_pods(Vec::new());
    write_changes(&mirror, 10, 1_010, 2_000);
    let (statements, _) = replay(&node, wire_request(&Interest::everything(), 10, 1_010)).await;
    let size = |statement: &Statement<InterestEvent>| -> usize {
        statement.events().iter().map(|event| event.object.bytes().len()).sum()
    };
    assert!(statements.iter().all(|statement| size(statement) <= BATCH_BYTES + 3_000));
    assert!((8..20).contains(&statements.len()), "{} messages for 2.2 MB", statements.len());
    assert_eq!(assert_contiguous(10, &statements), (1_010, (11..=1_010).collect()));
}

#[tokio::test(start_paused = true)]
async fn g3_a_lagging_node_never_reports_beyond_its_frontier() {
    let (node, mirror) = TestNode::with_pods(Vec::new());
    let everything = Interest::everything();
    // The node is at the peer's position, so it has nothing to send.
    let (statements, read_error) = replay(&node, wire_request(&everything, 10, 20)).await;
    assert_eq!((assert_contiguous(10, &statements), read_error), ((10, Vec::new()), None));
    assert_eq!(statements.len(), 1);
    write_changes(&mirror, 10, 12, 0);
    let (statements, read_error) = replay(&node, wire_request(&everything, 10, 20)).await;
    assert_eq!((assert_contiguous(10, &statements), read_error), ((12, vec![11, 12]), None));
    // A node that is behind the peer reports that.
    let (statements, read_error) = replay(&node, wire_request(&everything, 15, 20)).await;
    assert_eq!((statements.len(), read_error), (0, Some(ShardReadError::NotReached { frontier: rv(12) })));
}

/// A window of a few thousand events under a log that is being read.
fn small_window() -> (TestNode, TestMirror) {
    let bounds = WindowBounds { max_events: 6_000, min_age: Duration::ZERO, ..WindowBounds::default() };
    let node = TestNode::new(SlotSet::ALL);
    let mirror = node.mirror_with_bounds("pods", 1, bounds);
    mirror.list(10, Vec::new());
    write_changes(&mirror, 10, 6_000, 0);
    (node, mirror)
}

#[tokio::test(start_paused = true)]
async fn g4_the_floor_is_checked_for_every_chunk() {
    let (node, mirror) = small_window();
    let log = wire_request(&Interest::everything(), 10, 6_000);
    let mut responses = node.client().log(request_from(Caller::Proxy, log)).await.unwrap().into_inner();
    let mut statements = Vec::new();
    let mut read_error = None;
    while let Some(response) = responses.message().await.unwrap() {
        match LogResponse::read(response, &schema()).unwrap() {
            LogResponse::Statement { statement, .. } => statements.push(statement),
            LogResponse::Error(reason) => read_error = Some(reason),
        }
        if statements.len() == 1 {
            write_changes(&mirror, 6_000, 12_500, 0);
        }
    }
    let (to, events) = assert_contiguous(10, &statements);
    assert!(
        to < 6_000 && events == (11..=to).collect::<Vec<_>>(),
        "the statements before the failure are valid"
    );
    let floor = mirror.cell().window().unwrap().floor;
    assert_eq!(read_error, Some(ShardReadError::TooOld { floor }));
}

#[tokio::test(start_paused = true)]
async fn g5_a_log_that_starts_below_the_floor_returns_only_too_old() {
    let (node, mirror) = small_window();
    write_changes(&mirror, 6_000, 9_000, 0);
    let floor = mirror.cell().window().unwrap().floor;
    let (statements, read_error) = replay(&node, wire_request(&Interest::everything(), 10, 9_000)).await;
    assert_eq!((statements.len(), read_error), (0, Some(ShardReadError::TooOld { floor })));
}

#[tokio::test(start_paused = true)]
async fn a_log_that_cannot_be_served_reports_why() {
    let node = TestNode::new(SlotSet::of_shard(0, 2));
    node.mirror("pods", 1).list(10, Vec::new());
    node.mirror("empties", 2);
    let everything = Interest::everything();
    let mine = LogRequest { slots: SlotSet::of_shard(0, 2), ..request(&everything, 10, 20) };
    let later = LogRequest { history: History::new(1), ..mine.clone() };
    for (plural, request, expected) in [
        ("pods", request(&everything, 10, 20), ShardReadError::NotMine),
        ("nothings", mine.clone(), ShardReadError::Empty),
        ("empties", mine, ShardReadError::Empty),
        ("pods", later, ShardReadError::Empty),
    ] {
        let (statements, read_error) = replay(&node, wire_request_for(plural, &request)).await;
        assert_eq!((statements.len(), read_error), (0, Some(expected)), "{plural}");
    }
    let reversed = wire::Log { after: 30, ..wire_request_for("pods", &request(&everything, 10, 20)) };
    let result = node.client().log(request_from(Caller::Proxy, reversed)).await;
    assert_eq!(result.err().unwrap().code(), Code::InvalidArgument);
}

#[tokio::test(start_paused = true)]
async fn a_live_event_overtakes_waiting_scans() {
    let (node, mirror) = TestNode::with_pods(Vec::new());
    write_changes(&mirror, 10, 500, 0);
    let (mut peer, number) = node.session_with("pods").await;
    peer.open(number, 1, 9).await;
    assert_eq!(peer.next_summary().await, "live 1 at 500");
    let mut scans = Vec::new();
    for _ in 0..50 {
        let log = wire_request(&interest(None, None, "!app", ""), 10, 500);
        scans.push(node.client().log(request_from(Caller::Proxy, log)).await.unwrap().into_inner());
    }
    // A session paces its flushes, and a paused clock stands still while tasks are ready.
    tokio::time::advance(Duration::from_millis(50)).await;
    write_changes(&mirror, 500, 501, 0);
    assert_eq!(peer.next_summary().await, "(500, 501] 501:Modified->1");
    scans.retain_mut(|scan| scan.message().now_or_never().is_none());
    assert!(scans.len() >= 40, "the event overtook only {} of 50 scans", scans.len());
    for mut scan in scans {
        assert!(scan.message().await.unwrap().is_some());
    }
}
