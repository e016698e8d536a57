//! Memory usage of this process: resident set size and allocated heap. They differ by allocator overhead and
//! retained pages, so bounds check both.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result};

/// Polling interval while waiting for memory to settle.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Consecutive polls without a decrease that count as settled. The allocator releases pages within 2 s.
const SETTLED_POLLS: usize = 8;
/// Maximum number of polls (15 s), settled or not.
const MAX_POLLS: usize = 60;

/// The memory of the process at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    /// Resident bytes, as the system counts them.
    pub rss: usize,
    /// Bytes that the allocator has handed out, rounded up to its size classes.
    pub heap: usize,
}

/// A byte count that displays in megabytes.
#[derive(Clone, Copy, Debug)]
pub struct Megabytes(pub usize);

#[cfg(all(feature = "jemalloc", target_os = "linux"))]
fn allocated_bytes() -> Result<usize> {
    use tikv_jemalloc_ctl::{epoch, stats};

    epoch::advance().context("refresh the allocator's statistics")?;
    stats::allocated::read().context("read the allocator's statistics")
}

#[cfg(not(all(feature = "jemalloc", target_os = "linux")))]
fn allocated_bytes() -> Result<usize> {
    anyhow::bail!("measuring the heap needs Linux and the feature jemalloc")
}

impl Memory {
    /// Reads the current usage. Fails without Linux or the feature `jemalloc`.
    pub fn now() -> Result<Self> {
        let heap = allocated_bytes()?;
        let rollup =
            std::fs::read_to_string("/proc/self/smaps_rollup").context("read /proc/self/smaps_rollup")?;
        Ok(Self { rss: parse_kilobytes(&rollup, "Rss:").context("no Rss in smaps_rollup")?, heap })
    }

    /// Reads the usage after the allocator has released unused pages.
    pub async fn settled() -> Result<Self> {
        let mut lowest = Self::now()?;
        let mut stable_polls = 0;
        for _ in 0..MAX_POLLS {
            tokio::time::sleep(POLL_INTERVAL).await;
            let now = Self::now()?;
            stable_polls = if now.rss + (now.rss >> 8) < lowest.rss { 0 } else { stable_polls + 1 };
            lowest = Self { rss: lowest.rss.min(now.rss), heap: now.heap };
            if stable_polls == SETTLED_POLLS {
                break;
            }
        }
        Ok(lowest)
    }

    /// The growth since `before`.
    #[must_use]
    pub fn since(self, before: Self) -> Self {
        Self { rss: self.rss.saturating_sub(before.rss), heap: self.heap.saturating_sub(before.heap) }
    }
}

/// Parses a line such as `Rss: 12 kB` in a file of `/proc`, and returns bytes.
pub(crate) fn parse_kilobytes(text: &str, label: &str) -> Option<usize> {
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    Some(line.trim().strip_suffix("kB")?.trim().parse::<usize>().ok()? << 10)
}

impl fmt::Display for Megabytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} MB", self.0 as f64 / 1e6)
    }
}

pub use crate::compat::memory::*;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_smaps_rollup() {
        let rollup = "55d0-7ffe ---p 00000000 00:00 0 [rollup]\nRss:                1732 kB\nPss:  594 kB\n";
        assert_eq!(parse_kilobytes(rollup, "Rss:"), Some(1_732 << 10));
        assert_eq!(parse_kilobytes("Pss: 594 kB\n", "Rss:"), None);
    }
}
