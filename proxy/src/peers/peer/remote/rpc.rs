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
use weir_core::object::ObjectSchema;
use weir_core::statement::Statement;
use weir_proto::read::{Count, CountResponse, List, ListResponse, Log, LogResponse};
use weir_proto::{ProtocolError, wire};

use super::RemoteMirror;
use crate::peers::peer::Peer;

/// The RPC timeout. The session's liveness check detects a hung node sooner.
const RPC_TIMEOUT: Duration = Duration::from_secs(10);

// === impl RemoteMirror ===

impl RemoteMirror {
    pub(crate) async fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotChunk, ShardReadError> {
        let spec = self.spec.borrow().clone().ok_or(ShardReadError::Empty)?;
        let list = List::of(&self.id, request, spec.schema.table()).map_err(|error| self.on_error(&error))?;
        self.with_timeout(async {
            let mut client = self.peer()?.bulk().await.map_err(|error| self.on_error(&error))?;
            let response =
                client.list(wire::List::from(&list)).await.map_err(|error| self.on_error(&error))?;
            let mut chunks = response.into_inner();
            let mut snapshot = SnapshotChunk { objects: Vec::new(), next: None };
            while let Some(chunk) = chunks.message().await.map_err(|error| self.on_error(&error))? {
                let chunk = ListResponse::read(chunk, &ObjectSchema::identity())
                    .map_err(|error| self.on_error(&error))?;
                match chunk {
                    ListResponse::Unanswered(unanswered) => return Err(unanswered),
                    ListResponse::Chunk(SnapshotChunk { objects, next }) => {
                        snapshot.objects.extend(objects);
                        snapshot.next = next;
                    }
                }
                if snapshot.next.is_none() || snapshot.objects.len() >= request.max_objects {
                    return Ok(snapshot);
                }
            }
            // The stream ended early. The objects are usable only if a chunk gave the key to continue from.
            if snapshot.next.is_some() { Ok(snapshot) } else { Err(ShardReadError::Empty) }
        })
        .await
    }

    pub(crate) async fn log(&self, request: &LogRequest) -> Result<Statement<InterestEvent>, ShardReadError> {
        let spec = self.spec.borrow().clone().ok_or(ShardReadError::Empty)?;
        let log = Log::of(&self.id, request, spec.schema.table()).map_err(|error| self.on_error(&error))?;
        self.with_timeout(async {
            let mut client = self.peer()?.bulk().await.map_err(|error| self.on_error(&error))?;
            let response = client.log(wire::Log::from(&log)).await.map_err(|error| self.on_error(&error))?;
            let first = response.into_inner().message().await.map_err(|error| self.on_error(&error))?;
            let first = first.ok_or(ShardReadError::Empty)?;
            match LogResponse::read(first, &ObjectSchema::bare()).map_err(|error| self.on_error(&error))? {
                LogResponse::Unanswered(unanswered) => Err(unanswered),
                LogResponse::Statement { range, statement } => {
                    let is_requested = range.mirror == self.id && range.slots == request.slots;
                    if is_requested {
                        Ok(statement)
                    } else {
                        Err(self.on_error(&ProtocolError::Invalid("range")))
                    }
                }
            }
        })
        .await
    }

    pub(crate) async fn count(&self, request: &CountRequest) -> Result<ObjectCount, ShardReadError> {
        let spec = self.spec.borrow().clone().ok_or(ShardReadError::Empty)?;
        let count =
            Count::of(&self.id, request, spec.schema.table()).map_err(|error| self.on_error(&error))?;
        self.with_timeout(async {
            let mut client = self.peer()?.bulk().await.map_err(|error| self.on_error(&error))?;
            let response =
                client.count(wire::Count::from(&count)).await.map_err(|error| self.on_error(&error))?;
            match CountResponse::try_from(response.into_inner()).map_err(|error| self.on_error(&error))? {
                CountResponse::Counted(counted) => Ok(counted),
                CountResponse::Unanswered(unanswered) => Err(unanswered),
            }
        })
        .await
    }

    fn peer(&self) -> Result<Arc<Peer>, ShardReadError> {
        self.peer.upgrade().ok_or(ShardReadError::Empty)
    }

    /// Runs an RPC with a timeout, and fails it if the session is lost.
    async fn with_timeout<T>(
        &self,
        response: impl Future<Output = Result<T, ShardReadError>>,
    ) -> Result<T, ShardReadError> {
        let peer = self.peer()?;
        tokio::select! {
            biased;
            () = peer.session_lost() => Err(ShardReadError::Empty),
            response = tokio::time::timeout(RPC_TIMEOUT, response) => response.unwrap_or(Err(ShardReadError::Empty)),
        }
    }

    /// Logs an RPC error and maps it to `Empty`, so that the caller tries another replica.
    fn on_error(&self, error: &(dyn std::error::Error + 'static)) -> ShardReadError {
        debug!(error, resource = %self.id, "shard node request failed");
        ShardReadError::Empty
    }
}
