//! Tests of the service behind the real peer server on loopback, which adds closed connections and HTTP/2
//! flow control.

use std::pin::Pin;
use std::time::Duration;

use futures_util::Stream;
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};
use weir_core::message::OpenId;
use weir_core::{MirrorId, SlotSet};
use weir_daemon::StopCause;
use weir_peer::{Dialer, PeerPort, PeerServer};
use weir_proto::limits::MAX_MESSAGE_BYTES;
use weir_proto::read::ListResponse;
use weir_proto::session::{FromNode, ToNode};
use weir_proto::wire::feed_server::Feed;
use weir_proto::wire::liveness_server::Liveness;
use weir_proto::wire::shard_client::ShardClient;
use weir_proto::{Encoded, ProtocolRange, wire};

use super::list::wire_request;
use super::pods;
use crate::rpc::testing::{TestMirror, TestNode, TestPeer, mirror_id, open, schema, summarize};
use crate::shard::SessionId;
use crate::testing::Pod;
use weir_core::interest::Interest;

/// The services of feeds, which these tests never call.
struct UnusedFeed;

type Subscription = Pin<Box<dyn Stream<Item = Result<Encoded<wire::FeedResponse>, Status>> + Send>>;

#[tonic::async_trait]
impl Feed for UnusedFeed {
    type SubscribeStream = Subscription;

    async fn subscribe(&self, _: Request<wire::Subscribe>) -> Result<Response<Subscription>, Status> {
        Err(Status::unimplemented("no feed"))
    }

    async fn prove(&self, _: Request<wire::Prove>) -> Result<Response<wire::Proof>, Status> {
        Err(Status::unimplemented("no feed"))
    }
}

#[tonic::async_trait]
impl Liveness for UnusedFeed {
    async fn report(&self, _: Request<wire::ReportRequest>) -> Result<Response<wire::FeedReports>, Status> {
        Err(Status::unimplemented("no feed"))
    }
}

/// Starts the server and returns its address.
pub(super) fn serve(node: &TestNode) -> String {
    let port = PeerPort::bind("127.0.0.1:0".parse().unwrap(), None).unwrap();
    let address = port.local_address().to_string();
    let server = PeerServer::new(UnusedFeed, node.service.clone(), UnusedFeed, node.lifecycle.clone());
    node.lifecycle.spawn("peer server", server.run(port));
    address
}

/// Connects as a proxy, with a lifecycle separate from the node's.
async fn dial(address: &str) -> ShardClient<Channel> {
    let channel = Dialer::new(None, weir_daemon::Lifecycle::new()).connect(address).await.unwrap();
    ShardClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

async fn session(client: &mut ShardClient<Channel>) -> TestPeer {
    let (requests, mut receiver) = mpsc::channel(1_000);
    let stream = futures_util::stream::poll_fn(move |context| receiver.poll_recv(context));
    requests.send((&ToNode::Hello(ProtocolRange::OURS)).into()).await.unwrap();
    let responses: Streaming<Encoded<wire::FromNode>> = client.session(stream).await.unwrap().into_inner();
    let mut peer = TestPeer::new(requests, responses);
    assert!(matches!(peer.next().await.unwrap(), FromNode::Welcome { slots, .. } if slots == SlotSet::ALL));
    peer
}

async fn until(description: &str, mut condition: impl FnMut() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), wait)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting until {description}"));
}

fn registrations(mirror: &TestMirror) -> usize {
    mirror.cell().registered(SessionId(1), OpenId(1)).count
}

/// Opens a session with one registration, and reads its first event.
async fn open_session(client: &mut ShardClient<Channel>, mirror: &TestMirror, credit: u32) -> TestPeer {
    let mut peer = session(client).await;
    let number = peer.attach("pods").await.mirror;
    peer.send(&ToNode::Open(open(number, 1, Interest::everything(), SlotSet::ALL, credit))).await;
    while peer.next_summary().await != "live 1 at 10" {}
    mirror.apply_statement(10, 11, vec![Pod::new("ns", "a", "u").put(11)]);
    while peer.next_summary().await != "(10, 11] 11:Added->1" {}
    peer
}

#[tokio::test]
async fn events_come_over_a_connection_and_its_end_ends_the_session() {
    let (node, mirror) = TestNode::with_pods(Vec::new());
    let mut client = dial(&serve(&node)).await;
    let peer = open_session(&mut client, &mirror, 1_000).await;
    assert_eq!((registrations(&mirror), node.metrics.sessions.get()), (1, 1));
    drop((peer, client));
    until("the session is gone", || registrations(&mirror) == 0 && node.metrics.sessions.get() == 0).await;
    node.lifecycle.stop(StopCause::Requested);
    assert!(node.lifecycle.stopped(Duration::from_secs(10)).await.left.is_empty());
}

#[tokio::test]
async fn a_proxy_is_notified_of_shutdown_immediately() {
    let (node, mirror) = TestNode::with_pods(Vec::new());
    let mut client = dial(&serve(&node)).await;
    let mut peer = open_session(&mut client, &mirror, 1_000).await;
    node.lifecycle.stop(StopCause::Requested);
    let status =
        tokio::time::timeout(Duration::from_secs(10), peer.end()).await.expect("the session ends promptly");
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "the shard node is shutting down"));
    assert!(node.lifecycle.stopped(Duration::from_secs(10)).await.left.is_empty());
}

#[tokio::test]
async fn the_queue_of_a_peer_that_does_not_read_stays_within_its_credit() {
    let (node, mirror) = TestNode::with_pods(Vec::new());
    let mut client = dial(&serve(&node)).await;
    // Far more than the flow-control windows and buffers hold; the peer reads none of it. The changes are built first,
    // since a busy machine takes longer for that than the session's write timeout.
    let pod = || Pod { padding: 20_000, ..Pod::new("ns", "a", "u") };
    let changes: Vec<_> = (12..=4_000).map(|at| (at, pod().put(at))).collect();
    let mut peer = open_session(&mut client, &mirror, 2_000).await;
    for (at, change) in changes {
        mirror.apply_statement(at - 1, at, vec![change]);
        if at % 100 == 0 {
            tokio::task::yield_now().await;
        }
    }
    assert_eq!(registrations(&mirror), 0, "the registration ran out of credit");
    // On reading again, the peer gets the events within its credit, then `Left`, then the later frontier.
    let mut events = 1;
    let left = loop {
        let (_, part) = peer.next_part().await;
        let part = summarize(&part);
        match part.strip_prefix("left 1 at ") {
            Some(at) => break at.parse::<u64>().unwrap(),
            None => events += part.matches("->1").count(),
        }
    };
    assert_eq!((events, left), (2_000, 2_010));
    assert_eq!(peer.next_summary().await, "(2010, 4000]");
}

#[tokio::test]
async fn a_list_and_a_session_side_by_side() {
    let (node, mirror) = TestNode::with_pods(pods(20_000));
    let address = serve(&node);
    let mut live = dial(&address).await;
    let mut bulk = dial(&address).await;
    let mut peer = open_session(&mut live, &mirror, 1_000_000).await;
    let list = async {
        let mut responses = bulk.list(wire_request(10, usize::MAX)).await.unwrap().into_inner();
        let mut objects = 0;
        let mut is_complete = false;
        while let Some(response) = responses.message().await.unwrap() {
            let ListResponse::Chunk(chunk) = ListResponse::read(response, &schema()).unwrap() else {
                panic!("read_error")
            };
            objects += chunk.objects.len();
            is_complete = chunk.next.is_none();
        }
        assert!(is_complete);
        objects
    };
    let live = async {
        for at in 12..200 {
            mirror.apply_statement(at - 1, at, vec![Pod::new("ns", "a", "u").put(at)]);
            while !peer.next_summary().await.starts_with(&format!("({}, {at}]", at - 1)) {}
        }
    };
    let (objects, ()) = tokio::join!(list, live);
    assert_eq!(objects, 20_000);
}

#[tokio::test]
async fn many_sessions_come_and_go() {
    let (node, mirror) = TestNode::with_pods(Vec::new());
    let address = serve(&node);
    let mut clients = Vec::new();
    for _ in 0..20 {
        let mut client = dial(&address).await;
        let mut peer = session(&mut client).await;
        let number = peer.attach("pods").await.mirror;
        peer.open(number, 1, 10).await;
        while peer.next_summary().await != "live 1 at 10" {}
        clients.push((client, peer));
    }
    let expected: MirrorId = mirror_id("pods");
    assert_eq!(mirror.hosted.id(), &expected);
    mirror.apply_statement(10, 11, vec![Pod::new("ns", "a", "u").put(11)]);
    for (_, peer) in &mut clients {
        while peer.next_summary().await != "(10, 11] 11:Added->1" {}
    }
    clients.truncate(7);
    until("13 are gone", || node.metrics.sessions.get() == 7).await;
    clients.clear();
    until("all are gone", || node.metrics.sessions.get() == 0).await;
}
