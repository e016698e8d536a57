//! Tests of snapshots, logs, counts and windows from a peer's side.

mod list;
mod log;
mod server;
mod snapshots;

use std::sync::Arc;

use tonic::Code;
use weir_core::interest::{Interest, Scope};
use weir_core::message::{CountRequest, ObjectCount, ShardReadError, SnapshotStart, list_item_bytes};
use weir_core::release::ContentRelease;
use weir_core::selector::FieldTable;
use weir_core::statement::SourceId;
use weir_core::window::Window;
use weir_core::{History, ObjectKey, SlotSet};
use weir_peer::Caller;
use weir_proto::read::{Count, CountResponse, MirrorWindow, WindowRequest, Windows};
use weir_proto::wire;

use super::testing::{Client, TestNode, mirror_id, request_from};
use crate::testing::{Pod, rv};

fn count_request(at: u64) -> CountRequest {
    CountRequest {
        history: History::FIRST,
        interest: Arc::new(Interest::all_of(Scope::default())),
        slots: SlotSet::ALL,
        at: rv(at),
        from: None,
        at_most: usize::MAX,
    }
}

async fn count(client: &mut Client, plural: &str, request: &CountRequest) -> CountResponse {
    let request = wire::Count::from(&Count::of(&mirror_id(plural), request, &FieldTable::bare()).unwrap());
    let response = client.count(request_from(Caller::Proxy, request)).await.unwrap();
    response.into_inner().try_into().unwrap()
}

async fn windows(client: &mut Client, requested: &[&str]) -> Windows {
    let requested = WindowRequest(requested.iter().map(|plural| mirror_id(plural)).collect());
    let response = client.window(request_from(Caller::Proxy, (&requested).into())).await.unwrap();
    response.into_inner().try_into().unwrap()
}

/// `count` pods, for a list at revision 10.
fn pods(count: usize) -> Vec<Arc<weir_core::Object>> {
    let pod = |number| Pod::new("ns", &format!("pod-{number:05}"), &format!("uid-{number}")).object(9);
    (0..count).map(pod).collect()
}

#[tokio::test(start_paused = true)]
async fn a_count_spans_many_chunks() {
    let (node, _pods) = TestNode::with_pods(pods(5_000));
    let mut client = node.client();
    let pod = pods(1);
    let all = ObjectCount { objects: 5_000, list_bytes: 5_000 * list_item_bytes(&pod[0]) };
    let CountResponse::Counted(counted) = count(&mut client, "pods", &count_request(10)).await else {
        panic!("no count")
    };
    assert_eq!(counted.objects, 5_000);
    // The numbers of their uids have up to four digits.
    assert!((all.list_bytes..all.list_bytes + 3 * 5_000).contains(&counted.list_bytes), "{counted:?}");
    let start = Some(SnapshotStart::Behind(ObjectKey::new("ns", "pod-02999")));
    let rest = CountRequest { from: start, ..count_request(10) };
    let CountResponse::Counted(rest) = count(&mut client, "pods", &rest).await else { panic!("no count") };
    assert_eq!(rest.objects, 2_000);
    let start = Some(SnapshotStart::Behind(ObjectKey::new("ns", "pod-00999")));
    let enough = CountRequest { at_most: 1, from: start, ..count_request(10) };
    let CountResponse::Counted(some) = count(&mut client, "pods", &enough).await else { panic!("no count") };
    assert!((1..5_000).contains(&some.objects), "{some:?}");
}

#[tokio::test(start_paused = true)]
async fn a_count_that_cannot_be_served_reports_why() {
    let node = TestNode::new(SlotSet::of_shard(0, 2));
    node.mirror("pods", 1).list(10, Vec::new());
    node.mirror("empties", 2);
    let mut client = node.client();
    let mine = |at| CountRequest { slots: SlotSet::of_shard(0, 2), ..count_request(at) };
    let later = CountRequest { history: History::new(3), ..mine(10) };
    for (plural, request, read_error) in [
        ("pods", count_request(10), ShardReadError::NotMine),
        ("nothings", count_request(10), ShardReadError::NotMine),
        ("nothings", mine(10), ShardReadError::Empty),
        ("empties", mine(10), ShardReadError::Empty),
        ("pods", later, ShardReadError::Empty),
        ("pods", mine(9), ShardReadError::TooOld { floor: rv(10) }),
        ("pods", mine(11), ShardReadError::NotReached { frontier: rv(10) }),
    ] {
        let response = count(&mut client, plural, &request).await;
        assert_eq!(response, CountResponse::Error(read_error), "{plural} {request:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn windows_cover_only_running_mirrors() {
    let (node, pods) = TestNode::with_pods(Vec::new());
    node.mirror("empties", 2);
    pods.apply_statement(10, 12, Vec::new());
    let mut client = node.client();
    let full = MirrorWindow {
        mirror: mirror_id("pods"),
        source: SourceId(7),
        window: Some(Window { floor: rv(10), frontier: rv(12) }),
        history: History::FIRST,
        writer: ContentRelease::Unknown,
    };
    let empty =
        MirrorWindow { mirror: mirror_id("empties"), source: SourceId(0), window: None, ..full.clone() };
    let named = windows(&mut client, &["nothings", "pods"]).await;
    assert_eq!(named, Windows { slots: SlotSet::ALL, mirrors: vec![full.clone()] });
    let mut all = windows(&mut client, &[]).await.mirrors;
    all.sort_by(|a, b| a.mirror.cmp(&b.mirror));
    assert_eq!(all, [empty, full]);
}

#[tokio::test(start_paused = true)]
async fn nodes_and_proxies_may_read_and_unauthenticated_callers_may_not() {
    let (node, _pods) = TestNode::with_pods(Vec::new());
    let request = || wire::WindowRequest::from(&WindowRequest(Vec::new()));
    for caller in [Caller::Proxy, Caller::Trusted, Caller::Shard { index: 3, count: 4 }] {
        assert!(node.client().window(request_from(caller, request())).await.is_ok(), "{caller:?}");
    }
    let mut client = node.client();
    let list = list::wire_request(10, usize::MAX);
    let log = log::wire_request(&Interest::everything(), 10, 10);
    let count = Count::of(&mirror_id("pods"), &count_request(10), &FieldTable::bare()).unwrap();
    let count = wire::Count::from(&count);
    let codes = [
        client.window(request()).await.err().unwrap().code(),
        client.count(count).await.err().unwrap().code(),
        client.list(list).await.err().unwrap().code(),
        client.log(log).await.err().unwrap().code(),
        client.session(futures_util::stream::empty()).await.err().unwrap().code(),
    ];
    assert_eq!(codes, [Code::Unauthenticated; 5]);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_violates_the_protocol_is_rejected() {
    let (node, _pods) = TestNode::with_pods(Vec::new());
    let mut client = node.client();
    let good = list::wire_request(10, usize::MAX);
    let no_hello = wire::List { hello: None, ..good.clone() };
    let hello = Some(wire::Hello { oldest: 3, newest: 4 });
    let other = wire::List { hello, ..good.clone() };
    let path = wire::FieldPath { keys: vec!["spec".to_owned(), "nothing".to_owned()] };
    let target = Some(wire::field_term::Target::Field(path));
    let fields = vec![wire::FieldTerm { target, ..wire::FieldTerm::default() }];
    let interest = Some(wire::Interest { fields, ..wire::Interest::default() });
    let unknown_field = wire::List { interest, ..good };
    for (list, code) in [
        (no_hello, Code::InvalidArgument),
        (other, Code::FailedPrecondition),
        (unknown_field, Code::InvalidArgument),
    ] {
        assert_eq!(client.list(request_from(Caller::Proxy, list)).await.err().unwrap().code(), code);
    }
    // The service still works.
    assert_eq!(list::list(&mut client, 10, usize::MAX).await.unwrap().len(), 0);
}
