//! Spawns the task that enforces `--memory-limit`. The default derives from the cgroup limit,
//! with headroom for unaccounted memory: connections and pages that the allocator retains.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use weir_daemon::limits;
use weir_daemon::limits::socket_memory;
use weir_daemon::memory_pressure::MemoryPressure;
use weir_shard_node::{MEMORY_CHECK_INTERVAL, MemoryHolder, MemoryLimiter, MemoryLimits, MemoryMetrics};

use super::Process;
use crate::report::status::Memory;

/// Percentage of the cgroup limit available to mirrors.
pub(crate) const CGROUP_PERCENT: u64 = 80;

/// Percentage of the container for the heap and the sockets. The rest is for code, for pages that the allocator
/// retains, and for the growth between two checks.
const CEILING_PERCENT: u64 = 85;

/// The least size that is assumed of an unknown container. A process needs some memory however small its mirrors must be.
const MIN_CONTAINER_BYTES: u64 = 160 << 20;

/// How often the cgroup's limit is read again, since a pod can be resized in place.
const RESIZE_INTERVAL: Duration = Duration::from_secs(5);

/// The memory limit of this process: `--memory-limit`, or else a percentage of the cgroup's limit.
pub(crate) fn effective_limit(flag: Option<u64>) -> Option<u64> {
    limit(flag, limits::memory())
}

/// The given limit, or else `CGROUP_PERCENT` percent of the cgroup's.
fn limit(flag: Option<u64>, cgroup: Option<u64>) -> Option<u64> {
    flag.or_else(|| cgroup.map(|bytes| bytes / 100 * CGROUP_PERCENT))
}

/// The ceiling of the whole process. The container counts as at least the one in which `limit` is the default.
fn ceiling(limit: u64, cgroup: Option<u64>) -> u64 {
    let one_percent = (limit / CGROUP_PERCENT).max(cgroup.unwrap_or(MIN_CONTAINER_BYTES) / 100);
    one_percent.saturating_mul(CEILING_PERCENT)
}

/// The bytes of the heap and of the container's sockets, as far as they are known.
fn bytes_in_use() -> usize {
    #[cfg(all(feature = "jemalloc", target_os = "linux"))]
    let heap = super::heap::allocated().unwrap_or(0);
    #[cfg(not(all(feature = "jemalloc", target_os = "linux")))]
    let heap = 0;
    heap + to_usize(socket_memory().unwrap_or(0))
}

fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// Waits for a limit of the cgroup that differs from `known`. A file that cannot be read changes nothing.
async fn resized(known: Option<u64>, read: impl Fn() -> Option<u64>) -> u64 {
    loop {
        sleep(RESIZE_INTERVAL).await;
        if let Some(bytes) = read().filter(|bytes| Some(*bytes) != known) {
            return bytes;
        }
    }
}

/// Waits until the process has a limit, which a resize may add. Returns it with the cgroup's.
async fn first_limit(flag: Option<u64>, read: impl Fn() -> Option<u64>) -> (u64, Option<u64>) {
    loop {
        let cgroup = read();
        if let Some(limit) = limit(flag, cgroup) {
            return (limit, cgroup);
        }
        sleep(RESIZE_INTERVAL).await;
    }
}

/// Spawns the task that enforces the memory limit, once there is one. `started` is the epoch of the shards' clock.
pub(crate) fn enforce_limit<H: MemoryHolder + Send + Sync + 'static>(
    process: &Process,
    holder: Arc<H>,
    started: Instant,
    flag: Option<u64>,
    memory_pressure: &MemoryPressure,
) {
    let metrics = MemoryMetrics::default();
    let (registry, monitor) = (process.metrics.clone(), process.monitor.clone());
    let memory_pressure = memory_pressure.clone();
    let enforce = async move {
        let (first_limit, mut cgroup) = first_limit(flag, limits::memory).await;
        registry.with_registry(|registry| metrics.register(registry));
        if let Some(monitor) = monitor {
            let (holder, metrics) = (holder.clone(), metrics.clone());
            monitor.attach_memory(move || {
                let stores = holder.cells().into_iter().map(|cell| cell.stats());
                Memory {
                    limit_bytes: effective_limit(flag).unwrap_or(first_limit),
                    is_from_flag: flag.is_some(),
                    object_bytes: stores.map(|store| (store.accounted() - store.log_bytes) as u64).sum(),
                    abandonments: metrics.abandonments(),
                }
            });
        }
        while let Some(limit) = limit(flag, cgroup) {
            let ceiling = to_usize(ceiling(limit, cgroup));
            let limit = to_usize(limit);
            tracing::info!(limit, ceiling, "memory limit");
            let limiter = MemoryLimiter::new(
                MemoryLimits { limit, ceiling, in_use: bytes_in_use },
                holder.clone(),
                started,
                memory_pressure.clone(),
                metrics.clone(),
            );
            tokio::select! {
                () = limiter.run(MEMORY_CHECK_INTERVAL) => return,
                bytes = resized(cgroup, limits::memory) => cgroup = Some(bytes),
            }
        }
    };
    let stop = process.lifecycle.token().clone();
    process.lifecycle.spawn_critical("memory limit", async move {
        // The lifecycle distinguishes cancellation from an unexpected exit.
        let _ = stop.run_until_cancelled(enforce).await;
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_limit_is_a_fraction_of_the_cgroup_limit() {
        assert_eq!(limit(Some(7), Some(1_000)), Some(7));
        assert_eq!(limit(None, Some(1_000)), Some(800));
        assert_eq!(limit(None, None), None);
    }

    #[tokio::test(start_paused = true)]
    async fn only_another_limit_is_a_resize() {
        let readings = std::cell::RefCell::new([Some(1_000), None, Some(2_000)].into_iter());
        assert_eq!(resized(Some(1_000), || readings.borrow_mut().next().unwrap()).await, 2_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_resize_can_add_the_first_limit() {
        let readings = std::cell::RefCell::new([None, None, Some(1_000)].into_iter());
        assert_eq!(first_limit(None, || readings.borrow_mut().next().unwrap()).await, (800, Some(1_000)));
        assert_eq!(first_limit(Some(7), || None).await, (7, None));
    }

    #[test]
    fn a_low_limit_does_not_lower_the_ceiling_of_a_container() {
        assert_eq!([800, 80].map(|limit| ceiling(limit, Some(1_000))), [850, 850]);
        assert_eq!(ceiling(800 << 20, None), 850 << 20);
    }
}
