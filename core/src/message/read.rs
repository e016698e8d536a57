//! Read requests to a shard node, with their responses and errors. Each request names a history, because a
//! resourceVersion is meaningless on a node that has moved to a different one.

use std::sync::Arc;

use crate::history::History;
use crate::interest::Interest;
use crate::object::{Object, ObjectKey};
use crate::protobuf::varint_len;
use crate::resource_version::ResourceVersion;
use crate::slot::SlotSet;

/// Requests the events of an interest in `(after, to]`.
#[derive(Clone, Debug)]
pub struct LogRequest {
    /// The history that `after` and `to` belong to.
    pub history: History,
    /// The objects to select.
    pub interest: Arc<Interest>,
    /// The slots to read.
    pub slots: SlotSet,
    /// The exclusive start.
    pub after: ResourceVersion,
    /// The inclusive end. The response may stop earlier.
    pub to: ResourceVersion,
}

/// Requests one chunk of the snapshot at a resourceVersion.
#[derive(Clone, Debug)]
pub struct SnapshotRequest {
    /// The history that `at` belongs to.
    pub history: History,
    /// The objects to select.
    pub interest: Arc<Interest>,
    /// The slots to read.
    pub slots: SlotSet,
    /// The snapshot's resourceVersion.
    pub at: ResourceVersion,
    /// The start of the chunk, or `None` for the beginning.
    pub from: Option<SnapshotStart>,
    /// The maximum number of objects in the response.
    pub max_objects: usize,
}

/// The lower key bound of a snapshot chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotStart {
    /// An inclusive bound, from a continue token.
    At(Arc<str>),
    /// An exclusive bound, from the previous chunk.
    Behind(ObjectKey),
}

/// Requests the number of objects that matched an interest at a resourceVersion.
#[derive(Clone, Debug)]
pub struct CountRequest {
    /// The history that `at` belongs to.
    pub history: History,
    /// The objects to count.
    pub interest: Arc<Interest>,
    /// The slots to read.
    pub slots: SlotSet,
    /// The resourceVersion to count at.
    pub at: ResourceVersion,
    /// The lower key bound, or `None` to count from the beginning.
    pub from: Option<SnapshotStart>,
    /// The node may stop counting at this number.
    pub at_most: usize,
}

/// The response to a [`CountRequest`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObjectCount {
    /// The number of objects.
    pub objects: usize,
    /// Their size in bytes as items of a protobuf list, including tags and lengths.
    pub list_bytes: u64,
}

/// A chunk of a snapshot.
#[derive(Clone, Debug)]
pub struct SnapshotChunk {
    /// The objects, in key order.
    pub objects: Vec<Arc<Object>>,
    /// The key after which the next chunk starts, or `None` if this is the last chunk.
    pub next: Option<ObjectKey>,
}

impl ObjectCount {
    /// Counts one object.
    pub fn add(&mut self, object: &Object) {
        self.objects += 1;
        self.list_bytes += list_item_bytes(object);
    }
}

impl std::iter::Sum for ObjectCount {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::default(), |a, b| Self {
            objects: a.objects.saturating_add(b.objects),
            list_bytes: a.list_bytes.saturating_add(b.list_bytes),
        })
    }
}

/// The size in bytes of an object as an item of a protobuf list: tag, length and content.
pub fn list_item_bytes(object: &Object) -> u64 {
    let length = object.bytes().len() as u64;
    1 + varint_len(length) as u64 + length
}

/// The reason a node cannot serve a log, snapshot or count request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShardReadError {
    /// The requested resourceVersion is below the node's window.
    #[error("revision too old: the log starts after {floor}")]
    TooOld {
        /// The node's floor.
        floor: ResourceVersion,
    },
    /// The node has not reached the requested resourceVersion.
    #[error("revision not reached: the log ends at {frontier}")]
    NotReached {
        /// The node's frontier.
        frontier: ResourceVersion,
    },
    /// The node does not hold all requested slots.
    #[error("the node does not hold the requested slots")]
    NotMine,
    /// The node has no data for this mirror yet, or its data belongs to another history.
    #[error("the node has no data for this mirror and history")]
    Empty,
}
