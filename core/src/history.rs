//! Identifies a generation of upstream's revision sequence. Restoring etcd from a backup starts a new
//! history, and resourceVersions of different histories are not comparable.
//!
//! Processes detect a restore at different times, so the number counts known restores: a process that sees a
//! higher number drops its data. A mirror that is found to be inconsistent with upstream also starts a new
//! history. Equal numbers mean that no restore is known, not that the data was compared.

use std::fmt;

/// The number of known restores of upstream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct History(u64);

impl History {
    /// The history before any known restore.
    pub const FIRST: Self = Self(0);

    /// The history with this number.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// The number of this history.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// The history that the next restore starts.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
