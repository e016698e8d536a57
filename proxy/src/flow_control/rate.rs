//! The rate limit state of one client.

use std::time::Duration;

use tokio::time::Instant;

use super::ClientLimits;
use crate::bucket::{Allowance, Bucket};

/// A limit that a client can exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    /// The rate of rejected requests.
    Refusals,
    /// The byte rate of large lists and initial events.
    Lists,
    /// Concurrent lists.
    ListsAtOnce,
    /// List bytes in flight.
    Bytes,
    /// Open watches.
    Watches,
    /// Distinct interests.
    Interests,
}

/// A client's token buckets.
#[derive(Debug)]
pub(super) struct Account {
    refusals: Bucket,
    /// Expired watches that do not count as refusals.
    expired_watches: Bucket,
    list_bytes: Bucket,
    /// The size in bytes of the client's last large list.
    last_list: u64,
}

// === impl Limit ===

impl Limit {
    /// The metric label value.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Refusals => "refusals",
            Self::Lists => "lists",
            Self::ListsAtOnce => "lists at once",
            Self::Bytes => "bytes at once",
            Self::Watches => "watches",
            Self::Interests => "interests",
        }
    }
}

// === impl Account ===

impl Account {
    /// Creates an account with full buckets.
    pub(super) fn new(limits: &ClientLimits, now: Instant) -> Self {
        let (refusals, list_bytes) =
            (Bucket::full(limits.refusals, now), Bucket::full(limits.list_bytes, now));
        let all_watches = Allowance { at_once: limits.of_one.watches.into(), ..limits.refusals };
        Self { refusals, expired_watches: Bucket::full(all_watches, now), list_bytes, last_list: 0 }
    }

    /// The exceeded rate limit, if any, and the time until it recovers.
    pub(super) fn exceeded(&mut self, now: Instant) -> Option<(Limit, Duration)> {
        let refusals = self.refusals.wait(now).map(|wait| (Limit::Refusals, wait));
        refusals.or_else(|| self.list_bytes.wait(now).map(|wait| (Limit::Lists, wait)))
    }

    /// Records a rejected request.
    pub(super) fn refused(&mut self, now: Instant) {
        self.refusals.take(1, now);
    }

    /// Records a watch that could not start from its resourceVersion. After a restart this happens once to
    /// every watch of the client, and must not lock it out of the lists that it needs next.
    pub(super) fn watch_expired(&mut self, now: Instant) {
        if !self.expired_watches.take_up_to(1, now) {
            self.refused(now);
        }
    }

    /// Charges the size of the last large list as an estimate for the next, and returns it.
    pub(super) fn reserve(&mut self, now: Instant) -> u64 {
        self.list_bytes.take(self.last_list, now);
        self.last_list
    }

    /// Replaces a reservation with the list's actual cost.
    pub(super) fn pay(&mut self, reserved: u64, cost: u64, now: Instant) {
        self.list_bytes.give(reserved, now);
        self.list_bytes.take(cost, now);
        if cost > 0 {
            self.last_list = cost;
        }
    }
}
