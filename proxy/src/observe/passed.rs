//! The passed requests by their exact cause, which is in no header and no metric.

use std::sync::Arc;

use crate::passthrough::PassReason;

/// The decision to pass a request through. The step that makes it names the cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pass {
    /// The reason in `Weir-Answered-By` and in the metrics.
    pub(crate) reason: PassReason,
    /// `None` if the reason says it all.
    pub(crate) cause: Option<PassCause>,
}

/// A cause that is more exact than its [`PassReason`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PassCause {
    /// The resource is Events.
    NeverMirrored,
    /// The resource is mirrored only if it is named.
    ExcludedByDefault,
    /// `--mirror` names other resources.
    NotNamed,
    /// The resource cannot be mirrored.
    Unsupported,
    /// Upstream does not serve the resource.
    Absent,
    /// The mirror's last start failed, and is retried.
    StartFailed,
    /// Upstream does not let weir read the resource.
    Forbidden,
    /// The shard nodes refuse the resource.
    RefusedByNodes,
    /// The mirror exceeds a memory limit.
    TooLarge,
    /// The process is at its memory limit.
    MemoryPressure,
    /// A shard has no node.
    MissingShard,
    /// A get or a single list found no mirror of whole objects in JSON.
    NoJsonMirror,
    /// A get or a single list found no mirror of whole objects in protobuf.
    NoProtobufMirror,
    /// A get or a single list found no mirror of metadata.
    NoMetadataMirror,
    /// A get or a single list found no mirror of Tables.
    NoTableMirror,
    /// No mirror holds the requested Table.
    Table,
    /// The query has a parameter that weir does not know.
    UnknownParameter,
    /// A get without a resourceVersion shared no probe.
    ConsistentGet,
    /// A small list went upstream instead of waiting for a proof.
    DirectRead,
    /// The mirror is stale.
    StaleMirror,
    /// The request has no credential that weir accepts.
    NoCredential,
    /// The request impersonates a user.
    Impersonation,
    /// The access review denied the read.
    Denied,
    /// The access review was still under way.
    SlowReview,
    /// The proof took half of the client's `timeout`.
    ShortTimeout,
    /// Other lists held the memory for large objects.
    NoListMemory,
}

impl From<PassReason> for Pass {
    fn from(reason: PassReason) -> Self {
        Self { reason, cause: None }
    }
}

impl PassReason {
    pub(crate) fn because(self, cause: impl Into<Option<PassCause>>) -> Pass {
        Pass { reason: self, cause: cause.into() }
    }
}

/// The requests for one verb and resource that were passed through for one cause.
#[derive(Clone, Debug)]
pub struct PassedTotal {
    /// The label `resource`.
    pub resource: Arc<str>,
    /// The reason in `Weir-Answered-By`.
    pub reason: PassReason,
    /// `None` if the reason says it all.
    pub cause: Option<PassCause>,
    /// Their number since the start.
    pub requests: u64,
}
