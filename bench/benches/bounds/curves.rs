//! Scaling curves: weir's CPU time per update as one parameter varies. It may grow at most linearly with the
//! data that an update touches, and not with anything else. The time covers the whole process, so wakeups and
//! system calls dominate at low rates.

use anyhow::{Context as _, Result};
use weir_bench::harness::growth::exponent;
use weir_bench::harness::report::{Table, Verdict};

use crate::rig::{Load, Scale};

/// Tolerance on an exponent, for caches, trees and noise: 1.6 times the cost at ten times the size.
const TOLERANCE: f64 = 0.2;

struct Curve {
    name: &'static str,
    sizes: &'static [u64],
    /// The exponent that the design promises.
    bound: f64,
    vary: fn(&mut Load, u64),
}

const CURVES: [Curve; 6] = [
    Curve {
        name: "unfiltered watchers",
        sizes: &[1, 10, 100, 1_000, 10_000],
        bound: 1.0,
        // A rate that two cores sustain at the largest size. Lagging watchers would get cheaper, batched
        // events.
        vary: |load, watchers| (load.watchers, load.rate) = (watchers, 10),
    },
    Curve {
        name: "interests, of which one matches",
        sizes: &[1, 10, 100, 1_000, 10_000],
        bound: 0.0,
        vary: |load, nodes| (load.watchers, load.shape.nodes) = (nodes, nodes),
    },
    // Every shard must report its progress at each revision, even without an event.
    Curve { name: "shards", sizes: &[1, 4, 16], bound: 1.0, vary: |load, shards| load.shards = shards },
    Curve {
        name: "objects of 300 bytes",
        sizes: &[1_000, 10_000, 100_000, 1_000_000],
        bound: 0.0,
        vary: |load, objects| (load.shape.objects, load.shape.bytes) = (objects, 0),
    },
    Curve {
        name: "bytes of each of 1,000 objects",
        sizes: &[1_000, 10_000, 100_000],
        bound: 1.0,
        vary: |load, bytes| (load.shape.objects, load.shape.bytes) = (1_000, bytes as usize),
    },
    Curve {
        name: "updates per second",
        sizes: &[100, 1_000, 10_000, 50_000],
        bound: 0.0,
        vary: |load, rate| load.rate = rate,
    },
];

/// Runs the measurement.
pub(crate) async fn measure(scale: Scale) -> Result<bool> {
    let title = "CPU per update, socket to socket; unless varied: 10,000 pods of 1 KB, 4 shards, 1 watcher";
    let mut table = Table::new(&scale.title(title))?;
    for curve in &CURVES {
        curve.measure(&mut table, scale).await?;
    }
    Ok(table.holds())
}

impl Curve {
    async fn measure(&self, table: &mut Table, scale: Scale) -> Result<()> {
        let mut points = Vec::new();
        let mut all_sustained = true;
        for size in self.sizes.iter().copied() {
            let mut load = Load::BASELINE;
            let name = format!("{}: {size}", self.name);
            (self.vary)(&mut load, size);
            let measured = load.measure(scale).await.with_context(|| name.clone())?;
            let void = if measured.is_sustained() { "" } else { "; VOID, the rate was not achieved" };
            table.figure(&name, &format!("{measured}{void}"))?;
            all_sustained &= measured.is_sustained();
            points.push((size as f64, measured.micros_per_update()));
        }
        let all = exponent(&points);
        let last = exponent(&points[points.len() - 2..]);
        table.check(
            &format!("**{}: exponent**", self.name),
            &format!("{all:.2}; of the last step {last:.2}"),
            &format!("{} + {TOLERANCE}", self.bound),
            Verdict::of_timing(all_sustained && all.max(last) <= self.bound + TOLERANCE),
        )
    }
}
