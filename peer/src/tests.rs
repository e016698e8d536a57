//! Fixtures for the peer transport tests, which use real loopback sockets. The services are a test double
//! that records its callers, so an empty record means that nothing was served.

mod admission;
mod chains;
mod dialing;
mod hostile;
mod mismatch;
mod reload;
mod snapshots;

use std::fs;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use hyper::body::Incoming;
use tonic::codegen::tokio_stream::Stream;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming, async_trait};
use weir_core::message::SnapshotChunk;
use weir_daemon::Lifecycle;
use weir_proto::Encoded;
use weir_proto::read::ListResponse;
use weir_proto::wire::feed_server::Feed;
use weir_proto::wire::liveness_server::Liveness;
use weir_proto::wire::shard_client::ShardClient;
use weir_proto::wire::shard_server::Shard;
use weir_proto::wire::{
    Count, CountResponse, FeedReports, FeedResponse, FromNode, List, Log, LogResponse, Proof, Prove,
    ReportRequest, Subscribe, ToNode, WindowRequest, Windows,
};

use crate::certs::{PeerCa, PeerIdentity};
use crate::{Caller, Dialer, EncodedMessages, PeerFiles, PeerPort, PeerServer, PeerTls, SnapshotService};

/// A generous timeout. An operation that exceeds it is hanging.
const TIMEOUT: Duration = Duration::from_secs(30);

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// A temporary directory that is removed on drop.
pub(crate) struct TempDirectory(PathBuf);

/// Records the callers of `Window`. A `Subscribe` stream stays silent until shutdown; a `List` stream never
/// ends.
#[derive(Clone)]
struct FakeService {
    callers: Arc<Mutex<Vec<Option<Caller>>>>,
    /// Sent to every caller of `Snapshots.Read`, whose call then ends.
    chunks: Vec<SnapshotChunk>,
    lifecycle: Lifecycle,
}

/// A peer server running the test double.
struct Node {
    address: SocketAddr,
    service: FakeService,
}

impl TempDirectory {
    pub(crate) fn new() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("weir-peer-{}-{number}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Writes the CA, certificate and key, replacing any existing files.
    fn write_files(&self, ca_pem: &str, identity: &PeerIdentity) -> PeerFiles {
        let path = |name| self.0.join(name);
        let files = PeerFiles { ca: path("ca.crt"), certificate: path("tls.crt"), key: path("tls.key") };
        fs::write(&files.ca, ca_pem).unwrap();
        fs::write(&files.certificate, &identity.certificate_pem).unwrap();
        fs::write(&files.key, &identity.key_pem).unwrap();
        files
    }
}

impl Drop for TempDirectory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl FakeService {
    fn callers(&self) -> Vec<Option<Caller>> {
        self.callers.lock().unwrap().clone()
    }
}

#[async_trait]
impl Feed for FakeService {
    type SubscribeStream = ResponseStream<Encoded<FeedResponse>>;

    async fn subscribe(&self, _: Request<Subscribe>) -> Result<Response<Self::SubscribeStream>, Status> {
        let stop = self.lifecycle.token().clone().cancelled_owned();
        Ok(Response::new(stream::pending().take_until(stop).boxed()))
    }

    async fn prove(&self, _: Request<Prove>) -> Result<Response<Proof>, Status> {
        Ok(Response::new(Proof { revision: 7, ..Proof::default() }))
    }
}

#[async_trait]
impl Shard for FakeService {
    type SessionStream = ResponseStream<Encoded<FromNode>>;
    type ListStream = ResponseStream<weir_proto::wire::ListResponse>;
    type LogStream = ResponseStream<LogResponse>;

    async fn session(&self, _: Request<Streaming<ToNode>>) -> Result<Response<Self::SessionStream>, Status> {
        Ok(Response::new(stream::pending().boxed()))
    }

    async fn list(&self, _: Request<List>) -> Result<Response<Self::ListStream>, Status> {
        Ok(Response::new(stream::pending().boxed()))
    }

    async fn log(&self, _: Request<Log>) -> Result<Response<Self::LogStream>, Status> {
        Ok(Response::new(stream::empty().boxed()))
    }

    async fn count(&self, _: Request<Count>) -> Result<Response<CountResponse>, Status> {
        Ok(Response::new(CountResponse::default()))
    }

    async fn window(&self, request: Request<WindowRequest>) -> Result<Response<Windows>, Status> {
        self.callers.lock().unwrap().push(Caller::of(request.extensions()));
        Ok(Response::new(Windows::default()))
    }
}

#[async_trait]
impl Liveness for FakeService {
    async fn report(&self, _: Request<ReportRequest>) -> Result<Response<FeedReports>, Status> {
        Ok(Response::new(FeedReports::default()))
    }
}

impl SnapshotService for FakeService {
    fn read(&self, _: http::Request<Incoming>) -> Result<EncodedMessages, Status> {
        let encode = |chunk: SnapshotChunk| Ok(ListResponse::Chunk(chunk).encode_shared());
        Ok(stream::iter(self.chunks.clone()).map(encode).boxed())
    }
}

impl Node {
    fn start(tls: Option<PeerTls>) -> Self {
        Self::start_at((Ipv4Addr::LOCALHOST, 0).into(), tls)
    }

    fn start_at(address: SocketAddr, tls: Option<PeerTls>) -> Self {
        let port = PeerPort::bind(address, tls).unwrap();
        let lifecycle = Lifecycle::new();
        let service =
            FakeService { callers: Arc::default(), chunks: Vec::new(), lifecycle: lifecycle.clone() };
        let node = Self { address: port.local_address(), service: service.clone() };
        lifecycle.spawn_critical(
            "peers",
            PeerServer::new(service.clone(), service.clone(), service, lifecycle.clone()).run(port),
        );
        node
    }

    fn address(&self) -> String {
        self.address.to_string()
    }

    fn lifecycle(&self) -> &Lifecycle {
        &self.service.lifecycle
    }
}

/// Loads a peer TLS configuration from temporary files, which are then removed.
fn tls(ca: &PeerCa, identity: &PeerIdentity) -> PeerTls {
    PeerTls::from_files(TempDirectory::new().write_files(ca.pem(), identity)).unwrap()
}

fn dialer(tls: PeerTls) -> Dialer {
    Dialer::new(Some(tls), Lifecycle::new())
}

async fn call(channel: &Channel) -> Result<(), Status> {
    let call_result = ShardClient::new(channel.clone()).window(WindowRequest::default()).await;
    call_result.map(|_| ())
}

async fn with_timeout<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(TIMEOUT, future).await.expect("timed out")
}

/// Polls `condition`, yielding in between. Panics after `TIMEOUT`.
async fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let start = tokio::time::Instant::now();
    while !condition() {
        assert!(start.elapsed() < TIMEOUT, "timed out waiting until {description}");
        tokio::task::yield_now().await;
    }
}
