//! Verifies the lists and watches that a client observed against upstream's log. Property tests, the explorer
//! and the cluster scenarios share this definition of correctness.
//!
//! The checker shares no logic with weir. It replays the log for every check, which is slow but easy to
//! verify. The history must be recorded from upstream, never from weir.

mod history;
mod lists;
#[cfg(test)]
mod tests;
mod watches;

use std::sync::Arc;

use bytes::Bytes;
use weir_core::message::EventKind;
use weir_core::{ObjectKey, ResourceVersion};

pub use history::{Expected, History, RecordedChange};
pub use lists::{ObservedList, check_list};
pub use watches::{Item, Watch, check_watch};

/// One version of one object, as upstream wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// The namespace and name.
    pub key: ObjectKey,
    /// The UID, which differs when a name is recreated.
    pub uid: Arc<str>,
    /// The resourceVersion in the body.
    pub rv: ResourceVersion,
    /// The object as JSON.
    pub body: Bytes,
}

/// A watch event as a client observed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedEvent {
    /// The event type.
    pub kind: EventKind,
    /// The event's object.
    pub version: Version,
}

/// A predicate for the objects that a client selected, independent of weir's own matching.
pub type Selection<'a> = &'a dyn Fn(&Version) -> bool;

/// A difference between a client's observations and upstream's log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// A selected event was skipped.
    #[error("event {missing} was dropped before {next}")]
    Dropped {
        /// The skipped event.
        missing: ResourceVersion,
        /// The event that arrived instead.
        next: ResourceVersion,
    },
    /// Only some of a revision's deletions arrived.
    #[error("revision {0} is incomplete")]
    Incomplete(ResourceVersion),
    /// An event arrived twice.
    #[error("event {0} was repeated")]
    Repeated(ResourceVersion),
    /// An event arrived after a later one.
    #[error("event {late} arrived after {behind}")]
    OutOfOrder {
        /// The event that arrived late.
        late: ResourceVersion,
        /// The later event that preceded it.
        behind: ResourceVersion,
    },
    /// An event is not newer than the start of the watch.
    #[error("event {rv} is stale: the watch started at {after}")]
    Stale {
        /// The event's revision.
        rv: ResourceVersion,
        /// The start of the watch.
        after: ResourceVersion,
    },
    /// An event is not in upstream's log, or does not match the selection.
    #[error("event {0} does not exist for this selection")]
    Invented(ResourceVersion),
    /// An event's type or object differs from upstream's.
    #[error("event {rv} differs: saw {saw}, expected {expected}")]
    Differs {
        /// The event's revision.
        rv: ResourceVersion,
        /// The observed event.
        saw: String,
        /// The event in upstream's log.
        expected: String,
    },
    /// A bookmark covers an event that had not been sent.
    #[error("bookmark {promised} arrived before event {missing}")]
    Promised {
        /// The bookmark's revision.
        promised: ResourceVersion,
        /// The first missing event that it covers.
        missing: ResourceVersion,
    },
    /// A bookmark is older than the client's position.
    #[error("bookmark {promised} is older than {position}")]
    BookmarkBehind {
        /// The bookmark's revision.
        promised: ResourceVersion,
        /// The client's position.
        position: ResourceVersion,
    },
    /// The watch stopped short of the revision that it had to reach.
    #[error("event {missing} is missing from a watch that must be complete up to {to}")]
    Silent {
        /// The first missing event.
        missing: ResourceVersion,
        /// The revision that the watch had to reach.
        to: ResourceVersion,
    },
    /// A list is stale.
    #[error("list at {at} is older than {not_older_than}")]
    OldList {
        /// The list's revision.
        at: ResourceVersion,
        /// The lowest allowed revision.
        not_older_than: ResourceVersion,
    },
    /// A list differs from the collection at its revision.
    #[error("list at {at} is not the collection at that revision: at {place} saw {saw}, expected {expected}")]
    NotTheSnapshot {
        /// The list's revision.
        at: ResourceVersion,
        /// The index of the first differing item.
        place: usize,
        /// The observed item.
        saw: String,
        /// The item in the replayed snapshot.
        expected: String,
    },
    /// The revision is older than the recorded history.
    #[error("revision {0} is older than the recorded history")]
    BeyondHistory(ResourceVersion),
}

impl Version {
    /// Returns this version with another resourceVersion. Replaces the text, so as not to depend on weir's
    /// implementation.
    #[must_use]
    pub(crate) fn carrying(&self, rv: ResourceVersion) -> Self {
        let body = String::from_utf8_lossy(&self.body);
        let (old, new) =
            (format!("\"resourceVersion\":\"{}\"", self.rv), format!("\"resourceVersion\":\"{rv}\""));
        Self { body: Bytes::from(body.replacen(&old, &new, 1)), rv, ..self.clone() }
    }
}

/// Formats a version for an error message.
fn describe(version: &Version) -> String {
    format!("{}@{} uid {} {}", version.key, version.rv, version.uid, String::from_utf8_lossy(&version.body))
}
