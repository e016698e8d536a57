//! The input and output types of the merges.

use weir_core::ResourceVersion;
use weir_core::message::{Credit, InterestEvent, LogRequest, ToNode};

/// The flow-control window: the events that a node may send per registration before the proxy releases them.
/// 1,024 × about 4 KiB = 4 MiB. While another range stalls, a range holds at most twice that plus one log
/// chunk.
pub(crate) const CREDIT: Credit = Credit(1_024);

/// The index of a shard, in the order passed to the merges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardIndex(pub usize);

/// The ID of a node, which is a replica of one or more shards. IDs are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeIndex(pub usize);

/// The ID of an open interest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InterestId(pub u64);

/// Identifies a log request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRequestId {
    /// The node to send it to.
    pub node: NodeIndex,
    /// The interest.
    pub(crate) interest: InterestId,
    /// The shard of the range.
    pub(crate) shard: ShardIndex,
}

/// Why an interest ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// No node's log reaches back to a range's position. Watches that far behind must relist.
    TooOld,
    /// Upstream was restored, which invalidates all earlier revisions. All watches must relist.
    Restored,
    /// The mirror has ended.
    Over,
}

/// An action for the caller of the merges. Actions must be executed in order.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send a message on the session of a node.
    Send(NodeIndex, ToNode),
    /// Request a node's log and pass the response to [`Merges::on_log`].
    AskLog(LogRequestId, LogRequest),
    /// Deliver these events to an interest's watches.
    Release(InterestId, Vec<InterestEvent>),
    /// The interest has ended.
    Ended(InterestId, End),
    /// Upstream was restored. Watches may not resume at or below this revision.
    Restored(ResourceVersion),
    /// Raises the revision of the last [`Output::Restored`], because another node had advanced further.
    Refused(ResourceVersion),
}
