//! Tests of the `Snapshots` service on loopback, with the proxy's client and with a generated one.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use tonic::Code;
use weir_core::message::ShardReadError;
use weir_daemon::{Lifecycle, StopCause};
use weir_peer::{Dialer, ListStream, SnapshotClient, SnapshotError};
use weir_proto::limits::MAX_SNAPSHOT_STREAMS;
use weir_proto::read::{List, ListResponse};
use weir_proto::wire;
use weir_proto::wire::shard_client::ShardClient;
use weir_proto::wire::snapshots_client::SnapshotsClient;

use super::list::wire_request;
use super::server::serve;
use crate::rpc::testing::{TestMirror, TestNode};
use crate::testing::{Pod, rv};

/// A timeout that only a hung test reaches.
const TIMEOUT: Duration = Duration::from_secs(120);
const PODS: usize = 600;

/// A node with 3 MB of pods, which is more than any stream's window and send buffer.
fn node() -> (TestNode, TestMirror) {
    let pod = |number: usize| Pod { padding: 5_000, ..Pod::new("ns", &format!("pod-{number:05}"), "u") };
    TestNode::with_pods((0..PODS).map(|number| pod(number).object(9)).collect())
}

fn dialer() -> Dialer {
    Dialer::new(None, Lifecycle::new())
}

async fn request(client: &SnapshotClient, at: u64, max_objects: usize) -> Option<ListStream> {
    client.list(&List::try_from(wire_request(at, max_objects)).unwrap()).await.unwrap()
}

/// Reads a response to its end, and checks that its objects are the first of the collection.
async fn count(mut stream: ListStream) -> Result<usize, SnapshotError> {
    let mut count = 0;
    while let Some(response) = tokio::time::timeout(TIMEOUT, stream.message()).await.unwrap()? {
        let ListResponse::Chunk(chunk) = response else { panic!("{response:?}") };
        for object in chunk.objects {
            assert_eq!(object.key().name(), format!("pod-{count:05}"));
            count += 1;
        }
    }
    Ok(count)
}

#[tokio::test]
async fn a_generated_client_gets_the_messages_of_shard_list_for_each_request() {
    let (node, _pods) = node();
    let channel = dialer().connect(&serve(&node)).await.unwrap();
    let requests = [wire_request(10, 3), wire_request(9, 3), wire_request(10, 1)];
    let mut expected = Vec::new();
    for request in requests.clone() {
        let messages = ShardClient::new(channel.clone()).list(request).await.unwrap().into_inner();
        expected.extend(messages.map(Result::unwrap).collect::<Vec<_>>().await);
    }
    let mut client = SnapshotsClient::new(channel);
    let messages = client.read(stream::iter(requests)).await.unwrap().into_inner();
    assert_eq!(expected.len(), 3);
    assert_eq!(messages.map(Result::unwrap).collect::<Vec<_>>().await, expected);

    let mut invalid = client.read(stream::iter([wire::List::default()])).await.unwrap().into_inner();
    assert_eq!(invalid.message().await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn stalled_lists_do_not_block_the_last_stream_which_is_reused() {
    let (node, _pods) = node();
    let client = SnapshotClient::new(dialer(), &serve(&node));
    let mut stalled = Vec::new();
    for _ in 1..MAX_SNAPSHOT_STREAMS {
        stalled.push(request(&client, 10, usize::MAX).await.unwrap());
    }
    // Each way of ending a response leaves the stream ready for the next.
    for (max_objects, expected) in [(usize::MAX, PODS), (1, 1), (513, 513), (PODS, PODS)] {
        assert_eq!(count(request(&client, 10, max_objects).await.unwrap()).await.unwrap(), expected);
    }
    let mut too_old = request(&client, 9, 1).await.unwrap();
    let Some(ListResponse::Error(reason)) = too_old.message().await.unwrap() else { panic!("served") };
    assert_eq!(reason, ShardReadError::TooOld { floor: rv(10) });

    let abandoned = request(&client, 10, usize::MAX).await.unwrap();
    assert!(request(&client, 10, 1).await.is_none(), "all streams are in use");
    drop(abandoned);
    assert_eq!(count(request(&client, 10, 2).await.unwrap()).await.unwrap(), 2);
    assert_eq!(count(stalled.swap_remove(0)).await.unwrap(), PODS);
}

#[tokio::test]
async fn ds05_a_stalled_list_is_not_read_ahead_and_ends_with_an_error_at_shutdown() {
    let (node, _pods) = node();
    let client = SnapshotClient::new(dialer(), &serve(&node));
    let stalled = request(&client, 10, usize::MAX).await.unwrap();
    // The node has had the time to send a whole list.
    assert_eq!(count(request(&client, 10, usize::MAX).await.unwrap()).await.unwrap(), PODS);
    node.lifecycle.stop(StopCause::Requested);
    let ended = count(stalled).await;
    assert!(matches!(ended, Err(SnapshotError::Ended(Code::Unavailable))), "{ended:?}");
}

#[tokio::test]
async fn only_the_first_four_lists_get_over_a_megabyte_in_one_round_trip() {
    let (node, _pods) = node();
    let client = SnapshotClient::new(dialer(), &serve(&node));
    let mut unread = Vec::new();
    for _ in 0..3 {
        unread.push(request(&client, 10, PODS / 2).await.unwrap());
    }
    // Once a list of twice the size has arrived, the node has filled the windows on its connection.
    assert_eq!(count(request(&client, 10, usize::MAX).await.unwrap()).await.unwrap(), PODS);
    let _fourth = request(&client, 10, usize::MAX).await.unwrap();
    let fifth = request(&client, 10, PODS / 2).await.unwrap();
    assert_eq!(count(request(&client, 10, usize::MAX).await.unwrap()).await.unwrap(), PODS);
    node.lifecycle.stop(StopCause::Requested);
    for list in unread {
        assert_eq!(count(list).await.unwrap(), PODS / 2);
    }
    assert!(count(fifth).await.is_err());
}

#[tokio::test]
async fn closing_the_client_lets_a_node_with_a_stalled_list_stop() {
    let (node, _pods) = node();
    let client = SnapshotClient::new(dialer(), &serve(&node));
    let stalled = request(&client, 10, usize::MAX).await.unwrap();
    assert_eq!(count(request(&client, 10, usize::MAX).await.unwrap()).await.unwrap(), PODS);
    node.lifecycle.stop(StopCause::Requested);
    client.close();
    assert!(node.lifecycle.stopped(TIMEOUT).await.left.is_empty());
    assert!(count(stalled).await.is_err());
}
