//! Load shedding when memory is exhausted and nothing is left to free: new lists are rejected first, then new
//! watches. Requests in flight continue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

/// The classes of requests that are currently rejected. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct MemoryPressure(Arc<State>);

#[derive(Debug, Default)]
struct State {
    level: AtomicU8,
    is_short: AtomicBool,
}

/// A class of requests, in the order in which they are rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestClass {
    /// New lists.
    Lists,
    /// New watches.
    Watches,
}

/// The level at which all classes are rejected.
const ALL: u8 = 2;

impl MemoryPressure {
    /// Whether new requests of a class are rejected.
    pub fn refuses(&self, class: RequestClass) -> bool {
        self.0.level.load(Ordering::Relaxed) >= class.level()
    }

    /// Starts rejecting the next class and returns it; `None` if all are rejected already.
    pub fn tighten(&self) -> Option<RequestClass> {
        let level = self.0.level.load(Ordering::Relaxed);
        // No compare-and-swap is needed: the memory limiter is the only writer.
        self.0.level.store((level + 1).min(ALL), Ordering::Relaxed);
        RequestClass::at_level(level + 1)
    }

    /// Stops rejecting the last class and returns it; `None` if none is rejected.
    pub fn relax(&self) -> Option<RequestClass> {
        let level = self.0.level.load(Ordering::Relaxed);
        self.0.level.store(level.saturating_sub(1), Ordering::Relaxed);
        RequestClass::at_level(level)
    }

    /// Whether the process as a whole nears its container's size, so that stalled responses must end.
    pub fn is_short_of_memory(&self) -> bool {
        self.0.is_short.load(Ordering::Relaxed)
    }

    /// Sets that state, and returns whether it has changed.
    pub fn set_short_of_memory(&self, is_short: bool) -> bool {
        self.0.is_short.swap(is_short, Ordering::Relaxed) != is_short
    }
}

impl RequestClass {
    fn level(self) -> u8 {
        match self {
            Self::Lists => 1,
            Self::Watches => ALL,
        }
    }

    fn at_level(level: u8) -> Option<Self> {
        [Self::Lists, Self::Watches].into_iter().find(|class| class.level() == level)
    }
}
