//! The user behind a credential, by which a fleet of many tokens gets one share of a contended limit.
//!
//! Rate limits and upstream pools always count each client separately, so no write is rejected because of its
//! user. A connection that has written a Lease keeps its own client's share of CPU, so that a renewal never
//! waits behind the user's other clients.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::time::Duration;

use super::cpu::scheduler::ActiveClients;
use crate::request::ReadKind;

/// How long a refused user counts as waiting: the longest Retry-After, and time for the retry.
pub(super) const WAITING_PERIOD: Duration = Duration::from_secs(35);

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// A keyed hash of a user name that upstream has given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct User(pub(super) u64);

/// The users that each limit of the whole process has refused lately.
#[derive(Debug)]
pub(super) struct RefusedUsers {
    lists: ActiveClients,
    watches: ActiveClients,
}

impl User {
    pub(crate) fn named(name: &str) -> Self {
        Self(HASHER.hash_one(name))
    }
}

impl RefusedUsers {
    pub(super) fn new() -> Self {
        let users = || ActiveClients::new(WAITING_PERIOD);
        Self { lists: users(), watches: users() }
    }

    /// The users that were refused a watch, or else a list.
    pub(super) fn of(&self, kind: ReadKind) -> &ActiveClients {
        if kind == ReadKind::Watch { &self.watches } else { &self.lists }
    }
}
