//! The proxy's link to one node of a mirror, in this process or over a session. Both deliver the same
//! messages in the same order, and a disconnected node appears empty.
//!
//! Remote calls are boxed, because their futures take kilobytes that every request would otherwise carry.

use std::sync::{Arc, OnceLock};

use tokio::sync::Notify;
use weir_core::interest::{Interest, Scope};
use weir_core::message::{
    CountRequest, InterestEvent, LogRequest, ObjectCount, ShardReadError, SnapshotChunk, SnapshotRequest,
    SnapshotStart, ToNode,
};
use weir_core::statement::Statement;
use weir_core::{History, Object, ObjectKey, ResourceVersion, SlotSet, SourceId};
use weir_shard_node::{HEARTBEAT_INTERVAL, Outbox, SessionId, ShardCell};

use crate::peers::LIVENESS_INTERVAL;
use crate::peers::peer::Peer;
use crate::peers::peer::remote::{RemoteMirror, ReplicaStatus, SessionEvent};

// A healthy node is heard in every step of the liveness check.
const _: () = assert!(HEARTBEAT_INTERVAL.as_millis() < LIVENESS_INTERVAL.as_millis());

/// The proxy's session ID on a local node.
const SESSION: SessionId = SessionId(0);

/// A link to one node of a mirror.
#[derive(Clone, Debug)]
pub enum Link {
    /// In this process.
    Local(LocalLink),
    /// In another process.
    Remote(Arc<RemoteMirror>),
}

/// A node in this process, and its message queue for the proxy.
#[derive(Clone, Debug)]
pub struct LocalLink {
    cell: Arc<ShardCell>,
    outbox: Arc<OnceLock<Arc<Outbox>>>,
}

impl Link {
    /// Creates a link to a node in this process.
    pub(crate) fn local(cell: Arc<ShardCell>) -> Self {
        Self::Local(LocalLink { cell, outbox: Arc::default() })
    }

    /// Whether the node is in this process.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self, Self::Local(_))
    }

    /// The remote node. `None` if the node is in this process, or has been removed.
    pub(crate) fn peer(&self) -> Option<Arc<Peer>> {
        match self {
            Self::Local(_) => None,
            Self::Remote(mirror) => mirror.peer.upgrade(),
        }
    }

    /// The slots and revisions that the node can serve. `None` while it is empty or disconnected.
    pub fn status(&self) -> Option<ReplicaStatus> {
        match self {
            Self::Local(LocalLink { cell, .. }) => {
                let (history, window) = cell.history_and_window()?;
                Some(ReplicaStatus { slots: cell.slots(), history, window })
            }
            Self::Remote(mirror) => mirror.status(),
        }
    }

    /// Whether the node has content for all of `slots`. A local node with other slots is not locked for this.
    pub(crate) fn serves(&self, slots: &SlotSet) -> bool {
        match self {
            Self::Local(LocalLink { cell, .. }) => cell.slots().covers(slots) && cell.window().is_some(),
            Self::Remote(mirror) => mirror.status().is_some_and(|status| status.slots.covers(slots)),
        }
    }

    /// The upstream connection that last advanced the node. Zero after a list.
    pub(crate) fn source(&self) -> SourceId {
        match self {
            Self::Local(link) => link.cell.status().source.unwrap_or(SourceId(0)),
            Self::Remote(mirror) => mirror.source(),
        }
    }

    /// Takes the node's pending messages. `wake` is notified when there are more.
    pub(crate) fn take(&self, wake: &Arc<Notify>) -> Vec<SessionEvent> {
        match self {
            Self::Local(link) => link.take(wake),
            Self::Remote(mirror) => mirror.take(),
        }
    }

    /// Sends a session message. It is dropped if the node is disconnected.
    pub(crate) fn send(&self, message: ToNode) {
        match self {
            Self::Local(LocalLink { cell, .. }) => cell.on_session(SESSION, message),
            Self::Remote(mirror) => mirror.send(message),
        }
    }

    /// Tells a remote node that a caller is waiting for it to reach `at`. A local node reports progress
    /// immediately anyway.
    pub(crate) fn reach(&self, at: ResourceVersion) {
        if let Self::Remote(mirror) = self {
            mirror.reach(at);
        }
    }

    /// Reads a chunk of a snapshot.
    pub(crate) async fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotChunk, ShardReadError> {
        match self {
            Self::Local(LocalLink { cell, .. }) => cell.snapshot(request),
            Self::Remote(mirror) => Box::pin(mirror.snapshot(request)).await,
        }
    }

    /// Reads one object at `at`, if it is in `slots`.
    pub(crate) async fn get_object(
        &self,
        history: History,
        slots: &SlotSet,
        key: &ObjectKey,
        at: ResourceVersion,
    ) -> Result<Option<Arc<Object>>, ShardReadError> {
        let mirror = match self {
            Self::Local(LocalLink { cell, .. }) => return cell.get(history, key, at),
            Self::Remote(mirror) => mirror,
        };
        let namespace = Some(key.namespace()).filter(|namespace| !namespace.is_empty());
        let scope = Scope { namespace: namespace.map(Arc::from), name: Some(key.name().into()) };
        let request = SnapshotRequest {
            history,
            interest: Arc::new(Interest::all_of(scope)),
            slots: *slots,
            at,
            from: Some(SnapshotStart::At(key.as_str().into())),
            max_objects: 1,
        };
        let found = Box::pin(mirror.snapshot(&request)).await?.objects;
        Ok(found.into_iter().find(|object| object.key() == key))
    }

    /// Reads a chunk of an interest's log. A long scan waits for its turn, also on a local node.
    pub(crate) async fn log(&self, request: &LogRequest) -> Result<Statement<InterestEvent>, ShardReadError> {
        match self {
            Self::Local(LocalLink { cell, .. }) => cell.read_log(request, usize::MAX).await,
            Self::Remote(mirror) => Box::pin(mirror.log(request)).await,
        }
    }

    /// Counts the objects of an interest at a revision.
    pub(crate) async fn count(&self, request: CountRequest) -> Result<ObjectCount, ShardReadError> {
        match self {
            Self::Local(LocalLink { cell, .. }) => cell.count(request),
            Self::Remote(mirror) => Box::pin(mirror.count(&request)).await,
        }
    }
}

impl LocalLink {
    fn take(&self, wake: &Arc<Notify>) -> Vec<SessionEvent> {
        let mut events = Vec::new();
        let outbox = self.outbox.get_or_init(|| {
            events.push(SessionEvent::Up(self.cell.slots()));
            self.cell.attach(SESSION, wake.clone().into())
        });
        events.extend(outbox.take().into_iter().map(SessionEvent::Node));
        events
    }
}
