//! Tests of snapshots over gRPC: each is complete at exactly one revision, or detectably incomplete.

use std::sync::Arc;
use std::time::Duration;

use tonic::{Code, Status};
use weir_core::interest::Interest;
use weir_core::message::{FeedMessage, ShardReadError, SnapshotChunk, SnapshotRequest, SnapshotStart};
use weir_core::{History, Object, ObjectKey, SlotSet, WindowBounds};
use weir_daemon::StopCause;
use weir_peer::Caller;
use weir_proto::limits::BATCH_BYTES;
use weir_proto::read::{List, ListResponse};
use weir_proto::wire;

use super::pods;
use crate::rpc::testing::{Client, TestMirror, TestNode, mirror_id, request_from, schema};
use crate::testing::{Pod, rv, table};

/// The reason why a response is not a complete snapshot.
#[derive(Debug, PartialEq)]
pub(super) enum Incomplete {
    Error(ShardReadError),
    Status(Code),
    /// The stream ended without a final chunk.
    Truncated,
}

pub(super) fn request(at: u64, max_objects: usize) -> SnapshotRequest {
    SnapshotRequest {
        history: History::FIRST,
        interest: Arc::new(Interest::everything()),
        slots: SlotSet::ALL,
        at: rv(at),
        from: None,
        max_objects,
    }
}

fn wire_request_for(plural: &str, request: &SnapshotRequest) -> wire::List {
    (&List::of(&mirror_id(plural), request, &table()).unwrap()).into()
}

pub(super) fn wire_request(at: u64, max_objects: usize) -> wire::List {
    wire_request_for("pods", &request(at, max_objects))
}

/// Reads all chunks of a response, or the reason why it is incomplete.
async fn chunks(client: &mut Client, list: wire::List) -> Result<Vec<SnapshotChunk>, Incomplete> {
    let status = |status: Status| Incomplete::Status(status.code());
    let wanted = list.max_objects.unwrap_or(u64::MAX);
    let mut responses = client.list(request_from(Caller::Proxy, list)).await.map_err(status)?.into_inner();
    let mut chunks = Vec::<SnapshotChunk>::new();
    let mut objects = 0;
    while let Some(response) = responses.message().await.map_err(status)? {
        match ListResponse::read(response, &schema()).unwrap() {
            ListResponse::Chunk(chunk) => {
                objects += chunk.objects.len() as u64;
                chunks.push(chunk);
            }
            ListResponse::Entries(_) => panic!("no entries were requested"),
            ListResponse::Error(read_error) => return Err(Incomplete::Error(read_error)),
        }
    }
    let is_complete = chunks.last().is_some_and(|last| last.next.is_none() || objects == wanted);
    if is_complete { Ok(chunks) } else { Err(Incomplete::Truncated) }
}

pub(super) async fn list(
    client: &mut Client,
    at: u64,
    max_objects: usize,
) -> Result<Vec<Arc<Object>>, Incomplete> {
    let chunks = chunks(client, wire_request(at, max_objects)).await?;
    Ok(chunks.into_iter().flat_map(|chunk| chunk.objects).collect())
}

fn names(objects: &[Arc<Object>]) -> Vec<&str> {
    objects.iter().map(|object| object.key().name()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_comes_in_messages_of_bounded_size_and_marks_the_last() {
    let pod = |number: usize| Pod {
        padding: 1_000,
        ..Pod::new("ns", &format!("pod-{number:05}"), &format!("u{number}"))
    };
    let (node, _pods) = TestNode::with_pods((0..5_000).map(|number| pod(number).object(9)).collect());
    let chunks = chunks(&mut node.client(), wire_request(10, usize::MAX)).await.unwrap();
    let sizes: Vec<usize> =
        chunks.iter().map(|chunk| chunk.objects.iter().map(|object| object.bytes().len()).sum()).collect();
    assert!(sizes.iter().all(|size| *size <= BATCH_BYTES + 2_000), "{sizes:?}");
    assert!((20..60).contains(&chunks.len()), "{} messages for 6 MB", chunks.len());
    let objects: Vec<_> = chunks.iter().flat_map(|chunk| chunk.objects.clone()).collect();
    let expected: Vec<_> = (0..5_000).map(|number| format!("pod-{number:05}")).collect();
    assert_eq!(names(&objects), expected);
    let (last, others) = chunks.split_last().unwrap();
    assert!(last.next.is_none());
    // Every other chunk names a key after which another node could continue.
    for chunk in others {
        assert!(chunk.next.as_ref().unwrap() >= chunk.objects.last().unwrap().key());
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_unaffected_by_concurrent_changes() {
    let (node, mirror) = TestNode::with_pods(pods(5_000));
    let mut client = node.client();
    let mut responses =
        client.list(request_from(Caller::Proxy, wire_request(10, usize::MAX))).await.unwrap().into_inner();
    let mut objects = Vec::new();
    let mut at = 10;
    while let Some(response) = responses.message().await.unwrap() {
        let ListResponse::Chunk(chunk) = ListResponse::read(response, &schema()).unwrap() else {
            panic!("read_error")
        };
        objects.extend(chunk.objects);
        for _ in 0..50 {
            let number = 5_000 - (at - 9);
            let pod = Pod::new("ns", &format!("pod-{number:05}"), &format!("uid-{number}"));
            mirror.apply_statement(at, at + 1, vec![pod.delete(at + 1)]);
            at += 1;
        }
    }
    assert_eq!(objects.len(), 5_000);
    assert!(objects.iter().all(|object| object.rv() == rv(9)));
}

#[tokio::test(start_paused = true)]
async fn a_limit_ends_the_response_with_a_continuation_key() {
    let (node, _pods) = TestNode::with_pods(pods(3_000));
    let mut client = node.client();
    for limit in [1, 7, 2_500] {
        let first = chunks(&mut client, wire_request(10, limit)).await.unwrap();
        let last = first.last().unwrap();
        let next = last.next.clone().unwrap();
        let count: usize = first.iter().map(|chunk| chunk.objects.len()).sum();
        assert_eq!((count, &next), (limit, last.objects.last().unwrap().key()));
        let from = Some(SnapshotStart::Behind(next));
        let rest = SnapshotRequest { from, ..request(10, usize::MAX) };
        let rest = chunks(&mut client, wire_request_for("pods", &rest)).await.unwrap();
        assert_eq!(rest.iter().map(|chunk| chunk.objects.len()).sum::<usize>(), 3_000 - limit);
    }
    let all = chunks(&mut client, wire_request(10, 3_000)).await.unwrap();
    assert!(all.last().unwrap().next.is_none(), "a limit equal to the total ends the snapshot");
}

#[tokio::test(start_paused = true)]
async fn an_empty_result_has_a_final_chunk_too() {
    let (node, _pods) = TestNode::with_pods(pods(9_000));
    let scope = weir_core::interest::Scope { namespace: None, name: Some("pod-08999".into()) };
    let everything = Interest::everything();
    let last = Interest::new(scope, everything.labels.clone(), Vec::new(), None);
    let wanted = |interest| SnapshotRequest { interest: Arc::new(interest), ..request(10, usize::MAX) };
    let found = chunks(&mut node.client(), wire_request_for("pods", &wanted(last))).await.unwrap();
    assert_eq!(found.iter().map(|chunk| chunk.objects.len()).sum::<usize>(), 1);
    assert_eq!(found.len(), 1, "empty chunks are not sent");
    let scope = weir_core::interest::Scope { namespace: Some("nowhere".into()), name: None };
    let none = Interest::new(scope, everything.labels.clone(), Vec::new(), None);
    let found = chunks(&mut node.client(), wire_request_for("pods", &wanted(none))).await.unwrap();
    assert!(found.len() == 1 && found[0].objects.is_empty() && found[0].next.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_list_that_cannot_be_served_reports_why() {
    let node = TestNode::new(SlotSet::of_shard(0, 2));
    node.mirror("pods", 1).list(10, Vec::new());
    node.mirror("empties", 2);
    let mine = |at| SnapshotRequest { slots: SlotSet::of_shard(0, 2), ..request(at, usize::MAX) };
    let later = SnapshotRequest { history: History::new(1), ..mine(10) };
    for (plural, request, read_error) in [
        ("pods", request(10, usize::MAX), ShardReadError::NotMine),
        ("nothings", mine(10), ShardReadError::Empty),
        ("empties", mine(10), ShardReadError::Empty),
        ("pods", later, ShardReadError::Empty),
        ("pods", mine(9), ShardReadError::TooOld { floor: rv(10) }),
        ("pods", mine(11), ShardReadError::NotReached { frontier: rv(10) }),
    ] {
        let response = chunks(&mut node.client(), wire_request_for(plural, &request)).await;
        assert_eq!(response.err(), Some(Incomplete::Error(read_error)), "{plural}");
    }
}

/// Starts a long list, calls `end` after its first chunk, and returns how the list fails.
async fn interrupted(end: impl FnOnce(&TestNode, &TestMirror)) -> Incomplete {
    let bounds = WindowBounds { max_events: 1, min_age: Duration::ZERO, ..WindowBounds::default() };
    let node = TestNode::new(SlotSet::ALL);
    let mirror = node.mirror_with_bounds("pods", 1, bounds);
    mirror.list(10, pods(9_000));
    let mut client = node.client();
    let mut responses =
        client.list(request_from(Caller::Proxy, wire_request(10, usize::MAX))).await.unwrap().into_inner();
    let first = responses.message().await.unwrap().unwrap();
    assert!(
        matches!(ListResponse::read(first, &schema()).unwrap(), ListResponse::Chunk(chunk) if chunk.next.is_some())
    );
    end(&node, &mirror);
    loop {
        match responses.message().await {
            Err(status) => return Incomplete::Status(status.code()),
            Ok(None) => return Incomplete::Truncated,
            Ok(Some(response)) => match ListResponse::read(response, &schema()).unwrap() {
                ListResponse::Entries(_) => panic!("no entries were requested"),
                ListResponse::Error(read_error) => return Incomplete::Error(read_error),
                ListResponse::Chunk(chunk) => assert!(chunk.next.is_some(), "it must not look complete"),
            },
        }
    }
}

#[tokio::test(start_paused = true)]
async fn ds05_a_list_that_is_overtaken_by_the_window_never_looks_complete() {
    let outcome = interrupted(|_, mirror| {
        let pod = |at| Pod::new("ns", "pod-08999", "uid-8999").put(at);
        (11..20).for_each(|at| mirror.apply_statement(at - 1, at, vec![pod(at)]));
    });
    assert!(matches!(outcome.await, Incomplete::Error(ShardReadError::TooOld { .. })));
}

#[tokio::test(start_paused = true)]
async fn ds05_a_list_that_is_interrupted_by_a_restore_never_looks_complete() {
    let outcome = interrupted(|_, mirror| {
        mirror.apply(FeedMessage::Restored(History::new(1)));
        mirror.list(10, pods(9_000));
    });
    assert_eq!(outcome.await, Incomplete::Error(ShardReadError::Empty));
}

#[tokio::test(start_paused = true)]
async fn ds05_a_list_that_is_interrupted_by_shutdown_never_looks_complete() {
    let outcome = interrupted(|node, _| node.lifecycle.stop(StopCause::Requested));
    assert_eq!(outcome.await, Incomplete::Status(Code::Unavailable));
}

#[tokio::test(start_paused = true)]
async fn a_stalled_reader_times_out_and_a_departed_one_is_dropped() {
    let (node, _pods) = TestNode::with_pods(pods(20_000));
    let mut client = node.client();
    let mut stalled =
        client.list(request_from(Caller::Proxy, wire_request(10, usize::MAX))).await.unwrap().into_inner();
    let gone = client.list(request_from(Caller::Proxy, wire_request(10, usize::MAX))).await.unwrap();
    drop(gone);
    tokio::time::sleep(Duration::from_millis(10_500)).await;
    let mut last = Ok(());
    while let Some(response) = stalled.message().await.transpose() {
        last = response.map(drop);
        if last.is_err() {
            break;
        }
    }
    assert_eq!(last.err().unwrap().code(), Code::DeadlineExceeded);
    tokio::time::timeout(Duration::from_secs(5), async {
        while !node.lifecycle.is_empty() {
            tokio::task::yield_now().await;
        }
    })
    .await
    .expect("their tasks end");
}

#[tokio::test(start_paused = true)]
async fn readers_beyond_the_concurrency_limit_wait() {
    let pod = |number: usize| Pod { padding: 5_000, ..Pod::new("ns", &format!("pod-{number:05}"), "u") };
    let (node, _pods) = TestNode::with_pods((0..200).map(|number| pod(number).object(9)).collect());
    let mut client = node.client();
    let mut waiting = Vec::new();
    for _ in 0..100 {
        waiting.push(
            client
                .list(request_from(Caller::Proxy, wire_request(10, usize::MAX)))
                .await
                .unwrap()
                .into_inner(),
        );
    }
    // None has been read yet; each is served in turn.
    for mut responses in waiting {
        let mut objects = 0;
        let mut messages = 0;
        while let Some(response) = responses.message().await.unwrap() {
            let ListResponse::Chunk(chunk) = ListResponse::read(response, &schema()).unwrap() else {
                panic!("read_error")
            };
            objects += chunk.objects.len();
            messages += 1;
        }
        assert!(objects == 200 && messages > 2, "{objects} objects in {messages} messages");
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_that_copy_do_not_use_the_permits_of_proxies() {
    let pod = |number: usize| Pod { padding: 5_000, ..Pod::new("ns", &format!("pod-{number:05}"), "u") };
    let (node, _pods) = TestNode::with_pods((0..200).map(|number| pod(number).object(9)).collect());
    let mut client = node.client();
    let mut copies = Vec::new();
    for index in 0..100 {
        let caller = Caller::Shard { index, count: 100 };
        copies.push(
            client.list(request_from(caller, wire_request(10, usize::MAX))).await.unwrap().into_inner(),
        );
    }
    let start = tokio::time::Instant::now();
    assert_eq!(list(&mut client, 10, usize::MAX).await.unwrap().len(), 200);
    assert!(start.elapsed() < Duration::from_secs(1), "it waited for {:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_list_that_starts_after_the_last_object_is_empty() {
    let (node, _pods) = TestNode::with_pods(pods(3));
    let from = Some(SnapshotStart::Behind(ObjectKey::new("ns", "pod-00002")));
    let rest = SnapshotRequest { from, ..request(10, usize::MAX) };
    let rest = chunks(&mut node.client(), wire_request_for("pods", &rest)).await.unwrap();
    assert!(rest.len() == 1 && rest[0].objects.is_empty());
}
