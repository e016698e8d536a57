//! Wakes: a member asks in its heartbeat that the others reconcile some of their objects again.
//!
//! The children of a deleted object stay in its slot. A successor, which has the same name and another uid, may wait for
//! them to go, and usually belongs to another member.

use std::collections::BTreeSet;
use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use kube::api::ObjectMeta;

use crate::slots::{Slots, hash_of, slot_of_hash};

/// The age up to which objects are swept at once when a wake may have been lost. It outlasts the grace period of most
/// pods. Older objects are swept later, or each step of a rolling update would reconcile every object of the group.
const RECENT_SECONDS: i64 = 600;
/// The objects that all heartbeats of a group may name at once: 54 kB of the Lease, or 640 wakes a second.
const MAX_WOKEN: usize = 3200;
/// The objects that may wait for a heartbeat. With more, all slots are swept instead.
const MAX_UNSENT: usize = 50_000;
/// Stands for an empty field.
const NONE: &str = "-";

/// Names objects that should be reconciled again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wake {
    /// The hash of each woken object's uid.
    pub(crate) hashes: BTreeSet<u64>,
    /// The slots whose objects may have missed a wake.
    pub(crate) suspect: Slots,
    /// The slots whose objects are swept whatever their age. This is never sent: the receiver decides on it.
    pub(crate) whole: Slots,
}

fn hash_of_object(object: &ObjectMeta) -> u64 {
    hash_of(object.uid.as_deref().unwrap_or_default())
}

fn is_recent(object: &ObjectMeta) -> bool {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed();
    object.creation_timestamp.as_ref().is_some_and(|created| now - created.0.as_second() < RECENT_SECONDS)
}

impl Wake {
    pub(crate) fn of_suspect(suspect: Slots) -> Self {
        Self { suspect, ..Self::default() }
    }

    /// Returns the wake that a member has sent between two heartbeats that were read.
    pub(crate) fn between(last: &str, current: &str) -> Self {
        if last == current {
            return Self::default();
        }
        let Beat { wakes, mut wake, .. } = Beat::parse(current);
        if wakes.saturating_sub(Beat::parse(last).wakes) > u64::from(!wake.is_empty()) {
            wake.suspect = Slots::ALL;
        }
        wake
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.hashes.is_empty() && self.suspect.is_empty() && self.whole.is_empty()
    }

    pub(crate) fn has(&self, object: &ObjectMeta) -> bool {
        let hash = hash_of_object(object);
        let slot = slot_of_hash(hash);
        self.hashes.contains(&hash) || self.whole.has(slot) || self.suspect.has(slot) && is_recent(object)
    }

    pub(crate) fn add_object(&mut self, object: &ObjectMeta) {
        if self.hashes.len() < MAX_UNSENT {
            self.hashes.insert(hash_of_object(object));
        } else {
            self.suspect = Slots::ALL;
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.suspect = self.suspect.union(other.suspect);
        self.whole = self.whole.union(other.whole);
        self.hashes.extend(&other.hashes);
    }

    /// Removes and returns as much as the heartbeat of one of the members has room for.
    fn take(&mut self, members: usize) -> Self {
        let room = MAX_WOKEN.div_ceil(members.max(1));
        let hashes = std::iter::from_fn(|| self.hashes.pop_first()).take(room).collect();
        Self { hashes, ..Self::of_suspect(std::mem::take(&mut self.suspect)) }
    }

    /// Keeps only the objects of these slots.
    pub(crate) fn retain(&mut self, slots: Slots) {
        self.suspect = self.suspect.intersect(slots);
        self.whole = self.whole.intersect(slots);
        self.hashes.retain(|&hash| slots.has(slot_of_hash(hash)));
    }
}

/// The value of a heartbeat, such as `96`, `97 1 0-127 af63dc4c8601ec8c` or `98 1`.
#[derive(Debug, Default)]
pub(crate) struct Beat {
    /// Differs in each patch that the member sends.
    pub(crate) count: u64,
    /// The number of the member's latest wake.
    pub(crate) wakes: u64,
    pub(crate) wake: Wake,
}

impl Beat {
    /// Repeats the wake of a failed patch unchanged. That patch may have been applied and read, and a member that has seen a
    /// wake's number does not sweep for it. Objects that were added under that number could thus be lost.
    pub(crate) fn advance(&mut self, unsent: &mut Wake, members: usize) {
        self.count += 1;
        if self.wake.is_empty() && !unsent.is_empty() {
            self.wakes += 1;
            self.wake = unsent.take(members);
        }
    }

    /// Ignores malformed fields, since any change of the text is a sign of life.
    pub(crate) fn parse(text: &str) -> Self {
        let mut fields = text.split_whitespace();
        let [count, wakes, suspect, hashes] = std::array::from_fn(|_| fields.next().unwrap_or_default());
        let wake = Wake {
            hashes: hashes.split(',').filter_map(|digits| u64::from_str_radix(digits, 16).ok()).collect(),
            suspect: Slots::try_from(suspect.to_owned()).unwrap_or_default(),
            whole: Slots::default(),
        };
        Self { count: count.parse().unwrap_or_default(), wakes: wakes.parse().unwrap_or_default(), wake }
    }
}

impl fmt::Display for Beat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.count)?;
        if self.wakes > 0 {
            write!(f, " {}", self.wakes)?;
        }
        if !self.wake.is_empty() {
            let hashes: Vec<_> = self.wake.hashes.iter().map(|hash| format!("{hash:x}")).collect();
            for field in [self.wake.suspect.to_string(), hashes.join(",")] {
                write!(f, " {}", if field.is_empty() { NONE } else { &field })?;
            }
        }
        Ok(())
    }
}
