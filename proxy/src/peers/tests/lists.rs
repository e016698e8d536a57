//! Tests of lists over scripted nodes: the requests that they take, nodes whose streams are all in use, and
//! nodes that fail in the middle.

use std::sync::Arc;

use tokio::sync::Notify;
use weir_core::interest::{Interest, Scope};
use weir_core::message::ShardReadError;
use weir_core::{History, Object, ResourceVersion};
use weir_peer::ListStream;
use weir_proto::limits::MAX_SNAPSHOT_STREAMS;
use weir_proto::read::List;
use weir_proto::{MirrorRange, NamedInterest};

use super::hostile::{attached, nothing, pods};
use super::scripted::content::{Content, Received};
use super::*;
use crate::link::Link;
use crate::merge::NodeIndex;
use crate::shards::Shards;
use crate::shards::snapshot::Snapshot;

/// One shard, whose replicas are at revision 10.
struct Fixture {
    shards: Shards,
    peers: Arc<Peers>,
    nodes: Vec<Node>,
    _sessions: Vec<Session>,
}

impl Fixture {
    async fn new(replicas: &[Content]) -> Self {
        let (peers, _) = peers(1);
        let nodes: Vec<_> = replicas.iter().cloned().map(Node::holding).collect();
        peers.set_members(&nodes.iter().map(|node| node.address.clone()).collect::<Vec<_>>());
        let shards = Shards::new(vec![SlotSet::ALL]);
        for peer in peers.all() {
            let mirror = peer.mirror(&pods(), &Arc::new(Notify::new()));
            shards.add(NodeIndex(peer.index()), &Link::Remote(mirror));
        }
        let mut sessions = Vec::new();
        for node in &nodes {
            let session = node.welcome(SlotSet::ALL).await;
            session.send(&attached(pods())).await;
            session.send(&nothing(0, 10)).await;
            sessions.push(session);
        }
        until("all replicas serve", || shards.links().values().all(|link| link.status().is_some())).await;
        Self { shards, peers, nodes, _sessions: sessions }
    }

    /// Takes all streams to a replica, each with a request for one object, until the result is dropped.
    async fn occupy_streams(&self, replica: usize) -> Vec<ListStream> {
        let peers = self.peers.all();
        let peer = peers.iter().find(|peer| *peer.address() == self.nodes[replica].address).unwrap();
        let list = List {
            range: MirrorRange { mirror: pods(), slots: SlotSet::ALL },
            interest: NamedInterest::all_of(Scope::default()),
            at: ResourceVersion::new(10),
            from: None,
            max_objects: 1,
            history: History::FIRST,
            max_entries: 0,
        };
        let mut streams = Vec::new();
        for _ in 0..MAX_SNAPSHOT_STREAMS {
            streams.push(peer.snapshots().list(&list).await.unwrap().unwrap());
        }
        streams
    }

    async fn open(&self) -> Result<Snapshot, ShardReadError> {
        self.shards.snapshot(&Arc::new(Interest::everything()), ResourceVersion::new(10), None).await
    }

    /// Reads a whole list, as a response body does.
    async fn list(&self) -> Result<Vec<Arc<Object>>, ShardReadError> {
        let mut snapshot = self.open().await?;
        let mut objects = Vec::new();
        loop {
            let batch = snapshot.next_batch().await?;
            if batch.is_empty() {
                return Ok(objects);
            }
            objects.extend(batch);
        }
    }
}

#[tokio::test]
async fn small_lists_take_one_request_each_on_one_stream() {
    let node = Content::new(20);
    let fixture = Fixture::new(std::slice::from_ref(&node)).await;
    node.assert_is_all(&fixture.list().await.unwrap());
    assert!(fixture.open().await.unwrap().is_buffered());
    assert_eq!(node.received(), [Received::Stream, Received::Read(64), Received::Read(64)]);
}

#[tokio::test]
async fn a_long_list_is_streamed_after_its_first_chunk() {
    let node = Content::new(1_000);
    let fixture = Fixture::new(std::slice::from_ref(&node)).await;
    node.assert_is_all(&fixture.list().await.unwrap());
    assert_eq!(node.received(), [Received::Stream, Received::Read(64), Received::Read(usize::MAX)]);
}

#[tokio::test]
async fn a_page_requests_little_more_than_it_needs() {
    let node = Content::new(1_000);
    let fixture = Fixture::new(std::slice::from_ref(&node)).await;
    let mut snapshot = fixture.open().await.unwrap();
    assert!(!snapshot.is_buffered());
    assert_eq!(snapshot.next(264).await.unwrap().len(), 264);
    assert_eq!(node.received(), [Received::Stream, Received::Read(64), Received::Read(233)]);
}

#[tokio::test]
async fn a_page_of_large_objects_is_requested_in_parts() {
    let node = Content::of_size(90, 128 << 10);
    let fixture = Fixture::new(std::slice::from_ref(&node)).await;
    node.assert_is_all(&fixture.open().await.unwrap().next(500).await.unwrap());
    let received = node.received();
    let is_small = |request: &&Received| matches!(request, Received::Stream | Received::Read(..=4));
    assert_eq!(
        received.iter().filter(|request| !is_small(request)).collect::<Vec<_>>(),
        [&Received::Read(64)]
    );
    assert!(received.len() > 20, "the first request is cut short too: {received:?}");
}

#[tokio::test]
async fn a_node_without_a_free_stream_gets_bounded_calls() {
    let node = Content::new(1_000);
    let fixture = Fixture::new(std::slice::from_ref(&node)).await;
    let _streams = fixture.occupy_streams(0).await;
    node.assert_is_all(&fixture.list().await.unwrap());
    let mut received = node.received();
    received.retain(|request| !matches!(request, Received::Stream | Received::Read(1)));
    assert!(received.len() > 5, "{received:?}");
    assert!(received.iter().all(|request| matches!(request, Received::List(..=128))), "{received:?}");
}

#[tokio::test]
async fn another_replica_continues_a_broken_stream_with_or_without_a_free_stream() {
    for has_free_stream in [true, false] {
        let survivor = Content::new(1_000);
        let failing = Content::new(1_000).failing_in_a_stream();
        let fixture = Fixture::new(&[failing.clone(), survivor.clone()]).await;
        let _streams = if has_free_stream { Vec::new() } else { fixture.occupy_streams(1).await };
        // Makes the list start at the failing replica.
        survivor.refuse_first_chunks();
        survivor.assert_is_all(&fixture.list().await.unwrap());
        assert!(failing.received().contains(&Received::Read(usize::MAX)));
    }
}

#[tokio::test]
async fn ds05_a_broken_stream_without_another_replica_is_an_error() {
    let fixture = Fixture::new(&[Content::new(1_000).failing_in_a_stream()]).await;
    assert_eq!(fixture.list().await.err(), Some(ShardReadError::Empty));
}

#[tokio::test]
async fn a_list_leaves_a_replica_that_stalls() {
    for messages in [0, 3] {
        let stalling = Content::new(300).stalling_after(messages);
        let healthy = Content::new(300);
        let fixture = Fixture::new(&[stalling.clone(), healthy.clone()]).await;
        // Below the timeout of a call, which would move the list as well.
        let list = tokio::time::timeout(Duration::from_secs(9), fixture.list()).await;
        healthy.assert_is_all(&list.unwrap().unwrap());
        assert!(!stalling.received().is_empty(), "the list began at the first replica");
        let cost = |node| {
            fixture.shards.link(NodeIndex(node)).unwrap().peer().unwrap().response_time.cost(Instant::now())
        };
        assert!(cost(0) >= Duration::from_millis(25), "the stall counts against the node");
    }
}
