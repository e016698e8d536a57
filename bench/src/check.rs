//! Response verification. The generator knows the expected state of its objects because it lists them once
//! and makes all later writes. The checks are synchronous, so tests can feed them incorrect responses.
//!
//! A list or event that arrives while a write is in flight cannot be verified yet. The caller first waits
//! until every write started by then is acknowledged ([`super::writer`]).

mod expected;
mod list;
mod watch;

use weir_core::{ObjectKey, ResourceVersion};

pub(crate) use self::expected::ExpectedState;
pub(crate) use self::list::Freshness;
pub(crate) use self::watch::{WatchCheck, WatchStart};

/// A correctness violation in a response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// An event whose revision is not above the previous one.
    #[error("a watch sent {key} at {rv} after it had sent {last}")]
    Backwards {
        /// The object.
        key: ObjectKey,
        /// Its revision.
        rv: ResourceVersion,
        /// The revision before it.
        last: ResourceVersion,
    },
    /// A bookmark below a revision already sent.
    #[error("a watch sent a bookmark at {rv} after it had sent {last}")]
    BookmarkBackwards {
        /// The bookmark.
        rv: ResourceVersion,
        /// The revision before it.
        last: ResourceVersion,
    },
    /// An object twice among the initial events.
    #[error("a list, or the initial events of a watch, contain {key} twice")]
    Repeated {
        /// The object.
        key: ObjectKey,
    },
    /// An object outside the request's scope.
    #[error("{key} is outside the request's scope")]
    OutOfScope {
        /// The object.
        key: ObjectKey,
    },
    /// A write that a watch did not send.
    #[error("a watch from {from} reached {to} without sending {key} at {rv}")]
    Gap {
        /// The watch's start revision.
        from: ResourceVersion,
        /// The last revision it sent.
        to: ResourceVersion,
        /// The object.
        key: ObjectKey,
        /// The revision of the write.
        rv: ResourceVersion,
    },
    /// List items that are not in strictly ascending key order.
    #[error("a list at {at} has {key} out of order or twice")]
    Order {
        /// The revision of the list.
        at: ResourceVersion,
        /// The out-of-order object.
        key: ObjectKey,
    },
    /// Pages of different revisions.
    #[error("a list has pages at {first} and at {other}")]
    Torn {
        /// The first page.
        first: ResourceVersion,
        /// Another one.
        other: ResourceVersion,
    },
    /// An object of a list that is newer than the list.
    #[error("a list at {at} has {key} at the newer revision {rv}")]
    Newer {
        /// The revision of the list.
        at: ResourceVersion,
        /// The object.
        key: ObjectKey,
        /// Its revision.
        rv: ResourceVersion,
    },
    /// A list that misses an acknowledged write.
    #[error("a response is at {at}, but {known} was acknowledged before the request")]
    Stale {
        /// The revision of the list.
        at: ResourceVersion,
        /// The minimum acceptable revision.
        known: ResourceVersion,
    },
    /// A list at a revision other than the requested one.
    #[error("a list is at {at}, but exactly {asked} was requested")]
    NotExact {
        /// The revision of the list.
        at: ResourceVersion,
        /// The requested revision.
        asked: ResourceVersion,
    },
    /// A list item that is not the object's version at the list's revision.
    #[error("a list at {at} has {key} at {got}, expected {wanted}")]
    Content {
        /// The revision of the list.
        at: ResourceVersion,
        /// The object.
        key: ObjectKey,
        /// The item's revision.
        got: ResourceVersion,
        /// The expected revision.
        wanted: ResourceVersion,
    },
    /// An object missing from a list.
    #[error("a list at {at} is missing {key}")]
    Lacking {
        /// The revision of the list.
        at: ResourceVersion,
        /// The object.
        key: ObjectKey,
    },
    /// An object missing from the list that the expected state has come from.
    #[error("its first list, at {at}, is missing {key}")]
    Overlooked {
        /// The name of the server that sent that list.
        reference: String,
        /// The revision of that list.
        at: ResourceVersion,
        /// The object.
        key: ObjectKey,
    },
    /// An object that did not exist.
    #[error("a list at {at} has {key}, which did not exist")]
    Invented {
        /// The revision of the list.
        at: ResourceVersion,
        /// The object.
        key: ObjectKey,
    },
}

#[cfg(test)]
mod tests;
