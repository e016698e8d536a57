//! A scripted shard node on a real connection. Each session that the proxy opens is handed to the test.

pub(super) mod content;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};
use weir_core::SlotSet;
use weir_daemon::{Lifecycle, StopCause};
use weir_peer::members::NodeAddress;
use weir_peer::{PeerPort, PeerServer};
use weir_proto::session::{FromNode, ToNode};
use weir_proto::wire::feed_server::Feed;
use weir_proto::wire::liveness_server::Liveness;
use weir_proto::wire::shard_server::Shard;
use weir_proto::{Encoded, ProtocolRange, wire};

use self::content::{Content, Received};

/// A timeout that only a hung test reaches.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// A scripted node.
pub(super) struct Node {
    pub(super) address: NodeAddress,
    lifecycle: Lifecycle,
    sessions: Mutex<Option<mpsc::Receiver<Session>>>,
}

/// One session, from the node's side.
#[derive(Debug)]
pub(super) struct Session {
    received: Streaming<wire::ToNode>,
    sender: mpsc::Sender<Result<Encoded<wire::FromNode>, Status>>,
}

#[derive(Clone, Debug)]
struct Service {
    sessions: mpsc::Sender<Session>,
    content: Content,
}

impl Node {
    pub(super) fn start() -> Self {
        Self::holding(Content::default())
    }

    pub(super) fn holding(content: Content) -> Self {
        let lifecycle = Lifecycle::new();
        let port = PeerPort::bind("127.0.0.1:0".parse().unwrap(), None).unwrap();
        let address = port.local_address().into();
        let (sender, sessions) = mpsc::channel(16);
        let service = Service { sessions: sender, content };
        let server = PeerServer::new(service.clone(), service.clone(), service, lifecycle.clone());
        lifecycle.spawn("scripted node", server.run(port));
        Self { address, lifecycle, sessions: Mutex::new(Some(sessions)) }
    }

    /// Waits for the next session and its hello.
    pub(super) async fn session(&self) -> Session {
        let mut sessions = self.sessions.lock().take().expect("no concurrent calls");
        let session = timeout(TIMEOUT, sessions.recv()).await.expect("a session in time");
        *self.sessions.lock() = Some(sessions);
        let mut session = session.expect("the node runs");
        let ToNode::Hello(theirs) = session.receive().await else { panic!("hello comes first") };
        assert_eq!(theirs, ProtocolRange::OURS);
        session
    }

    /// The next session, welcomed.
    pub(super) async fn welcome(&self, slots: SlotSet) -> Session {
        let session = self.session().await;
        session.send(&welcome(slots)).await;
        session
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.lifecycle.stop(StopCause::Requested);
    }
}

pub(super) fn welcome(slots: SlotSet) -> FromNode {
    let protocol = ProtocolRange::OURS.agree(ProtocolRange::OURS).unwrap();
    FromNode::Welcome { protocol, slots }
}

impl Session {
    pub(super) async fn receive(&mut self) -> ToNode {
        let message = timeout(TIMEOUT, self.received.message()).await.expect("a message in time");
        message.unwrap().expect("the session goes on").try_into().unwrap()
    }

    pub(super) async fn send(&self, message: &FromNode) {
        self.send_encoded(Encoded::Message(message.into())).await;
    }

    /// Sends raw bytes, which need not be a valid message.
    pub(super) async fn send_bytes(&self, bytes: Vec<u8>) {
        self.send_encoded(Encoded::Bytes(bytes.into())).await;
    }

    async fn send_encoded(&self, message: Encoded<wire::FromNode>) {
        // The proxy may have disconnected.
        let _ = self.sender.send(Ok(message)).await;
    }

    /// Sends a heartbeat.
    pub(super) async fn heartbeat(&self) {
        self.send(&FromNode::Flush(Vec::new())).await;
    }

    /// Refuses the session.
    pub(super) async fn refuse(self, status: Status) {
        let _ = self.sender.send(Err(status)).await;
    }

    /// Waits until the proxy closes the session.
    pub(super) async fn closed(mut self) {
        let closed = async { while let Ok(Some(_)) = self.received.message().await {} };
        timeout(TIMEOUT, closed).await.expect("the proxy leaves in time");
    }
}

#[tonic::async_trait]
impl Shard for Service {
    type SessionStream = ResponseStream<Encoded<wire::FromNode>>;
    type ListStream = ResponseStream<wire::ListResponse>;
    type LogStream = ResponseStream<wire::LogResponse>;

    async fn session(
        &self,
        request: Request<Streaming<wire::ToNode>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let (sender, messages) = mpsc::channel(64);
        let session = Session { received: request.into_inner(), sender };
        self.sessions.send(session).await.map_err(|_| Status::unavailable("the test is over"))?;
        let messages =
            stream::unfold(messages, async |mut messages| Some((messages.recv().await?, messages)));
        Ok(Response::new(messages.boxed()))
    }

    async fn list(&self, request: Request<wire::List>) -> Result<Response<Self::ListStream>, Status> {
        let responses = stream::iter(self.content.respond(request.into_inner(), Received::List));
        let encoded = responses.map(|response| response.map(|response| wire::ListResponse::from(&response)));
        Ok(Response::new(encoded.boxed()))
    }

    async fn log(&self, _: Request<wire::Log>) -> Result<Response<Self::LogStream>, Status> {
        Err(Status::unimplemented("nothing is held"))
    }

    async fn count(&self, _: Request<wire::Count>) -> Result<Response<wire::CountResponse>, Status> {
        Err(Status::unimplemented("nothing is held"))
    }

    async fn window(&self, _: Request<wire::WindowRequest>) -> Result<Response<wire::Windows>, Status> {
        Err(Status::unimplemented("nothing is held"))
    }
}

#[tonic::async_trait]
impl Feed for Service {
    type SubscribeStream = ResponseStream<Encoded<wire::FeedResponse>>;

    async fn subscribe(
        &self,
        _: Request<wire::Subscribe>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        Err(Status::unimplemented("no feed"))
    }

    async fn prove(&self, _: Request<wire::Prove>) -> Result<Response<wire::Proof>, Status> {
        Err(Status::unimplemented("no feed"))
    }
}

#[tonic::async_trait]
impl Liveness for Service {
    async fn report(&self, _: Request<wire::ReportRequest>) -> Result<Response<wire::FeedReports>, Status> {
        Err(Status::unimplemented("no feed"))
    }
}

/// Polls until a condition holds.
pub(super) async fn until(description: &str, mut condition: impl FnMut() -> bool) {
    let waiting = async {
        let mut tick = tokio::time::interval(Duration::from_millis(2));
        while !condition() {
            tick.tick().await;
        }
    };
    timeout(TIMEOUT, waiting).await.unwrap_or_else(|_| panic!("timed out waiting until {description}"));
}

/// Creates peers that the test drives by hand.
pub(super) fn peers(shards: usize) -> (Arc<super::Peers>, Lifecycle) {
    let lifecycle = Lifecycle::new();
    let dialer = weir_peer::Dialer::new(None, lifecycle.clone());
    (Arc::new(super::Peers::new(dialer, lifecycle.clone(), shards)), lifecycle)
}
