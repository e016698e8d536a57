//! The dominant load at 15,000 nodes: each watches all services and endpoint slices, so 100 updates per
//! second are 1.5 million deliveries. Over sockets that is 1.6 GB/s to encrypt and decrypt on one machine, so
//! the benchmark also measures one proxy's share out of 30, and all cursors without sockets.

use std::time::Duration;

use anyhow::{Context as _, Result};
use weir_bench::harness::report::{Table, Verdict};
use weir_bench::harness::scripted::{CollectionShape, Resource};
use weir_bench::memory::Megabytes;

use crate::rig::{Load, Scale, Transport};

const LOAD: Load = Load {
    resources: &[Resource::SERVICES, Resource::SLICES],
    rate: 100,
    // 250 ms of updates. If the average watcher lags further, updates are delayed and the rate is missed.
    max_in_flight: 25,
    length: Duration::from_secs(10),
    ..Load::BASELINE
};

/// More pod updates than a real apiserver takes on a small machine.
const NODE_PODS: Load = Load {
    shape: CollectionShape { objects: 10_000, bytes: 7_000, nodes: 5_000 },
    watchers: 5_000,
    rate: 1_000,
    length: Duration::from_secs(10),
    ..Load::BASELINE
};

/// Cursors run last, because they stay in this process until it exits.
const ROWS: [(&str, u64, Transport); 3] = [
    ("500 nodes, one connection each", 500, Transport::Sockets { per_connection: 1 }),
    ("15,000 nodes, 50 per connection", 15_000, Transport::Sockets { per_connection: 50 }),
    ("15,000 nodes as cursors, without sockets", 15_000, Transport::Cursors),
];

/// Runs the measurement.
pub(crate) async fn measure(scale: Scale) -> Result<bool> {
    let mut table = Table::new(&scale.title("5,000 nodes watch their own pods of 7 KB"))?;
    let measured = NODE_PODS.measure(scale).await?;
    table.check(
        "100 per connection",
        &measured.to_string(),
        "95 % of 1,000 updates/s",
        Verdict::of_timing(measured.is_sustained()),
    )?;
    let title = "every node watches 10,000 services and 10,000 endpoint slices of 1 KB, one hub per resource";
    let mut table = Table::new(&scale.title(title))?;
    for (name, watchers, transport) in ROWS {
        let measured = Load { watchers, transport, ..LOAD }.measure(scale).await.context(name)?;
        let figures = format!("{measured}; RSS {}", Megabytes(measured.rss));
        table.check(name, &figures, "95 % of 100 updates/s", Verdict::of_timing(measured.is_sustained()))?;
    }
    Ok(table.holds())
}
