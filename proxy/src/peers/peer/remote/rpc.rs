//! Snapshot, log and count RPCs to a node.
//!
//! A call on the bulk connection has a bounded size and is read immediately, so a slow client holds none of that
//! connection's flow-control window. Only a streamed snapshot waits for its client, on the connection for lists.

use std::sync::Arc;
use std::time::Duration;

use tracing::debug;
use weir_core::message::{
    CountRequest, InterestEvent, LogRequest, ObjectCount, ShardReadError, SnapshotChunk, SnapshotRequest,
};
use weir_core::mirror::MirrorSpec;
use weir_core::object::ObjectSchema;
use weir_core::statement::Statement;
use weir_peer::ListStream;
use weir_proto::read::{Count, CountResponse, EntryChunk, List, ListResponse, Log, LogResponse};
use weir_proto::{ProtocolError, wire};
use weir_upstream::BoxError;

use super::RemoteMirror;
use crate::peers::peer::Peer;

/// The RPC timeout. The session's liveness check detects a hung node sooner.
const RPC_TIMEOUT: Duration = Duration::from_secs(10);

/// Entries are valid only as the whole response to a request for them.
const UNEXPECTED_ENTRIES: ProtocolError = ProtocolError::Invalid("list_response.entries");

/// The node's own result, or an error of the transport or the encoding.
type RpcResult<T> = Result<Result<T, ShardReadError>, BoxError>;

/// The way in which a successful call counts towards its node's response time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Timing {
    RoundTrip,
    /// The call may need no round trip, so only a long duration counts.
    Buffered,
}

/// A chunk of a snapshot.
pub(crate) enum Chunk {
    Entries(EntryChunk),
    Objects(SnapshotChunk),
    /// No stream was available, so the node was not asked for entries.
    Unstreamed(SnapshotChunk),
}

impl RemoteMirror {
    /// Reads up to `request.max_objects` objects in one round trip.
    pub(crate) async fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotChunk, ShardReadError> {
        match self.entries(request, 0, usize::MAX).await? {
            Chunk::Objects(chunk) | Chunk::Unstreamed(chunk) => Ok(chunk),
            Chunk::Entries(_) => Err(ShardReadError::Empty),
        }
    }

    /// Reads up to `max_entries` entries in one round trip, or else up to `request.max_objects` objects. It stops
    /// reading objects once it has `max_bytes`.
    pub(crate) async fn entries(
        &self,
        request: &SnapshotRequest,
        max_entries: usize,
        max_bytes: usize,
    ) -> Result<Chunk, ShardReadError> {
        self.call(Timing::RoundTrip, |peer, spec| async move {
            let list = List { max_entries, ..List::of(&self.id, request, spec.schema.table())? };
            let Some(mut stream) = peer.snapshots().list(&list).await? else {
                let list = List { max_entries: 0, ..list };
                return Ok(Box::pin(list_by_call(&peer, &list, max_bytes)).await?.map(Chunk::Unstreamed));
            };
            let mut snapshot = SnapshotChunk { objects: Vec::new(), next: None };
            while let Some(response) = stream.message().await? {
                if snapshot.objects.is_empty()
                    && let ListResponse::Entries(chunk) = response
                {
                    return Ok(Ok(Chunk::Entries(chunk)));
                }
                if let Err(error) = append(&mut snapshot, response)? {
                    return Ok(Err(error));
                }
                if is_full(&snapshot, max_bytes) {
                    break;
                }
            }
            Ok(Ok(Chunk::Objects(snapshot)))
        })
        .await
    }

    /// Requests a snapshot that is read with [`Self::next_chunk`]. `None` if no stream is available.
    pub(crate) async fn stream_snapshot(
        &self,
        request: &SnapshotRequest,
    ) -> Result<Option<ListStream>, ShardReadError> {
        self.call(Timing::Buffered, |peer, spec| async move {
            let list = List::of(&self.id, request, spec.schema.table())?;
            let stream = peer.snapshots().list(&list).await?;
            Ok(Ok(stream))
        })
        .await
    }

    /// Reads the next chunk of a streamed snapshot.
    pub(crate) async fn next_chunk(&self, stream: &mut ListStream) -> Result<SnapshotChunk, ShardReadError> {
        self.call(Timing::Buffered, |_, _| async move {
            Ok(match stream.message().await? {
                Some(ListResponse::Chunk(chunk)) => Ok(chunk),
                Some(ListResponse::Entries(_)) => return Err(UNEXPECTED_ENTRIES.into()),
                Some(ListResponse::Error(error)) => Err(error),
                None => Err(ShardReadError::Empty),
            })
        })
        .await
    }

    pub(crate) async fn log(&self, request: &LogRequest) -> Result<Statement<InterestEvent>, ShardReadError> {
        self.call(Timing::RoundTrip, |peer, spec| async move {
            let log = Log::of(&self.id, request, spec.schema.table())?;
            let mut messages = peer.bulk().await?.log(wire::Log::from(&log)).await?.into_inner();
            let Some(first) = messages.message().await? else { return Ok(Err(ShardReadError::Empty)) };
            match LogResponse::read(first, &ObjectSchema::bare())? {
                LogResponse::Error(error) => Ok(Err(error)),
                LogResponse::Statement { range, statement } => {
                    let is_requested = range.mirror == self.id && range.slots == request.slots;
                    if is_requested { Ok(Ok(statement)) } else { Err(ProtocolError::Invalid("range").into()) }
                }
            }
        })
        .await
    }

    pub(crate) async fn count(&self, request: &CountRequest) -> Result<ObjectCount, ShardReadError> {
        self.call(Timing::RoundTrip, |peer, spec| async move {
            let count = Count::of(&self.id, request, spec.schema.table())?;
            let response = peer.bulk().await?.count(wire::Count::from(&count)).await?;
            Ok(match CountResponse::try_from(response.into_inner())? {
                CountResponse::Counted(count) => Ok(count),
                CountResponse::Error(error) => Err(error),
            })
        })
        .await
    }

    /// Runs an RPC. A failure, a timeout or a lost or silent session yields `Empty`, so that the caller tries
    /// another replica.
    async fn call<T, F: Future<Output = RpcResult<T>>>(
        &self,
        timing: Timing,
        rpc: impl FnOnce(Arc<Peer>, Arc<MirrorSpec>) -> F,
    ) -> Result<T, ShardReadError> {
        let spec = self.spec.borrow().clone().ok_or(ShardReadError::Empty)?;
        let peer = self.peer.upgrade().ok_or(ShardReadError::Empty)?;
        let mut timer = peer.response_time.start_call();
        let result = tokio::select! {
            biased;
            () = peer.until_unheard() => Err("the session is lost or silent".into()),
            result = tokio::time::timeout(RPC_TIMEOUT, rpc(peer.clone(), spec)) => {
                result.unwrap_or_else(|elapsed| Err(elapsed.into()))
            }
        };
        if timing == Timing::RoundTrip {
            timer.on_response();
        }
        result.unwrap_or_else(|error: BoxError| {
            timer.on_failure();
            debug!(error = &*error as &dyn std::error::Error, resource = %self.id, "shard node request failed");
            Err(ShardReadError::Empty)
        })
    }
}

/// Reads a bounded list with `Shard.List`.
async fn list_by_call(peer: &Peer, list: &List, max_bytes: usize) -> RpcResult<SnapshotChunk> {
    let mut messages = peer.bulk().await?.list(wire::List::from(list)).await?.into_inner();
    let mut snapshot = SnapshotChunk { objects: Vec::new(), next: None };
    while let Some(message) = messages.message().await? {
        let response = ListResponse::read_shared(message, &ObjectSchema::identity())?;
        if let Err(error) = append(&mut snapshot, response)? {
            return Ok(Err(error));
        }
        if snapshot.next.is_none()
            || snapshot.objects.len() >= list.max_objects
            || is_full(&snapshot, max_bytes)
        {
            return Ok(Ok(snapshot));
        }
    }
    // The stream ended early. The objects are usable only if a chunk gave the key to continue from.
    Ok(if snapshot.next.is_some() { Ok(snapshot) } else { Err(ShardReadError::Empty) })
}

/// Whether a chunk that more objects follow has `max_bytes`.
fn is_full(chunk: &SnapshotChunk, max_bytes: usize) -> bool {
    chunk.next.is_some()
        && chunk.objects.iter().map(|object| object.bytes().len()).sum::<usize>() >= max_bytes
}

/// Adds a message to the part of a snapshot that has been read.
fn append(snapshot: &mut SnapshotChunk, response: ListResponse) -> RpcResult<()> {
    match response {
        ListResponse::Error(error) => Ok(Err(error)),
        ListResponse::Entries(_) => Err(UNEXPECTED_ENTRIES.into()),
        ListResponse::Chunk(SnapshotChunk { objects, next }) => {
            snapshot.objects.extend(objects);
            snapshot.next = next;
            Ok(Ok(()))
        }
    }
}
