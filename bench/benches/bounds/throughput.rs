//! Throughput of 1 KB updates through feed, shards and merge to one watcher, with TLS on both sides, for 20
//! s. The default window retains all updates (about 3 GB) and frees nothing in that time; the short window is
//! in steady state.

use std::time::Duration;

use anyhow::Result;
use weir_bench::harness::report::{Table, Verdict};
use weir_bench::harness::scripted::CollectionShape;
use weir_bench::memory::Megabytes;

use crate::rig::{Load, Measured, Retention, Scale};

const MIN_RATE: u64 = 100_000;

const STEADY: Load = Load {
    shape: CollectionShape { objects: 100_000, ..Load::BASELINE.shape },
    rate: MIN_RATE,
    length: Duration::from_secs(20),
    ..Load::BASELINE
};

/// A rate above capacity, so the watcher sets the pace. It stays within its hub's 4,096 events.
const SATURATING: Load =
    Load { retention: Retention::Short, rate: 20 * MIN_RATE, max_in_flight: 4_000, ..STEADY };

/// Runs the measurement.
pub(crate) async fn measure(scale: Scale) -> Result<bool> {
    let title =
        "updates of 100,000 pods of 1 KB, round-robin, through feed, 4 shards and merge to one watcher, 20 s";
    let mut table = Table::new(&scale.title(title))?;
    let max = SATURATING.measure(scale).await?;
    let verdict = Verdict::of_timing(max.rate() >= MIN_RATE as f64);
    table.check("maximum rate, window without its 75 s minimum", &figures(&max), "100,000/s", verdict)?;
    let steady = STEADY.measure(scale).await?;
    let verdict = Verdict::of_timing(steady.is_sustained());
    table.check("100,000/s on a schedule, default window", &figures(&steady), "95 % of the rate", verdict)?;
    Ok(table.holds())
}

fn figures(measured: &Measured) -> String {
    format!("{measured}; {} updates in the window, RSS {}", measured.window, Megabytes(measured.rss))
}
