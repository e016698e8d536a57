//! Tests of protocol violations: either the session ends with an explanatory status, or the message is
//! ignored.

use http_body_util::{BodyExt, Full};
use tonic::Code;
use tonic::body::Body;
use tonic::codegen::{Bytes, Service, http};
use weir_core::SlotSet;
use weir_core::interest::Interest;
use weir_core::message::{Credit, OpenId};
use weir_peer::Caller;
use weir_proto::session::{FromNode, MirrorNumber, ToNode, UnmirroredReason};
use weir_proto::wire::shard_server::ShardServer;
use weir_proto::{ProtocolRange, wire};

use super::super::SessionId;
use crate::rpc::testing::{TestNode, TestPeer, mirror_id, open, registration};

/// Sends these messages after the handshake, and returns the status that ends the session.
async fn final_status(messages: &[wire::ToNode]) -> tonic::Status {
    let (node, _pods) = TestNode::with_pods(Vec::new());
    let (mut peer, _) = node.session_with("pods").await;
    for message in messages {
        peer.send_wire(message.clone()).await;
    }
    peer.end().await
}

fn pods() -> MirrorNumber {
    MirrorNumber::new(1).unwrap()
}

fn wire_open() -> wire::Open {
    (&open(pods(), 1, Interest::everything(), SlotSet::ALL, 9)).into()
}

fn open_message(open: wire::Open) -> wire::ToNode {
    wire::ToNode { message: Some(wire::to_node::Message::Open(open)) }
}

#[tokio::test(start_paused = true)]
async fn messages_that_break_the_protocol_end_the_session() {
    let hello = (&ToNode::Hello(ProtocolRange::OURS)).into();
    let no_slots = open_message(wire::Open { slots: None, ..wire_open() });
    let short_slots = wire::Slots { bits: Bytes::from_static(b"short") };
    let short_slots = open_message(wire::Open { slots: Some(short_slots), ..wire_open() });
    let labels = wire::Interest { labels: "a in (b".to_owned(), ..wire::Interest::default() };
    let labels = open_message(wire::Open { interest: Some(labels), ..wire_open() });
    let path = wire::FieldPath { keys: vec!["no".to_owned(), "such".to_owned()] };
    let target = Some(wire::field_term::Target::Field(path));
    let fields = vec![wire::FieldTerm { target, ..wire::FieldTerm::default() }];
    let fields = wire::Interest { fields, ..wire::Interest::default() };
    let fields = open_message(wire::Open { interest: Some(fields), ..wire_open() });
    for (message, code, text) in [
        (hello, Code::InvalidArgument, "duplicate hello"),
        (wire::ToNode { message: None }, Code::InvalidArgument, "to_node.message is missing"),
        (no_slots, Code::InvalidArgument, "slots is missing"),
        (short_slots, Code::InvalidArgument, "slots.bits is invalid"),
        (labels, Code::InvalidArgument, "interest.labels is invalid"),
        (fields, Code::InvalidArgument, "interest.fields is invalid"),
    ] {
        let status = final_status(&[message]).await;
        assert_eq!((status.code(), status.message()), (code, text));
    }
}

fn names(edit: u64, added: &[&str], removed: &[&str]) -> wire::ToNode {
    let keys = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect();
    let names = wire::Names { mirror: 1, id: 1, edit, added: keys(added), removed: keys(removed) };
    wire::ToNode { message: Some(wire::to_node::Message::Names(names)) }
}

fn open_names_message(keys: usize) -> wire::ToNode {
    let keys = (0..keys).map(|number| format!("n/{number}")).collect();
    open_message(wire::Open { names: Some(wire::NameSet { keys }), ..wire_open() })
}

#[tokio::test(start_paused = true)]
async fn invalid_name_edits_end_the_session() {
    const INVALID: Code = Code::InvalidArgument;
    let too_many = (Code::ResourceExhausted, "more than 131072 registrations and names of one mirror");
    let many: Vec<String> = (0..131_072).map(|number| format!("m/{number}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let bad_key = wire::Open { names: Some(wire::NameSet { keys: vec!["a//b".to_owned()] }), ..wire_open() };
    for (messages, (code, text)) in [
        (vec![open_message(bad_key)], (INVALID, "names.keys is invalid")),
        (vec![open_names_message(1), names(0, &["n/a"], &[])], (INVALID, "edit is missing")),
        (
            vec![open_names_message(1), names(1, &["n/a"], &["n/b", "n/a"])],
            (INVALID, "names.removed is invalid"),
        ),
        (vec![open_names_message(1), names(1, &["/"], &[])], (INVALID, "names.added is invalid")),
        (
            vec![open_names_message(1), names(2, &["n/a"], &[])],
            (INVALID, "names: got edit 2 for id 1, expected edit 1"),
        ),
        (
            vec![open_names_message(1), names(1, &["n/a"], &[]), names(1, &["n/b"], &[])],
            (INVALID, "names: got edit 1 for id 1, expected edit 2"),
        ),
        (
            vec![open_message(wire_open()), names(1, &["n/a"], &[])],
            (INVALID, "names: id 1 is not a name set"),
        ),
        (vec![open_names_message(131_072)], too_many),
        (vec![open_names_message(0), names(1, &many, &[])], too_many),
    ] {
        let status = final_status(&messages).await;
        assert_eq!((status.code(), status.message()), (code, text));
    }
}

#[tokio::test(start_paused = true)]
async fn removed_names_make_room_for_others() {
    let (node, pods_mirror) = TestNode::with_pods(Vec::new());
    let (mut peer, _) = node.session_with("pods").await;
    peer.send_wire(open_names_message(131_071)).await;
    assert_eq!(peer.next_summary().await, "live 1 at 10");
    assert_eq!(pods_mirror.cell().registered(SessionId(1), OpenId(1)).count, 131_072);
    peer.send_wire(names(1, &[], &["n/0", "n/1", "n/none"])).await;
    peer.send_wire(names(2, &["m/0", "m/1"], &[])).await;
    assert_eq!(peer.next_summary().await, "named 1 by 1 at 10");
    assert_eq!(peer.next_summary().await, "named 1 by 2 at 10");
    assert_eq!(pods_mirror.cell().registered(SessionId(1), OpenId(1)).count, 131_072);
    peer.close(pods(), 1).await;
    // An edit of a closed set is ignored.
    peer.send_wire(names(7, &["m/0"], &[])).await;
    peer.open(pods(), 2, 9).await;
    assert_eq!(peer.next_summary().await, "live 2 at 10");
    assert_eq!(pods_mirror.cell().registered(SessionId(1), OpenId(2)).count, 1);
}

#[tokio::test(start_paused = true)]
async fn a_session_must_start_with_a_timely_hello() {
    let node = TestNode::new(SlotSet::ALL);
    let mut peer = node.session_without_hello(Caller::Proxy).await.unwrap();
    peer.send(&ToNode::Attach(mirror_id("pods"))).await;
    let status = peer.end().await;
    assert_eq!(
        (status.code(), status.message()),
        (Code::InvalidArgument, "the first message must be a hello")
    );
    let mut peer = node.session_without_hello(Caller::Proxy).await.unwrap();
    let status = peer.end().await;
    assert_eq!((status.code(), status.message()), (Code::DeadlineExceeded, "no hello within 5 s"));
}

#[tokio::test(start_paused = true)]
async fn messages_for_unknown_mirrors_and_ids_are_ignored() {
    let (node, pods_mirror) = TestNode::with_pods(Vec::new());
    let (mut peer, mirror) = node.session_with("pods").await;
    for unknown in [mirror, MirrorNumber::new(4_000_000_000).unwrap()] {
        peer.send(&ToNode::Credit(registration(unknown, 77), Credit(u32::MAX))).await;
        peer.send(&ToNode::Close(registration(unknown, 77))).await;
    }
    let unknown = MirrorNumber::new(9).unwrap();
    peer.send(&ToNode::Detach(unknown)).await;
    peer.open(unknown, 1, 9).await;
    peer.send(&ToNode::Attach(mirror_id("pods"))).await;
    peer.open(mirror, 1, u32::MAX).await;
    peer.credit(mirror, 1, u32::MAX).await;
    assert_eq!(peer.next_summary().await, "live 1 at 10");
    let registered = pods_mirror.cell().registered(SessionId(1), OpenId(1));
    assert_eq!((registered.count, registered.has_id), (1, true));
}

#[tokio::test(start_paused = true)]
async fn an_unknown_resource_is_refused_and_the_session_continues() {
    let (node, _pods) = TestNode::with_pods(Vec::new());
    let mut peer = node.session().await;
    peer.send(&ToNode::Attach(mirror_id("nothings"))).await;
    let FromNode::Unmirrored { mirror, reason } = peer.next().await.unwrap() else { panic!("no response") };
    assert_eq!((mirror, reason), (mirror_id("nothings"), UnmirroredReason::NotServed));
    assert_eq!(peer.attach("pods").await.mirror, pods());
}

async fn attach_many(peer: &TestPeer, kinds: impl Iterator<Item = String>) {
    for kind in kinds {
        peer.send(&ToNode::Attach(mirror_id(&kind))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn attaching_too_many_mirrors_ends_the_session() {
    let node = TestNode::new(SlotSet::ALL);
    let kinds = || (0..5_000).map(|number| format!("kind{number}s"));
    kinds().for_each(|kind| node.mirrors.announce(mirror_id(&kind)));
    let mut peer = node.session().await;
    attach_many(&peer, kinds()).await;
    let status = peer.end().await;
    assert_eq!(status.code(), Code::ResourceExhausted);
    // Repeated requests for one mirror count once.
    let mut peer = node.session().await;
    attach_many(&peer, (0..5_000).map(|_| "kind0s".to_owned())).await;
    node.mirror("kind0s", 1);
    let attached = loop {
        match peer.next().await.unwrap() {
            FromNode::Attached(attached) => break attached,
            FromNode::Flush(_) => {}
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(attached.mirror, pods());
}

#[tokio::test(start_paused = true)]
async fn undecodable_bytes_end_the_session() {
    let node = TestNode::new(SlotSet::ALL);
    for garbage in [&b"\0\0\0\0\x05\xff\xff\xff\xff\xff"[..], b"\x07\0\0\0\x01\0", b"\0\xff\xff\xff\xff"] {
        let mut request = http::Request::new(Body::new(Full::new(Bytes::from_static(garbage))));
        *request.uri_mut() = "/weir.v1.Shard/Session".parse().unwrap();
        *request.method_mut() = http::Method::POST;
        request.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
        request.extensions_mut().insert(Caller::Proxy);
        let response = ShardServer::new(node.service.clone()).call(request).await.unwrap();
        let collected = response.into_body().collect().await.unwrap();
        let status = collected.trailers().unwrap().get("grpc-status").unwrap().clone();
        assert_ne!(status, "0", "{garbage:?}");
    }
    assert_eq!(node.metrics.sessions.get(), 0);
}
