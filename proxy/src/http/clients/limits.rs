//! The limits of clients, and why they are what they are.

use std::num::NonZero;

use super::{Allowance, AtOnce};

/// How much a client may cost. The defaults are far beyond what a fleet needs that shares one token: they stop what goes on
/// for minutes, not what comes at once.
#[derive(Clone, Copy, Debug)]
pub struct ClientLimits {
    /// Refused requests. 5,000 clients of one token whose revisions all went away may be told so once each; one that opens 100
    /// such watches a second is stopped after a minute.
    pub refusals: Allowance,
    /// Bytes of large lists. 5,000 clients of one token that start together may each list 10,000 objects of 2 KiB, which is 100
    /// GB; one that lists these 50 times a second is stopped when it has had as much, and has 5 lists a second from then on.
    pub list_bytes: Allowance,
    /// From how many bytes on a list is large: 500 objects of 8 KiB, listed however often, are not.
    pub large: u64,
    /// Connections of one client that are worked on at once, while others ask as well.
    pub turns: usize,
    /// Microseconds of processor time for its connections: a tenth of a core, and a list of some 50 MB at once. Beyond it a client
    /// is refused nothing, but is heavy: it gives way to others.
    pub processor: Allowance,
    /// What one client may have open: half of what all may.
    pub of_one: AtOnce,
    /// What all may have open together. 8,000 lists and 1 GiB of them; 100,000 watches of some 15 KiB are 1.5 GiB; 1,024 that
    /// are behind read a few hundred events each; 50,000 interests of some KiB.
    pub of_all: AtOnce,
}

// === impl ClientLimits ===

impl Default for ClientLimits {
    fn default() -> Self {
        Self {
            refusals: Allowance { a_second: 10, at_once: 5_000 },
            list_bytes: Allowance { a_second: 100 << 20, at_once: 100 << 30 },
            large: 4 << 20,
            turns: (cores() / 2).max(1),
            processor: Allowance { a_second: 100_000, at_once: 100_000 },
            of_one: AtOnce { lists: 4_000, bytes: 512 << 20, watches: 50_000, late: 512, interests: 25_000 },
            of_all: AtOnce { lists: 8_000, bytes: 1 << 30, watches: 100_000, late: 1_024, interests: 50_000 },
        }
    }
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}
