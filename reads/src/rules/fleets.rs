//! Recognizes fleets among the readers of one mirror.
//!
//! A fleet's members each read rarely, so they lose little by waiting for a shared proof, and together they save
//! upstream much. A controller's worker reads often, and loses that wait every time.
//!
//! Connections do not identify a fleet: a script that opens a connection for each request would be taken for
//! one.

use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;
use weir_daemon::limiter::TokenBucket;

use super::threshold::Threshold;

/// The start of the user name of every kubelet. All kubelets are one group.
pub const KUBELET_PREFIX: &str = "system:node:";
/// A group is a fleet while so many of its members have read.
pub const FLEET_MEMBERS: Threshold = Threshold { count: 32, period: Duration::from_secs(30) };
const MAX_MEMBERS: NonZeroUsize = NonZeroUsize::new(FLEET_MEMBERS.count).expect("not zero");
/// A member reads rarely at up to one read in so many seconds, beyond a burst. A worker that waits a second for
/// each proof exceeds that.
const SECONDS_PER_READ: u64 = 2;
const READ_BURST: u64 = 10;
/// 128 groups × 32 members × 64 bytes, and 1,024 rates × 100 bytes: 360 KB at most. The least recent are evicted.
const MAX_GROUPS: NonZeroUsize = NonZeroUsize::new(128).expect("not zero");
const MAX_RATES: NonZeroUsize = NonZeroUsize::new(1_024).expect("not zero");

/// The hashes that identify a reader.
#[derive(Clone, Copy, Debug)]
pub struct Reader {
    /// Equal for the members of one fleet.
    pub group: u64,
    /// Equal for the reads of one client.
    pub member: u64,
}

/// The recent readers of a mirror that needed a proof.
#[derive(Debug)]
pub struct Fleets {
    /// The time of the last read of each group's most recent members.
    groups: LruCache<u64, LruCache<u64, Instant>>,
    rates: LruCache<u64, TokenBucket>,
}

impl Default for Fleets {
    fn default() -> Self {
        Self { groups: LruCache::sparse(MAX_GROUPS), rates: LruCache::sparse(MAX_RATES) }
    }
}

impl Fleets {
    /// Records a read, and returns whether it is one of a fleet.
    pub fn record(&mut self, Reader { group, member }: Reader, now: Instant) -> bool {
        let Self { groups, rates } = self;
        let rate =
            rates.get_or_insert_mut(member, || TokenBucket::new(1, READ_BURST * SECONDS_PER_READ, now));
        if !rate.take_up_to(SECONDS_PER_READ, now) {
            return false;
        }
        let members = groups.get_or_insert_mut(group, || LruCache::sparse(MAX_MEMBERS));
        members.put(member, now);
        members.peek_lru().is_some_and(|(_, first)| FLEET_MEMBERS.is_reached(members.len(), *first, now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fleet_is_many_recent_members_of_one_group_that_each_read_rarely() {
        let mut fleets = Fleets::default();
        let start = Instant::now();
        let mut read = |group, member, second| {
            fleets.record(Reader { group, member }, start + Duration::from_secs(second))
        };
        assert_eq!((0..100).filter(|member| !read(1, *member, 0)).count(), 31);
        assert!(!read(2, 100, 0), "another group");
        assert_eq!((0..100).filter(|_| read(1, 200, 0)).count(), 10, "a worker");
        assert_eq!((0..29).filter(|second| read(1, 201, *second)).count(), 19, "a worker that waits");
        assert!(read(1, 0, 30));
        assert!(!read(1, 0, 31), "the others have stopped");
    }
}
