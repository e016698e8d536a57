//! Test fixtures: a service over small mirrors, and a peer that acts as a proxy through the gRPC client, with
//! or without a socket.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tonic::{Request, Status, Streaming};
use weir_core::interest::Interest;
use weir_core::message::{Change, Credit, FeedMessage, ListChunk, ListId, Open as CoreOpen, OpenId};
use weir_core::mirror::{BookmarkTemplate, JsonForm, MirrorFacts, MirrorSpec};
use weir_core::object::ObjectSchema;
use weir_core::statement::{SourceId, Statement};
use weir_core::{MirrorId, Object, SlotSet, WindowBounds};
use weir_daemon::Lifecycle;
use weir_peer::Caller;
use weir_proto::session::{Attached, FlushEntry, FromNode, MirrorNumber, Open, Registration, ToNode};
use weir_proto::wire::shard_client::ShardClient;
use weir_proto::wire::shard_server::ShardServer;
use weir_proto::{Encoded, ProtocolRange, wire};

use super::ShardService;
use super::metrics::ShardServiceMetrics;
use super::mirrors::ServedMirrors;
use super::mirrors::fixed::FixedMirrors;
use crate::host::HostedMirror;
use crate::shard::cell::ShardCell;
use crate::testing::{rv, table};

/// The timeout of every response, by the test's clock.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) type Client = ShardClient<ShardServer<ShardService>>;

/// A service and its dependencies.
pub(super) struct TestNode {
    pub(super) mirrors: FixedMirrors,
    pub(super) lifecycle: Lifecycle,
    pub(super) metrics: ShardServiceMetrics,
    pub(super) service: ShardService,
}

/// A mirror and the sender of its facts.
pub(super) struct TestMirror {
    pub(super) hosted: Arc<HostedMirror>,
    pub(super) facts: watch::Sender<Option<Arc<MirrorFacts>>>,
}

/// The proxy's end of a session.
pub(super) struct TestPeer {
    requests: mpsc::Sender<wire::ToNode>,
    responses: Streaming<Encoded<wire::FromNode>>,
    parts: VecDeque<(MirrorNumber, FlushEntry)>,
}

/// Builds a request from this caller.
pub(super) fn request_from<T>(caller: Caller, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(caller);
    request
}

pub(super) fn mirror_id(plural: &str) -> MirrorId {
    MirrorId::json("", "v1", plural)
}

pub(super) fn facts(list_kind: &str) -> Arc<MirrorFacts> {
    let bookmark = BookmarkTemplate::composed(&spec("pods"));
    Arc::new(MirrorFacts {
        list_kind: list_kind.into(),
        warnings: Vec::new(),
        has_unknown_list_fields: false,
        bookmark,
    })
}

/// A spec for any resource name. The objects are always pods.
pub(super) fn spec(plural: &str) -> MirrorSpec {
    MirrorSpec {
        id: mirror_id(plural),
        kind: "Pod".into(),
        is_namespaced: true,
        form: JsonForm::BuiltIn,
        schema: Arc::new(schema()),
    }
}

pub(super) fn schema() -> ObjectSchema {
    ObjectSchema::new(table()).unwrap()
}

impl TestNode {
    /// Creates a service without mirrors.
    pub(super) fn new(slots: SlotSet) -> Self {
        let mirrors = FixedMirrors::new(slots);
        let lifecycle = Lifecycle::new();
        let metrics = ShardServiceMetrics::default();
        let service =
            ShardService::new(ServedMirrors::fixed(mirrors.clone()), lifecycle.clone(), metrics.clone());
        Self { mirrors, lifecycle, metrics, service }
    }

    /// Creates a service with one mirror that has listed `objects` at revision 10.
    pub(super) fn with_pods(objects: Vec<Arc<Object>>) -> (Self, TestMirror) {
        let node = Self::new(SlotSet::ALL);
        let pods = node.mirror("pods", 1);
        pods.list(10, objects);
        (node, pods)
    }

    /// Adds an empty mirror with this number.
    pub(super) fn mirror(&self, plural: &str, number: u32) -> TestMirror {
        self.mirror_with_bounds(plural, number, WindowBounds::default())
    }

    pub(super) fn mirror_with_bounds(&self, plural: &str, number: u32, bounds: WindowBounds) -> TestMirror {
        let facts = watch::Sender::new(None);
        let hosted = self.mirrors.insert(HostedMirror {
            number: MirrorNumber::new(number).unwrap(),
            spec: Arc::new(spec(plural)),
            facts: facts.subscribe(),
            cell: Arc::new(ShardCell::new(self.mirrors.slots(), bounds)),
        });
        TestMirror { hosted, facts }
    }

    pub(super) fn client(&self) -> Client {
        ShardClient::new(ShardServer::new(self.service.clone()))
    }

    /// Opens a session without sending `Hello`.
    pub(super) async fn session_without_hello(&self, caller: Caller) -> Result<TestPeer, Status> {
        let (requests, mut receiver) = mpsc::channel(10_000);
        let stream = futures_util::stream::poll_fn(move |context| receiver.poll_recv(context));
        let responses = self.client().session(request_from(caller, stream)).await?.into_inner();
        Ok(TestPeer::new(requests, responses))
    }

    pub(super) async fn session(&self) -> TestPeer {
        let mut peer = self.session_without_hello(Caller::Proxy).await.unwrap();
        peer.send(&ToNode::Hello(ProtocolRange::OURS)).await;
        let FromNode::Welcome { slots, .. } = peer.next().await.unwrap() else { panic!("no welcome") };
        assert_eq!(slots, self.mirrors.slots());
        peer
    }

    /// Opens a session, attaches a mirror and consumes its initial messages.
    pub(super) async fn session_with(&self, plural: &str) -> (TestPeer, MirrorNumber) {
        let mut peer = self.session().await;
        let number = peer.attach(plural).await.mirror;
        for expected in ["history", "frontier"] {
            let (_, FlushEntry::Node(_)) = peer.next_part().await else { panic!("no {expected}") };
        }
        let (_, FlushEntry::Floor(_)) = peer.next_part().await else { panic!("no floor") };
        (peer, number)
    }
}

impl TestMirror {
    pub(super) fn cell(&self) -> &ShardCell {
        &self.hosted.cell
    }

    pub(super) fn list(&self, at: u64, objects: Vec<Arc<Object>>) {
        let chunk = ListChunk { list: ListId(at), at: rv(at), seq: 0, is_last: true, objects };
        self.apply(FeedMessage::List(chunk));
    }

    pub(super) fn apply_statement(&self, after: u64, to: u64, changes: Vec<Change>) {
        let statement = Statement::new(SourceId(7), rv(after), rv(to), changes).unwrap();
        self.apply(FeedMessage::Statement(statement));
    }

    pub(super) fn apply(&self, message: FeedMessage) {
        self.cell().on_feed(message, Duration::ZERO).unwrap();
    }
}

impl TestPeer {
    pub(super) fn new(
        requests: mpsc::Sender<wire::ToNode>,
        responses: Streaming<Encoded<wire::FromNode>>,
    ) -> Self {
        Self { requests, responses, parts: VecDeque::new() }
    }

    pub(super) async fn send(&self, message: &ToNode) {
        self.send_wire(message.into()).await;
    }

    pub(super) async fn send_wire(&self, message: wire::ToNode) {
        // This fails if the node has ended the session.
        let _ = self.requests.send(message).await;
    }

    pub(super) async fn attach(&mut self, plural: &str) -> Attached {
        self.send(&ToNode::Attach(mirror_id(plural))).await;
        loop {
            match self.next().await.unwrap() {
                FromNode::Attached(attached) => return attached,
                FromNode::Flush(parts) => self.parts.extend(parts),
                other => panic!("{other:?}"),
            }
        }
    }

    pub(super) async fn open(&self, mirror: MirrorNumber, id: u64, credit: u32) {
        let open = open(mirror, id, Interest::everything(), SlotSet::ALL, credit);
        self.send(&ToNode::Open(open)).await;
    }

    pub(super) async fn credit(&self, mirror: MirrorNumber, id: u64, more: u32) {
        self.send(&ToNode::Credit(registration(mirror, id), Credit(more))).await;
    }

    pub(super) async fn close(&self, mirror: MirrorNumber, id: u64) {
        self.send(&ToNode::Close(registration(mirror, id))).await;
    }

    /// The next message of any kind.
    pub(super) async fn next(&mut self) -> Result<FromNode, Status> {
        let message = self.next_wire().await?.ok_or_else(|| Status::ok("the session has ended"))?;
        Ok(FromNode::read(message, &schema()).unwrap())
    }

    pub(super) async fn next_wire(&mut self) -> Result<Option<wire::FromNode>, Status> {
        let message = tokio::time::timeout(RESPONSE_TIMEOUT, self.responses.message())
            .await
            .expect("the node responds in time")?;
        Ok(message.map(|message| message.open().unwrap()))
    }

    /// The next part of a flush, skipping heartbeats.
    pub(super) async fn next_part(&mut self) -> (MirrorNumber, FlushEntry) {
        loop {
            if let Some(part) = self.parts.pop_front() {
                return part;
            }
            match self.next().await.unwrap() {
                FromNode::Flush(parts) => self.parts.extend(parts),
                other => panic!("{other:?}"),
            }
        }
    }

    /// The next part of a flush, formatted by `summarize`.
    pub(super) async fn next_summary(&mut self) -> String {
        summarize(&self.next_part().await.1)
    }

    /// The status that ends the session, skipping all earlier messages.
    pub(super) async fn end(&mut self) -> Status {
        loop {
            if let Err(status) = self.next().await {
                return status;
            }
        }
    }
}

pub(super) fn open(mirror: MirrorNumber, id: u64, interest: Interest, slots: SlotSet, credit: u32) -> Open {
    let open = CoreOpen { id: OpenId(id), interest: Arc::new(interest), slots, credit: Credit(credit) };
    Open::of(mirror, &open, &table()).unwrap()
}

pub(super) fn registration(mirror: MirrorNumber, id: u64) -> Registration {
    Registration { mirror, id: OpenId(id) }
}

/// Formats a part of a flush compactly.
pub(super) fn summarize(part: &FlushEntry) -> String {
    use weir_core::message::FromNode as Message;
    match part {
        FlushEntry::Node(Message::Statement(statement)) => {
            let events = statement.events().iter().map(|delivery| {
                let tags: Vec<_> =
                    delivery.tags.iter().map(|(id, kind)| format!("{kind:?}->{}", id.0)).collect();
                format!(" {}:{}", delivery.rv, tags.join(","))
            });
            format!("({}, {}]{}", statement.after(), statement.to(), events.collect::<String>())
        }
        FlushEntry::Node(Message::Live { id, at }) => format!("live {} at {at}", id.0),
        FlushEntry::Node(Message::NotMine(id)) => format!("not mine {}", id.0),
        FlushEntry::Node(Message::Left { id, at }) => format!("left {} at {at}", id.0),
        FlushEntry::Node(Message::TooOld(id)) => format!("too old {}", id.0),
        FlushEntry::Node(Message::Restored { highest, history }) => {
            format!("restored {highest} to {}", history.get())
        }
        FlushEntry::Node(Message::History(history)) => format!("history {}", history.get()),
        FlushEntry::Node(Message::Named { id, edit, at }) => {
            format!("named {} by {} at {at}", id.0, edit.get())
        }
        FlushEntry::Floor(floor) => format!("floor {floor}"),
    }
}
