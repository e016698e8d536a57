//! Tests of operations that span several lock acquisitions.

use std::time::Duration;

use futures_util::FutureExt;
use weir_core::interest::Interest;
use weir_core::interest::Scope;
use weir_core::message::{Credit, ListChunk, ListId, Open};
use weir_core::release::{MirrorDigest, Release, ReleaseAnnouncement};

use super::*;
use crate::testing::{Pod, interest, rv};

/// A node with `pods` pods in each of two namespaces.
fn shard(pods: usize) -> ShardCell {
    let namespaces = ["a", "b"].into_iter();
    let objects = namespaces.flat_map(|namespace| {
        (0..pods).map(move |number| {
            Pod::new(namespace, &format!("pod-{number:05}"), &format!("{namespace}-{number}")).object(5)
        })
    });
    let chunk = ListChunk { list: ListId(1), at: rv(9), seq: 0, is_last: true, objects: objects.collect() };
    let shard = ShardCell::new(SlotSet::ALL, WindowBounds::default());
    shard.on_feed(FeedMessage::List(chunk), Duration::ZERO).unwrap();
    shard
}

#[test]
fn a_count_over_many_chunks_is_complete_and_stops_at_its_limit() {
    let shard = shard(4_500);
    let scope = |namespace: Option<&str>| Scope { namespace: namespace.map(Arc::from), name: None };
    let request = |scope: &Scope, at| CountRequest {
        history: History::FIRST,
        interest: Arc::new(Interest::all_of(scope.clone())),
        slots: SlotSet::ALL,
        at: rv(at),
        from: None,
        at_most: usize::MAX,
    };
    let count = |scope: &Scope, from: Option<&SnapshotStart>, at_most| {
        shard.count(CountRequest { from: from.cloned(), at_most, ..request(scope, 9) }).unwrap().objects
    };
    assert_eq!(count(&scope(None), None, usize::MAX), 9_000);
    assert_eq!(count(&scope(Some("a")), None, usize::MAX), 4_500);
    let start = SnapshotStart::Behind(ObjectKey::new("b", "pod-00999"));
    assert_eq!(count(&scope(Some("b")), Some(&start), usize::MAX), 3_500);
    assert_eq!(count(&scope(Some("a")), None, 1_000), 1_000);
    let first = shard.count(CountRequest { at_most: 1, ..request(&scope(None), 9) }).unwrap();
    assert!(first.list_bytes > first.objects as u64 * 100, "{first:?}");
    assert!(shard.count(request(&scope(None), 8)).is_err(), "below the floor");
    let other_history = CountRequest { history: History::new(1), ..request(&scope(None), 9) };
    assert_eq!(shard.count(other_history), Err(ShardReadError::Empty));
}

#[test]
fn the_queue_of_a_session_that_does_not_read_is_bounded_by_its_credit() {
    const REGISTRATIONS: u64 = 20;
    const CREDIT: u32 = 10;
    let shard = shard(0);
    let session = SessionId(1);
    let notify = Arc::new(Notify::new());
    let outbox = shard.attach(session, notify.into());
    for id in 0..REGISTRATIONS {
        let interest = Arc::new(Interest::everything());
        let open = Open { id: OpenId(id), interest, slots: SlotSet::ALL, credit: Credit(CREDIT) };
        shard.on_session(session, ToNode::Open(open));
    }
    let mut longest = 0;
    for at in 10..30_000 {
        // Every other statement has no event.
        let changes = if at % 2 == 0 { vec![Pod::new("ns", "a", "u").put(at)] } else { Vec::new() };
        let statement = Statement::new(SourceId(1), rv(at - 1), rv(at), changes).unwrap();
        shard.on_feed(FeedMessage::Statement(statement), Duration::ZERO).unwrap();
        longest = longest.max(outbox.queue.lock().messages.len());
    }
    let max_messages = REGISTRATIONS as usize * (1 + CREDIT as usize + 1) + 2;
    assert!(longest <= 2 * max_messages, "{longest} messages wait");
    assert_eq!(shard.registered(session, OpenId(1)).count, 0);
    // The statements are contiguous, and no event within the credit is missing.
    let mut position = rv(9);
    let mut events = 0;
    for message in outbox.take() {
        if let FromNode::Statement(statement) = message {
            assert_eq!(statement.after(), position);
            position = statement.to();
            events += statement.events().iter().map(|delivery| delivery.tags.len()).sum::<usize>();
        }
    }
    assert_eq!((position, events), (rv(29_999), REGISTRATIONS as usize * CREDIT as usize));
}

/// The digest of the pods of [`shard`], with the last pod of each namespace padded by `more` bytes.
fn digest(pods: usize, more: usize) -> MirrorDigest {
    let mut digest = MirrorDigest::new(rv(9));
    let all = ["a", "b"].into_iter().flat_map(|namespace| (0..pods).map(move |pod| (namespace, pod)));
    all.for_each(|(namespace, number)| {
        let pod = Pod::new(namespace, &format!("pod-{number:05}"), &format!("{namespace}-{number}"));
        let padding = if number + 1 == pods { more } else { 0 };
        digest.add(&Pod { padding, ..pod }.object(5));
    });
    digest
}

#[tokio::test]
async fn a_different_serialization_is_detected_in_any_chunk() {
    let release = Release::new(37).unwrap();
    let shard = shard(700);
    let written = |digest| ReleaseAnnouncement { release, digest };
    assert!(shard.on_written(&written(Some(digest(700, 0)))).await);
    assert_eq!(shard.status().writer, ContentRelease::Release(release));
    assert!(!shard.on_written(&written(Some(digest(700, 1)))).await);
    assert_eq!(shard.status().writer, ContentRelease::Others);
    let later = MirrorDigest::of_sums(rv(10), Box::new(*digest(700, 0).sums()));
    assert!(
        !shard.on_written(&written(Some(later))).await,
        "a revision beyond the frontier cannot be compared"
    );
    assert!(shard.on_written(&written(None)).await);
    assert_eq!(shard.status().writer, ContentRelease::Release(release));
}

#[tokio::test(start_paused = true)]
async fn a_long_scan_that_is_not_polled_holds_up_no_other_read() {
    let shard = Arc::new(shard(0));
    let changes = (10..=500).map(|at| Pod::new("ns", "a", "u").put(at)).collect();
    let statement = Statement::new(SourceId(1), rv(9), rv(500), changes).unwrap();
    shard.on_feed(FeedMessage::Statement(statement), Duration::ZERO).unwrap();
    let read = async |labels| {
        let interest = interest(None, None, labels, "");
        let request =
            LogRequest { history: History::FIRST, interest, slots: SlotSet::ALL, after: rv(9), to: rv(500) };
        shard.read_log(&request, usize::MAX).await.unwrap().to()
    };
    let mut stalled = Box::pin(read("!app"));
    assert_eq!(stalled.as_mut().now_or_never(), None, "a long scan yields");
    assert_eq!(read("app=red").now_or_never(), Some(rv(500)), "a short read does not wait");
    assert_eq!(tokio::time::timeout(Duration::from_secs(60), read("!app")).await, Ok(rv(500)));
}
