//! Load shedding when memory is exhausted and nothing is left to free: new lists are rejected first, then new
//! watches. Requests in flight continue.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

/// The classes of requests that are currently rejected. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Admission(Arc<AtomicU8>);

/// A class of requests, in the order in which they are rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refused {
    /// New lists.
    Lists,
    /// New watches.
    Watches,
}

/// The level at which all classes are rejected.
const ALL: u8 = 2;

// === impl Admission ===

impl Admission {
    /// Whether new requests of a class are rejected.
    pub fn refuses(&self, kind: Refused) -> bool {
        self.0.load(Ordering::Relaxed) >= kind.level()
    }

    /// Starts rejecting the next class and returns it; `None` if all are rejected already.
    pub(super) fn tighten(&self) -> Option<Refused> {
        let level = self.0.load(Ordering::Relaxed);
        // No compare-and-swap is needed: `Keeper` is the only writer.
        self.0.store((level + 1).min(ALL), Ordering::Relaxed);
        Refused::of(level + 1)
    }

    /// Stops rejecting the last class and returns it; `None` if none is rejected.
    pub(super) fn relax(&self) -> Option<Refused> {
        let level = self.0.load(Ordering::Relaxed);
        self.0.store(level.saturating_sub(1), Ordering::Relaxed);
        Refused::of(level)
    }
}

// === impl Refused ===

impl Refused {
    fn level(self) -> u8 {
        match self {
            Self::Lists => 1,
            Self::Watches => ALL,
        }
    }

    fn of(level: u8) -> Option<Self> {
        [Self::Lists, Self::Watches].into_iter().find(|kind| kind.level() == level)
    }
}
