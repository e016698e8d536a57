//! Tests the `Snapshots` client over mutual TLS against nodes that send fixed messages.

use tonic::Code;
use weir_core::interest::Scope;
use weir_core::object::ObjectSchema;
use weir_core::{History, MirrorId, Object, ResourceVersion, SlotSet};
use weir_proto::read;
use weir_proto::{MirrorRange, NamedInterest};

use super::*;
use crate::{ListStream, SnapshotClient, SnapshotError};

/// A chunk of 100 objects of 3 KB. It does not end the snapshot.
fn chunk(number: usize) -> SnapshotChunk {
    let object = |index: usize| {
        let text = format!("{index:03}").repeat(1_000);
        let json = format!(
            r#"{{"metadata":{{"name":"n{number}-{index:03}","uid":"u","resourceVersion":"5"}},"data":"{text}"}}"#
        );
        Arc::new(Object::parse(json.as_bytes(), &ObjectSchema::identity()).unwrap())
    };
    let objects: Vec<_> = (0..100).map(object).collect();
    SnapshotChunk { next: Some(objects[99].key().clone()), objects }
}

/// Starts a node that sends `chunks`, and requests a list from it.
async fn request(chunks: Vec<SnapshotChunk>, max_objects: usize) -> Option<ListStream> {
    let ca = PeerCa::generate().unwrap();
    let node_tls = tls(&ca, &ca.shard(0, 1).unwrap());
    let port = PeerPort::bind((Ipv4Addr::LOCALHOST, 0).into(), Some(node_tls)).unwrap();
    let client =
        SnapshotClient::new(dialer(tls(&ca, &ca.proxy().unwrap())), &port.local_address().to_string());
    let lifecycle = Lifecycle::new();
    let service = FakeService { callers: Arc::default(), chunks, lifecycle: lifecycle.clone() };
    let server = PeerServer::new(service.clone(), service.clone(), service, lifecycle.clone());
    lifecycle.spawn("peers", server.run(port));
    let list = read::List {
        range: MirrorRange { mirror: MirrorId::json("", "v1", "nodes"), slots: SlotSet::ALL },
        interest: NamedInterest::all_of(Scope::default()),
        at: ResourceVersion::new(5),
        from: None,
        max_objects,
        history: History::FIRST,
        max_entries: 0,
    };
    with_timeout(client.list(&list)).await.unwrap()
}

#[tokio::test]
async fn a_list_beyond_the_window_arrives_intact_and_a_missing_end_is_an_error() {
    let chunks: Vec<_> = (0..8).map(chunk).collect();
    let mut stream = request(chunks.clone(), usize::MAX).await.unwrap();
    let bytes =
        |chunk: &SnapshotChunk| -> Vec<_> { chunk.objects.iter().map(|o| o.bytes().clone()).collect() };
    for sent in &chunks {
        let Some(ListResponse::Chunk(received)) = with_timeout(stream.message()).await.unwrap() else {
            panic!("no chunk")
        };
        assert!(bytes(&received) == bytes(sent) && received.next == sent.next);
    }
    let end = with_timeout(stream.message()).await;
    assert!(matches!(end, Err(SnapshotError::Ended(Code::Ok))), "{end:?}");
}

#[tokio::test]
async fn more_objects_than_requested_are_an_error() {
    let mut stream = request(vec![chunk(0)], 99).await.unwrap();
    assert!(matches!(with_timeout(stream.message()).await, Err(SnapshotError::Protocol(_))));
}
