//! The gRPC service of a shard node: sessions, snapshots, logs, counts and windows of this process's mirrors.
//! Each method validates the request, calls the mirror's shard and encodes the result; it decides nothing
//! itself.
//!
//! A read that the node cannot serve gets an `Error` response, never a gRPC error. An error status means
//! that the peer violated the protocol or is not authorized, or that the process is shutting down.

mod access;
mod batch;
mod bulk;
pub(crate) mod feed;
mod list;
pub(crate) mod liveness;
mod log;
pub(crate) mod metrics;
pub(crate) mod mirrors;
mod sender;
pub(crate) mod session;
mod snapshots;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use tonic::{Request, Response, Status, Streaming};
use weir_core::message::ShardReadError;
use weir_core::statement::SourceId;
use weir_core::{Checksum, MirrorId, SlotSet};
use weir_daemon::Lifecycle;
use weir_peer::Caller;
use weir_proto::limits::BATCH_BYTES;
use weir_proto::read::{
    ChecksumResponse, Count, CountCall, CountResponse, List, ListResponse, Log, LogResponse, MirrorWindow,
    WindowPoll, WindowRequest, Windows,
};
use weir_proto::wire::shard_server::Shard;
use weir_proto::{DemandReport, Encoded, wire};

use self::access::Method;
use self::bulk::BulkReadLimiter;
use self::list::ListReader;
use self::metrics::ShardServiceMetrics;
use self::mirrors::ServedMirrors;
use self::sender::{ResponseSender, ResponseStream, SendError};
use crate::host::HostedMirror;
use crate::shard::cell::StoreStatus;

/// Serves the mirrors of this process. Clones share the same state.
#[derive(Clone, Debug)]
pub struct ShardService(Arc<ShardServiceState>);

#[derive(Debug)]
struct ShardServiceState {
    mirrors: ServedMirrors,
    lifecycle: Lifecycle,
    metrics: ShardServiceMetrics,
    bulk: BulkReadLimiter,
    /// The last session id assigned. 0 is reserved for the in-process proxy.
    last_session_id: AtomicU64,
}

impl ShardService {
    /// Creates the service. Sessions and response streams run as tasks of `lifecycle` and end at shutdown.
    pub fn new(mirrors: ServedMirrors, lifecycle: Lifecycle, metrics: ShardServiceMetrics) -> Self {
        let bulk = BulkReadLimiter::default();
        Self(Arc::new(ShardServiceState {
            mirrors,
            lifecycle,
            metrics,
            bulk,
            last_session_id: AtomicU64::new(0),
        }))
    }
}

#[tonic::async_trait]
impl Shard for ShardService {
    type SessionStream = ResponseStream<Encoded<wire::FromNode>>;
    type ListStream = ResponseStream<wire::ListResponse>;
    type LogStream = ResponseStream<wire::LogResponse>;

    async fn session(
        &self,
        request: Request<Streaming<wire::ToNode>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        access::authorize(request.extensions(), Method::Session)?;
        let (sender, responses) = sender::channel(&self.0.lifecycle);
        let session = session::run(self.0.clone(), request.into_inner(), sender);
        self.0.lifecycle.spawn("session", session);
        Ok(Response::new(responses))
    }

    async fn list(&self, request: Request<wire::List>) -> Result<Response<Self::ListStream>, Status> {
        let caller = access::authorize(request.extensions(), Method::Read)?;
        let list = List::try_from(request.into_inner())?;
        let (sender, responses) = sender::channel(&self.0.lifecycle);
        self.0.metrics.lists.inc();
        match self.0.find(&list.range.mirror, &list.range.slots) {
            Err(reason) => sender.send_only((&ListResponse::Error(reason)).into()),
            Ok(hosted) => {
                let request = list.resolve(hosted.spec.schema.table())?;
                let reader = ListReader::new(&hosted.cell, request, BATCH_BYTES);
                let read = async move |sender: &_| list::stream(reader, sender).await;
                self.0.lifecycle.spawn("list", self.0.clone().stream_read(caller, sender, read));
            }
        }
        Ok(Response::new(responses))
    }

    async fn log(&self, request: Request<wire::Log>) -> Result<Response<Self::LogStream>, Status> {
        let caller = access::authorize(request.extensions(), Method::Read)?;
        let log = Log::try_from(request.into_inner())?;
        let (sender, responses) = sender::channel(&self.0.lifecycle);
        self.0.metrics.logs.inc();
        match self.0.find(&log.range.mirror, &log.range.slots) {
            Err(reason) => sender.send_only((&LogResponse::Error(reason)).into()),
            Ok(hosted) => {
                let request = log.resolve(hosted.spec.schema.table())?;
                let read = async move |sender: &_| log::stream(&hosted, request, sender).await;
                self.0.lifecycle.spawn("log", self.0.clone().stream_read(caller, sender, read));
            }
        }
        Ok(Response::new(responses))
    }

    async fn count(&self, request: Request<wire::Count>) -> Result<Response<wire::CountResponse>, Status> {
        let caller = access::authorize(request.extensions(), Method::Read)?;
        let count = match CountCall::from_request(request)? {
            CountCall::Objects(count) => count,
            CountCall::Checksum(count) => {
                return Ok(ChecksumResponse(self.0.checksum(caller, &count).await).to_response());
            }
        };
        let counted = match self.0.find(&count.range.mirror, &count.range.slots) {
            Ok(hosted) => {
                self.0.bulk.count(caller, &hosted.cell, count.resolve(hosted.spec.schema.table())?).await
            }
            Err(reason) => Err(reason),
        };
        let response = counted.map_or_else(CountResponse::Error, CountResponse::Counted);
        Ok(Response::new((&response).into()))
    }

    async fn window(&self, request: Request<wire::WindowRequest>) -> Result<Response<wire::Windows>, Status> {
        access::authorize(request.extensions(), Method::Read)?;
        if let Some(nodes) = self.0.mirrors.nodes()
            && let Some(poll) = WindowPoll::of(&request)
        {
            nodes.on_polled(poll);
        }
        if let Some(report) = DemandReport::of(&request) {
            self.0.mirrors.record_demand(report);
        }
        let WindowRequest(requested) = request.into_inner().try_into()?;
        let windows = self.0.windows(&requested);
        Ok(Response::new((&windows).into()))
    }
}

impl ShardServiceState {
    /// Runs a streamed read under a permit. The wait for the permit ends if the peer closes the stream or
    /// shutdown starts.
    async fn stream_read<T>(
        self: Arc<Self>,
        caller: Caller,
        sender: ResponseSender<T>,
        read: impl AsyncFnOnce(&ResponseSender<T>) -> Result<(), SendError>,
    ) {
        let _permit = tokio::select! {
            biased;
            () = sender.closed() => return,
            () = sender.stopping() => return sender.end(SendError::ShuttingDown.into()).await,
            permit = self.bulk.acquire(caller) => permit,
        };
        if let Err(error) = read(&sender).await {
            sender.end(error.into()).await;
        }
    }

    /// Looks up the mirror of a request. Fails unless this node has it and holds all the slots.
    fn find(&self, mirror: &MirrorId, slots: &SlotSet) -> Result<Arc<HostedMirror>, ShardReadError> {
        if !self.mirrors.slots().covers(slots) {
            return Err(ShardReadError::NotMine);
        }
        self.mirrors.hosted(mirror).ok_or(ShardReadError::Empty)
    }

    /// The checksum of all objects in the requested slots, which must be exactly the store's.
    async fn checksum(&self, caller: Caller, count: &Count) -> Result<Checksum, ShardReadError> {
        let hosted = self.find(&count.range.mirror, &count.range.slots)?;
        if count.range.slots != hosted.cell.slots() {
            return Err(ShardReadError::NotMine);
        }
        let _permit = self.bulk.acquire(caller).await;
        hosted.cell.checksum(count.history, count.at).await
    }

    /// The windows of the `requested` mirrors, or of all mirrors if it is empty.
    fn windows(&self, requested: &[MirrorId]) -> Windows {
        let hosted = match requested {
            [] => self.mirrors.all(),
            requested => requested.iter().filter_map(|mirror| self.mirrors.hosted(mirror)).collect(),
        };
        let mirrors = hosted.iter().map(|hosted| window(hosted)).collect();
        Windows { slots: self.mirrors.slots(), mirrors }
    }
}

fn window(hosted: &HostedMirror) -> MirrorWindow {
    let StoreStatus { history, source, window, writer } = hosted.cell.status();
    MirrorWindow {
        mirror: hosted.id().clone(),
        source: source.unwrap_or(SourceId(0)),
        window,
        history,
        writer,
    }
}
