//! Parses `--memory-limit` and spawns the task that enforces it. The default derives from the cgroup limit,
//! with headroom for unaccounted memory: connections and pages that the allocator retains.

use std::sync::Arc;

use tokio::time::Instant;
use weir_daemon::memory_pressure::MemoryPressure;
use weir_daemon::{Lifecycle, limits};
use weir_shard_node::memory::{CHECK_EVERY, Holder, Keeper, MemoryMetrics};

use crate::process::Process;

/// Percentage of the cgroup limit available to mirrors.
const PART: u64 = 80;

/// Parses `2Gi`, `512Mi`, `1G` or a number of bytes.
pub(crate) fn parse(text: &str) -> Result<u64, String> {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let unit: Option<u64> = match unit {
        "" => Some(1),
        "Ki" => Some(1 << 10),
        "Mi" => Some(1 << 20),
        "Gi" => Some(1 << 30),
        "Ti" => Some(1 << 40),
        "k" => Some(1_000),
        "M" => Some(1_000_000),
        "G" => Some(1_000_000_000),
        _ => None,
    };
    let bytes =
        unit.and_then(|unit| number.parse::<u64>().ok()?.checked_mul(unit)).filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| {
        "memory is a number of bytes, or one with Ki, Mi, Gi, k, M or G behind it, like 2Gi".to_owned()
    })
}

/// The memory limit of this process: `--memory-limit`, or else a part of the cgroup's limit.
pub(crate) fn effective_limit(given: Option<u64>) -> Option<u64> {
    limit(given, limits::memory())
}

/// The given limit, or else `PART` percent of the cgroup's.
fn limit(given: Option<u64>, group: Option<u64>) -> Option<u64> {
    given.or_else(|| group.map(|bytes| bytes / 100 * PART))
}

/// Spawns the task that enforces the memory limit, if there is one. `started` is the epoch of the shards'
/// clock.
pub(crate) fn keep<H: Holder + Send + Sync + 'static>(
    process: &Process,
    (holder, started): (Arc<H>, Instant),
    given: Option<u64>,
    admission: &MemoryPressure,
) {
    let Some(limit) = effective_limit(given) else { return };
    let metrics = MemoryMetrics::default();
    process.metrics.with_registry(|registry| metrics.register(registry));
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    tracing::info!(limit, "memory limit");
    let keeper = Keeper::new(limit, (holder, started), admission.clone(), metrics);
    spawn(&process.lifecycle, keeper);
}

fn spawn<H: Holder + Send + Sync + 'static>(lifecycle: &Lifecycle, keeper: Keeper<H>) {
    let stop = lifecycle.token().clone();
    lifecycle.spawn_critical("memory limit", async move {
        // The lifecycle distinguishes cancellation from an unexpected exit.
        let _ = stop.run_until_cancelled(keeper.run(CHECK_EVERY)).await;
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_bytes_with_an_optional_unit() {
        for (text, bytes) in
            [("1", 1), ("2Gi", 2 << 30), ("512Mi", 512 << 20), ("3G", 3_000_000_000), ("4k", 4_000)]
        {
            assert_eq!(parse(text), Ok(bytes), "{text}");
        }
        for text in ["", "0", "0Gi", "Gi", "1.5Gi", "-1", "1 Gi", "1gi", "99999999999Ti"] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn default_limit_is_a_fraction_of_the_cgroup_limit() {
        assert_eq!(limit(Some(7), Some(1_000)), Some(7));
        assert_eq!(limit(None, Some(1_000)), Some(800));
        assert_eq!(limit(None, None), None);
    }
}
