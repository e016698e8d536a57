//! Tests with a node that sends invalid messages. It is disconnected or ignored, nothing panics, and other
//! nodes are unaffected.

use std::sync::Arc;

use tokio::sync::watch;
use weir_core::message::{Delivery, EventKind, FromNode as NodeMessage, OpenId};
use weir_core::mirror::{BookmarkTemplate, JsonForm, MirrorFacts, MirrorSpec};
use weir_core::selector::FieldTable;
use weir_core::statement::{SourceId, Statement};
use weir_core::{History, Object, ResourceVersion};
use weir_proto::session::{Attached, FlushEntry, UnmirroredReason};
use weir_reads::rules::MAX_EVENT_DELAY;

use super::*;
use crate::hub::fanout::Fanout;
use crate::link::Link;
use crate::merge::NodeIndex;
use crate::shards::Shards;

/// A mirror over one correct and one faulty node, each holding all slots.
struct Fixture {
    peers: Arc<Peers>,
    lifecycle: Lifecycle,
    fanout: Arc<Fanout>,
    honest: Session,
    hostile: Node,
    _honest_node: Node,
    honest_at: u64,
}

const NUMBER: u32 = 1;

fn rv(number: u64) -> ResourceVersion {
    ResourceVersion::new(number)
}

pub(super) fn pods() -> MirrorId {
    MirrorId::json("", "v1", "pods")
}

fn schema() -> ObjectSchema {
    ObjectSchema::new(FieldTable::of(&pods().resource, None)).unwrap()
}

fn number() -> MirrorNumber {
    MirrorNumber::new(NUMBER).unwrap()
}

pub(super) fn attached(id: MirrorId) -> FromNode {
    let spec = MirrorSpec {
        id,
        kind: "Pod".into(),
        is_namespaced: true,
        form: JsonForm::BuiltIn,
        schema: Arc::new(schema()),
    };
    let bookmark = BookmarkTemplate::composed(&spec);
    let facts = Some(MirrorFacts {
        list_kind: "PodList".into(),
        warnings: Vec::new(),
        has_unknown_list_fields: false,
        bookmark,
    });
    FromNode::Attached(Attached { mirror: number(), spec, facts, history: History::FIRST })
}

fn flush(message: NodeMessage) -> FromNode {
    FromNode::Flush(vec![(number(), FlushEntry::Node(message))])
}

pub(super) fn nothing(after: u64, to: u64) -> FromNode {
    flush(NodeMessage::Statement(Statement::nothing(SourceId(1), rv(after), rv(to))))
}

/// An event of a registration that may not exist.
fn delivery(at: u64, id: u64) -> FromNode {
    let json = format!(r#"{{"metadata":{{"name":"a","namespace":"b","uid":"u","resourceVersion":"{at}"}}}}"#);
    let object = Arc::new(Object::parse(json.as_bytes(), &schema()).unwrap());
    let event = Delivery {
        rv: rv(at),
        present: Some(object),
        gone: None,
        tags: vec![(OpenId(id), EventKind::Added)],
    };
    flush(NodeMessage::Statement(Statement::new(SourceId(1), rv(at - 1), rv(at), vec![event]).unwrap()))
}

fn encoded(message: &FromNode) -> Vec<u8> {
    let Encoded::Bytes(bytes) = Encoded::once(&wire::FromNode::from(message)) else { unreachable!() };
    bytes.to_vec()
}

impl Fixture {
    async fn new() -> Self {
        let (peers, lifecycle) = peers(1);
        let honest_node = Node::start();
        let hostile = Node::start();
        let fanout = Arc::new(Fanout::new(Shards::new(vec![SlotSet::ALL]), None, MAX_EVENT_DELAY));
        lifecycle.spawn_critical("fan-out", fanout.clone().run());
        peers.set_members(&[honest_node.address.clone(), hostile.address.clone()]);
        for peer in peers.all() {
            let mirror = peer.mirror(&pods(), fanout.wake());
            fanout.shards().add(NodeIndex(peer.index()), &Link::Remote(mirror));
        }
        let mut honest = honest_node.welcome(SlotSet::ALL).await;
        assert!(matches!(honest.receive().await, ToNode::Attach(id) if id == pods()));
        honest.send(&attached(pods())).await;
        let honest_at = 10;
        honest.send(&nothing(0, honest_at)).await;
        Self { peers, lifecycle, fanout, honest, hostile, _honest_node: honest_node, honest_at }
    }

    fn frontier(&self) -> watch::Receiver<ResourceVersion> {
        self.fanout.frontier()
    }

    /// Asserts that the correct node still advances the frontier and no task has panicked.
    async fn assert_healthy(&mut self) {
        let next = self.honest_at + 1;
        self.honest.send(&nothing(self.honest_at, next)).await;
        self.honest_at = next;
        let mut frontier = self.frontier();
        let reached = frontier.wait_for(|at| *at >= rv(next));
        tokio::time::timeout(scripted::TIMEOUT, reached)
            .await
            .expect("the correct node advances the frontier")
            .unwrap();
        assert!(!self.lifecycle.is_stopping(), "a task panicked");
    }
}

#[tokio::test]
async fn a_node_that_sends_garbage_is_disconnected_without_affecting_others() {
    let mut fixture = Fixture::new().await;
    let mut object = encoded(&delivery(30, 1));
    let offset = object.windows(10).position(|text| text == br#"{"metadata"#.as_slice()).unwrap();
    object[offset] = b'[';
    for (round, bytes) in [
        vec![0xff; 40],
        Vec::new(),
        encoded(&scripted::welcome(SlotSet::ALL)),
        object,
        vec![0x2a, 0xff, 0xff, 0xff, 0xff, 0x0f],
    ]
    .into_iter()
    .enumerate()
    {
        let session = fixture.hostile.welcome(SlotSet::ALL).await;
        session.send(&attached(pods())).await;
        session.send_bytes(bytes).await;
        session.closed().await;
        let lost = round as u64 + 1;
        until("the session is lost", || fixture.peers.sessions_lost() == lost).await;
        fixture.assert_healthy().await;
    }
    fixture.lifecycle.stop(StopCause::Requested);
}

#[tokio::test]
async fn messages_for_unknown_mirrors_and_registrations_are_ignored() {
    let mut fixture = Fixture::new().await;
    let session = fixture.hostile.welcome(SlotSet::ALL).await;
    let services = MirrorId::json("", "v1", "services");
    let before = [
        nothing(0, 1_000),
        delivery(1_000, 1),
        attached(services.clone()),
        FromNode::Unmirrored { mirror: services, reason: UnmirroredReason::NotServed },
        attached(pods()),
        attached(pods()),
        FromNode::Unmirrored { mirror: pods(), reason: UnmirroredReason::Forbidden },
        flush(NodeMessage::Live { id: OpenId(77), at: rv(3) }),
        flush(NodeMessage::NotMine(OpenId(78))),
        flush(NodeMessage::Left { id: OpenId(79), at: rv(2) }),
        flush(NodeMessage::TooOld(OpenId(u64::MAX))),
        delivery(5, 12),
        nothing(4, 5),
        nothing(9, 12),
        FromNode::Flush(vec![(number(), FlushEntry::Floor(rv(u64::MAX)))]),
    ];
    for message in &before {
        session.send(message).await;
        fixture.assert_healthy().await;
    }
    assert!(*fixture.frontier().borrow() < rv(1_000), "messages before the attach are ignored");
    assert_eq!(fixture.peers.sessions_lost(), 0);
    fixture.lifecycle.stop(StopCause::Requested);
}
