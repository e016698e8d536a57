//! Messages between feeds, shard nodes and proxies. They are passed by value within a process and over gRPC
//! between processes. Events always travel in a [`Statement`].

mod read;

use std::num::NonZeroU64;
use std::sync::Arc;

use crate::history::History;
use crate::interest::Interest;
use crate::object::{Object, ObjectKey};
use crate::release::ReleaseAnnouncement;
use crate::resource_version::ResourceVersion;
use crate::slot::SlotSet;
use crate::statement::{Event, Statement};

pub use read::{
    CountRequest, LogRequest, ObjectCount, ShardReadError, SnapshotChunk, SnapshotRequest, SnapshotStart,
    list_item_bytes,
};

/// One event from an upstream watch.
#[derive(Clone, Debug)]
pub struct Change {
    /// The event's resourceVersion, which equals the object's.
    pub rv: ResourceVersion,
    /// Whether the object was written or deleted.
    pub kind: ChangeKind,
    /// The new object, or the final state of a deleted one as upstream sent it.
    pub object: Arc<Object>,
}

/// Whether a change writes or deletes an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// Created or updated.
    Put,
    /// Deleted.
    Delete,
}

/// Identifies one list of a feed, so that chunks of different lists are never mixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ListId(pub u64);

/// A chunk of an upstream list. The receiver stages chunks until the last one arrives.
#[derive(Clone, Debug)]
pub struct ListChunk {
    /// The list that this chunk belongs to.
    pub list: ListId,
    /// The list's resourceVersion.
    pub at: ResourceVersion,
    /// The chunk's sequence number, consecutive from 0.
    pub seq: u32,
    /// Whether this is the last chunk.
    pub is_last: bool,
    /// The objects, in key order.
    pub objects: Vec<Arc<Object>>,
}

/// A message from a feed to a shard node.
#[derive(Clone, Debug)]
pub enum FeedMessage {
    /// Watch events.
    Statement(Statement<Change>),
    /// Part of a list.
    List(ListChunk),
    /// Upstream was restored and a new history began. The receiver drops its data; a list follows.
    Restored(History),
    /// Announces the kube-apiserver release that serializes the following objects. A receiver that holds data
    /// compares it with the digest.
    Written(ReleaseAnnouncement),
}

/// The type of a watch event, relative to one interest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventKind {
    /// The object started to match the interest.
    Added,
    /// The object changed and still matches.
    Modified,
    /// The object stopped matching or was deleted.
    Deleted,
}

/// A watch event as the clients of one interest receive it.
#[derive(Clone, Debug)]
pub struct InterestEvent {
    /// The event's resourceVersion.
    pub rv: ResourceVersion,
    /// The event type.
    pub kind: EventKind,
    /// The object, with its resourceVersion set to `rv`.
    pub object: Arc<Object>,
}

/// One event, sent once for all registrations on a session that it matches.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The event's resourceVersion.
    pub rv: ResourceVersion,
    /// The object for registrations that see `ADDED` or `MODIFIED`.
    pub present: Option<Arc<Object>>,
    /// The object for registrations that see `DELETED`.
    pub gone: Option<Arc<Object>>,
    /// The matching registrations, each with the event type that it sees.
    pub tags: Vec<(OpenId, EventKind)>,
}

/// Identifies a registration on a session. An ID is never reused on that session, even for the same interest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct OpenId(pub u64);

/// The flow-control window of a registration: the number of events that the node may still send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Credit(pub u32);

/// A request to register an interest on a shard node.
#[derive(Clone, Debug)]
pub struct Open {
    /// A new registration ID.
    pub id: OpenId,
    /// The objects to select.
    pub interest: Arc<Interest>,
    /// The slots to watch. The node must hold all of them.
    pub slots: SlotSet,
    /// The initial flow-control window.
    pub credit: Credit,
}

/// The sequence number of an update to a name set, consecutive from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NamesEdit(NonZeroU64);

/// An update to a name set, which is a registration that selects objects by key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamesChange {
    /// The registration.
    pub id: OpenId,
    /// The update's sequence number.
    pub edit: NamesEdit,
    /// Keys to start watching.
    pub added: Vec<ObjectKey>,
    /// Keys to stop watching. Disjoint from `added`.
    pub removed: Vec<ObjectKey>,
}

/// A message from a proxy to a shard node. Messages are delivered in order.
#[derive(Clone, Debug)]
pub enum ToNode {
    /// Registers an interest.
    Open(Open),
    /// Registers a name set: the interest, restricted to these keys.
    OpenNames(Open, Vec<ObjectKey>),
    /// Updates a name set. Acknowledged by [`FromNode::Named`]; ignored if the registration has ended.
    Names(NamesChange),
    /// Cancels a registration.
    Close(OpenId),
    /// Grants more credit. Ignored if the registration has ended.
    Credit(OpenId, Credit),
}

/// A message from a shard node to a proxy. Messages are delivered in order.
#[derive(Clone, Debug)]
pub enum FromNode {
    /// All events for the registered interests since the previous statement. It ends at the node's frontier
    /// for the mirror.
    Statement(Statement<Delivery>),
    /// Acknowledges a registration. Events after `at` follow.
    Live {
        /// The registration.
        id: OpenId,
        /// The node's frontier at the moment of registration.
        at: ResourceVersion,
    },
    /// Acknowledges a name set update. Events after `at` follow for the added keys.
    Named {
        /// The registration.
        id: OpenId,
        /// The update's sequence number.
        edit: NamesEdit,
        /// The node's frontier at the moment of the update.
        at: ResourceVersion,
    },
    /// Rejects a registration because the node does not hold all of its slots.
    NotMine(OpenId),
    /// Ends a registration that ran out of credit. All events up to `at` were sent.
    Left {
        /// The registration.
        id: OpenId,
        /// The resourceVersion of the last event or frontier sent to the registration.
        at: ResourceVersion,
    },
    /// Ends a registration because a relist replaced the store with one that starts past its position.
    TooOld(OpenId),
    /// Ends all registrations of the mirror because upstream was restored. Watches must not resume from a
    /// resourceVersion up to `highest`.
    Restored {
        /// The highest frontier ever reported.
        highest: ResourceVersion,
        /// The new history.
        history: History,
    },
    /// Announces the history of the following messages. Sent first, and again when an empty node learns of a
    /// new history.
    History(History),
}

impl Event for Change {
    fn rv(&self) -> ResourceVersion {
        self.rv
    }

    fn deleted_key(&self) -> Option<&ObjectKey> {
        (self.kind == ChangeKind::Delete).then(|| self.object.key())
    }
}

impl Event for InterestEvent {
    fn rv(&self) -> ResourceVersion {
        self.rv
    }

    fn deleted_key(&self) -> Option<&ObjectKey> {
        (self.kind == EventKind::Deleted).then(|| self.object.key())
    }
}

impl Event for Delivery {
    fn rv(&self) -> ResourceVersion {
        self.rv
    }

    fn deleted_key(&self) -> Option<&ObjectKey> {
        self.gone.as_deref().filter(|_| self.present.is_none()).map(Object::key)
    }
}

impl Interest {
    /// The watch event type for a change from `previous` to `current`, or `None` if neither matches.
    pub fn event_kind(&self, previous: Option<&Object>, current: Option<&Object>) -> Option<EventKind> {
        let matched = previous.is_some_and(|object| self.matches(object));
        let matches = current.is_some_and(|object| self.matches(object));
        match (matched, matches) {
            (false, true) => Some(EventKind::Added),
            (true, true) => Some(EventKind::Modified),
            (true, false) => Some(EventKind::Deleted),
            (false, false) => None,
        }
    }
}

impl Delivery {
    /// The event for a registration tagged with `kind`, or `None` if the delivery lacks that object.
    pub fn for_tag(&self, kind: EventKind) -> Option<InterestEvent> {
        let object = match kind {
            EventKind::Added | EventKind::Modified => self.present.clone(),
            EventKind::Deleted => self.gone.clone(),
        };
        Some(InterestEvent { rv: self.rv, kind, object: object? })
    }
}

impl NamesEdit {
    /// The first update of a name set.
    pub const FIRST: Self = Self(NonZeroU64::MIN);

    /// Wraps a sequence number. Returns `None` for 0.
    pub fn new(number: u64) -> Option<Self> {
        NonZeroU64::new(number).map(Self)
    }

    /// The sequence number.
    pub fn get(self) -> u64 {
        self.0.get()
    }

    /// The next sequence number.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl FeedMessage {
    /// A copy without the events and objects outside `slots`. A statement keeps its interval.
    #[must_use]
    pub fn narrowed(&self, slots: &SlotSet) -> Self {
        let is_in_slots = |object: &Object| slots.contains(object.slot());
        match self {
            Self::Statement(statement) => Self::Statement(
                statement.filter_map(|change| is_in_slots(&change.object).then(|| change.clone())),
            ),
            Self::List(chunk) => Self::List(ListChunk {
                objects: chunk.objects.iter().filter(|object| is_in_slots(object)).cloned().collect(),
                ..chunk.clone()
            }),
            Self::Restored(history) => Self::Restored(*history),
            Self::Written(announcement) => Self::Written(announcement.clone()),
        }
    }
}
