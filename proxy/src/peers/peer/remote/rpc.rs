//! Snapshot, log and count RPCs to a node, over the bulk connection.
//!
//! Each RPC has a bounded size and is read to its end immediately, so a slow client holds no stream open and
//! none of the connection's flow-control window.

use std::sync::Arc;
use std::time::Duration;

use tracing::debug;
use weir_core::message::{
    CountRequest, InterestEvent, LogRequest, ObjectCount, ShardReadError, SnapshotChunk, SnapshotRequest,
};
use weir_core::mirror::MirrorSpec;
use weir_core::object::ObjectSchema;
use weir_core::statement::Statement;
use weir_proto::read::{Count, CountResponse, List, ListResponse, Log, LogResponse};
use weir_proto::{ProtocolError, wire};
use weir_upstream::BoxError;

use super::RemoteMirror;
use crate::peers::peer::Peer;

/// The RPC timeout. The session's liveness check detects a hung node sooner.
const RPC_TIMEOUT: Duration = Duration::from_secs(10);

/// The node's own result, or an error of the transport or the encoding.
type RpcResult<T> = Result<Result<T, ShardReadError>, BoxError>;

impl RemoteMirror {
    pub(crate) async fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotChunk, ShardReadError> {
        self.call(|peer, spec| async move {
            let list = List::of(&self.id, request, spec.schema.table())?;
            let mut chunks = peer.bulk().await?.list(wire::List::from(&list)).await?.into_inner();
            let mut snapshot = SnapshotChunk { objects: Vec::new(), next: None };
            while let Some(chunk) = chunks.message().await? {
                match ListResponse::read(chunk, &ObjectSchema::identity())? {
                    ListResponse::Unanswered(error) => return Ok(Err(error)),
                    ListResponse::Chunk(SnapshotChunk { objects, next }) => {
                        snapshot.objects.extend(objects);
                        snapshot.next = next;
                    }
                }
                if snapshot.next.is_none() || snapshot.objects.len() >= request.max_objects {
                    return Ok(Ok(snapshot));
                }
            }
            // The stream ended early. The objects are usable only if a chunk gave the key to continue from.
            Ok(if snapshot.next.is_some() { Ok(snapshot) } else { Err(ShardReadError::Empty) })
        })
        .await
    }

    pub(crate) async fn log(&self, request: &LogRequest) -> Result<Statement<InterestEvent>, ShardReadError> {
        self.call(|peer, spec| async move {
            let log = Log::of(&self.id, request, spec.schema.table())?;
            let mut messages = peer.bulk().await?.log(wire::Log::from(&log)).await?.into_inner();
            let Some(first) = messages.message().await? else { return Ok(Err(ShardReadError::Empty)) };
            match LogResponse::read(first, &ObjectSchema::bare())? {
                LogResponse::Unanswered(error) => Ok(Err(error)),
                LogResponse::Statement { range, statement } => {
                    let is_requested = range.mirror == self.id && range.slots == request.slots;
                    if is_requested { Ok(Ok(statement)) } else { Err(ProtocolError::Invalid("range").into()) }
                }
            }
        })
        .await
    }

    pub(crate) async fn count(&self, request: &CountRequest) -> Result<ObjectCount, ShardReadError> {
        self.call(|peer, spec| async move {
            let count = Count::of(&self.id, request, spec.schema.table())?;
            let response = peer.bulk().await?.count(wire::Count::from(&count)).await?;
            Ok(match CountResponse::try_from(response.into_inner())? {
                CountResponse::Counted(count) => Ok(count),
                CountResponse::Unanswered(error) => Err(error),
            })
        })
        .await
    }

    /// Runs an RPC. A failure, a timeout or the loss of the session yields `Empty`, so that the caller tries
    /// another replica.
    async fn call<T, F: Future<Output = RpcResult<T>>>(
        &self,
        rpc: impl FnOnce(Arc<Peer>, Arc<MirrorSpec>) -> F,
    ) -> Result<T, ShardReadError> {
        let spec = self.spec.borrow().clone().ok_or(ShardReadError::Empty)?;
        let peer = self.peer.upgrade().ok_or(ShardReadError::Empty)?;
        let result = tokio::select! {
            biased;
            () = peer.session_lost() => return Err(ShardReadError::Empty),
            result = tokio::time::timeout(RPC_TIMEOUT, rpc(peer.clone(), spec)) => result,
        };
        result.map_err(|_| ShardReadError::Empty)?.unwrap_or_else(|error| {
            debug!(error = &*error as &dyn std::error::Error, resource = %self.id, "shard node request failed");
            Err(ShardReadError::Empty)
        })
    }
}
