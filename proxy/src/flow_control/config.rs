//! Flow-control limits and the reasons for their defaults.

use std::num::NonZero;

use tokio::time::Instant;
use weir_daemon::limiter::TokenBucket;

/// The maximum number of tracked clients: 10,000 × ~300 bytes ≈ 3 MB. Beyond it the least recently used are
/// evicted.
pub(super) const MAX_CLIENTS: NonZero<usize> = NonZero::new(10_000).expect("not zero");
/// The memory limit from which on the default concurrency limits apply in full.
const FULL_SCALE_MEMORY: u64 = 4 << 30;
/// Below this memory limit the concurrency limits shrink no further: a client keeps 781 watches and 62 lists.
const MIN_SCALE_MEMORY: u64 = FULL_SCALE_MEMORY / 64;

/// Flow-control limits. The defaults are far above the needs of a fleet that shares one token: they stop
/// sustained overuse, not bursts.
#[derive(Clone, Copy, Debug)]
pub struct ClientLimits {
    /// The rate and burst of rejected requests. A client that causes 100 per second is throttled after about
    /// a minute. Watches that fail immediately count only beyond `per_client.watches`, because all watches of a
    /// client can expire together.
    pub rejections: RateLimit,
    /// The byte rate and burst of large lists. The 100 GiB burst lets 5,000 clients with one token each list
    /// 10,000 objects of 2 KiB at startup. A client that exhausts it is throttled to 5 such lists per second.
    pub list_bytes: RateLimit,
    /// The size in bytes at which a list counts as large. 500 objects of 8 KB stay below the default.
    pub large_list_bytes: u64,
    /// The number of a client's connections that are polled concurrently while other clients are active.
    pub time_slices: usize,
    /// The rate and burst of CPU time, in microseconds: a tenth of a core, with a burst for a list of about
    /// 50 MB. A client that exceeds it is not rejected but marked heavy, and yields to other clients.
    pub cpu_time: RateLimit,
    /// Per-client concurrency limits. The defaults are half of the global ones.
    pub per_client: InFlightLimits,
    /// Global concurrency limits. The defaults are 8,000 lists with 1 GiB in flight, 100,000 watches (about
    /// 15 KiB each, 1.5 GiB), 1,024 lagging watches (a few hundred events each) and 50,000 interests (a few
    /// KiB each).
    pub total: InFlightLimits,
}

/// A set of concurrency limits.
#[derive(Clone, Copy, Debug)]
pub struct InFlightLimits {
    /// Lists in flight.
    pub lists: u32,
    /// List bytes handed to connections that have not polled for more yet. New lists are rejected at this
    /// limit. Lists over shard nodes may reserve as much again for large objects and whole pages.
    pub bytes: u64,
    /// Open watches.
    pub watches: u32,
    /// Lagging watches that read shard logs because they are behind their hub's buffer. A watch counts once for
    /// every four shards. Further ones wait.
    pub lagging_watches: u32,
    /// Distinct watched interests. Single-object watches share one and are not counted.
    pub interests: usize,
}

/// The rate and burst of a token bucket.
#[derive(Clone, Copy, Debug)]
pub struct RateLimit {
    /// The refill rate per second.
    pub per_second: u64,
    /// The burst, which is the bucket's capacity.
    pub burst: u64,
}

impl RateLimit {
    /// Creates a full bucket.
    pub(super) fn bucket(self, now: Instant) -> TokenBucket {
        TokenBucket::new(self.per_second, self.burst, now)
    }
}

impl ClientLimits {
    /// The default limits for a process with this memory limit in bytes. Below 4 GiB, the lists, bytes,
    /// watches and interests that clients may have open shrink in proportion, down to 1/64 at 64 MiB.
    pub fn for_memory_limit(bytes: u64) -> Self {
        let limits = Self::default();
        let memory = bytes.clamp(MIN_SCALE_MEMORY, FULL_SCALE_MEMORY);
        Self { per_client: scaled(limits.per_client, memory), total: scaled(limits.total, memory), ..limits }
    }
}

impl Default for ClientLimits {
    fn default() -> Self {
        Self {
            rejections: RateLimit { per_second: 10, burst: 5_000 },
            list_bytes: RateLimit { per_second: 100 << 20, burst: 100 << 30 },
            large_list_bytes: 4 << 20,
            time_slices: (cores() / 2).max(1),
            cpu_time: RateLimit { per_second: 100_000, burst: 100_000 },
            per_client: InFlightLimits {
                lists: 4_000,
                bytes: 512 << 20,
                watches: 50_000,
                lagging_watches: 512,
                interests: 25_000,
            },
            total: InFlightLimits {
                lists: 8_000,
                bytes: 1 << 30,
                watches: 100_000,
                lagging_watches: 1_024,
                interests: 50_000,
            },
        }
    }
}

/// Scales default limits by `memory / FULL_SCALE_MEMORY`. The largest product is 2^30 × 2^32.
fn scaled(limits: InFlightLimits, memory: u64) -> InFlightLimits {
    let scale = |value: u64| value * memory / FULL_SCALE_MEMORY;
    let scale_count = |value: u32| u32::try_from(scale(value.into())).unwrap_or(value);
    InFlightLimits {
        lists: scale_count(limits.lists),
        bytes: scale(limits.bytes),
        watches: scale_count(limits.watches),
        lagging_watches: scale_count(limits.lagging_watches),
        interests: usize::try_from(scale(limits.interests as u64)).unwrap_or(limits.interests),
    }
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrency_limits_scale_with_the_memory_limit() {
        let limits = |bytes| {
            let ClientLimits { per_client, total, .. } = ClientLimits::for_memory_limit(bytes);
            (
                per_client.watches,
                total.watches,
                total.lists,
                total.bytes,
                total.lagging_watches,
                total.interests,
            )
        };
        assert_eq!(limits(u64::MAX), (50_000, 100_000, 8_000, 1 << 30, 1_024, 50_000));
        assert_eq!(limits(1 << 30), (12_500, 25_000, 2_000, 256 << 20, 256, 12_500));
        assert_eq!(limits(1), (781, 1_562, 125, 16 << 20, 16, 781));
    }
}
