//! Wakes: a member asks in its heartbeat that the others reconcile some of their objects again.
//!
//! The children of a deleted object stay in its slot. A successor, which has the same name and another uid, may wait for
//! them to go, and usually belongs to another member.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use kube::api::ObjectMeta;

use crate::slots::{Slots, slot_of};

/// The age up to which objects are woken when a wake may have been lost. It outlasts the grace period of most pods.
/// Without a bound, each step of a rolling update would reconcile every object of the group.
const RECENT_SECONDS: i64 = 600;

/// Names objects that should be reconciled again. It has a fixed size, and so may name more than it is meant for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wake {
    pub(crate) slots: Slots,
    /// The earliest creation time, in Unix seconds.
    pub(crate) since: i64,
}

fn slot_and_creation(object: &ObjectMeta) -> (u8, i64) {
    let created = object.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
    (slot_of(object.uid.as_deref().unwrap_or_default()), created)
}

impl Wake {
    pub(crate) fn of(object: &ObjectMeta) -> Self {
        let (slot, since) = slot_and_creation(object);
        Self { slots: Slots::default().with(slot), since }
    }

    pub(crate) fn recent(slots: Slots, now: SystemTime) -> Self {
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed();
        Self { slots, since: now - RECENT_SECONDS }
    }

    /// What a member has asked for since its last heartbeat that was read.
    pub(crate) fn between(last: &str, current: &str, now: SystemTime) -> Self {
        if last == current {
            return Self::default();
        }
        let Beat { count, wake } = Beat::parse(current);
        // A heartbeat that was not read may have had a wake.
        let has_missed = count.saturating_sub(Beat::parse(last).count) > 1;
        if has_missed { wake.union(Self::recent(Slots::ALL, now)) } else { wake }
    }

    pub(crate) fn has(self, object: &ObjectMeta) -> bool {
        let (slot, created) = slot_and_creation(object);
        self.slots.has(slot) && created >= self.since
    }

    pub(crate) fn union(self, other: Self) -> Self {
        match (self.slots.is_empty(), other.slots.is_empty()) {
            (_, true) => self,
            (true, false) => other,
            (false, false) => {
                Self { slots: self.slots.union(other.slots), since: self.since.min(other.since) }
            }
        }
    }
}

/// The value of a heartbeat: `96`, or with a wake `96 3,140 1767225600`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Beat {
    pub(crate) count: u64,
    pub(crate) wake: Wake,
}

impl Beat {
    /// Ignores what it cannot read, since any change of the text is a sign of life.
    fn parse(text: &str) -> Self {
        let mut fields = text.split_whitespace();
        let count = fields.next().and_then(|count| count.parse().ok()).unwrap_or_default();
        let slots = fields.next().and_then(|slots| Slots::try_from(slots.to_owned()).ok());
        let since = fields.next().and_then(|since| since.parse().ok());
        Self { count, wake: slots.zip(since).map_or_default(|(slots, since)| Wake { slots, since }) }
    }
}

impl fmt::Display for Beat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.count)?;
        if !self.wake.slots.is_empty() {
            write!(f, " {} {}", self.wake.slots, self.wake.since)?;
        }
        Ok(())
    }
}
