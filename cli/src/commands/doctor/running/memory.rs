//! Warns before the mirrors reach the memory limit, and works out the values that would fit.

use super::Process;
use super::release::Release;
use crate::commands::doctor::report::Check;
use crate::output::{bytes, percent};
use crate::process::memory::CGROUP_PERCENT;
use crate::report::status::Memory;

/// The share of the limit that objects may take without a warning.
const WARNING_PERCENT: u64 = 70;
/// Their share after the remedy. A relist holds a mirror twice, and the rest is for recent changes and clients.
const ADVISED_PERCENT: u64 = 40;
const MAX_SHARDS: u64 = 256;

/// Judges the fullest process that holds mirrors. A proxy only has replicas, which it drops without harm.
pub(super) fn check(processes: &[Process], release: Option<&Release>) -> Option<Check> {
    let holders = processes.iter().filter(|process| process.status.role.as_str() != "proxy");
    let limited = holders.filter_map(|process| Some((process, process.status.memory?)));
    let (process, memory) = limited.max_by_key(|(_, memory)| needed_percent(memory))?;
    let check = Check::new("the mirrors fit in the memory limit");
    let mut detail = format!(
        "their objects take {} of {} ({}) in {}",
        bytes(memory.object_bytes),
        bytes(memory.limit_bytes),
        percent(memory.object_bytes, memory.limit_bytes),
        process.name
    );
    if needed_percent(&memory) < WARNING_PERCENT {
        return Some(check.found(detail));
    }
    let mut problem = "the mirrors are near the memory limit";
    if memory.abandonments > 0 {
        problem = "the mirrors do not fit in the memory limit";
        detail += ", which has abandoned a mirror of unknown size, so check again after the remedy";
    }
    let shard = process.status.shards.first().filter(|_| process.status.role.as_str() == "shard");
    let remedy = remedy(&memory, shard.map(|shard| shard.count as u64), release);
    Some(check.warn(problem, detail).with_remedy(remedy))
}

/// A process that has abandoned a mirror needed at least its whole limit.
fn needed_percent(memory: &Memory) -> u64 {
    let held = memory.object_bytes.saturating_mul(100) / memory.limit_bytes.max(1);
    if memory.abandonments > 0 { held.max(100) } else { held }
}

/// Larger pods, or more pods of the same size. `shards` is `None` in the single topology.
fn remedy(memory: &Memory, shards: Option<u64>, release: Option<&Release>) -> String {
    let scale = |amount: u64| amount.saturating_mul(needed_percent(memory)).div_ceil(ADVISED_PERCENT);
    let container = |limit: u64| quantity(limit.saturating_mul(100) / CGROUP_PERCENT);
    let limit = scale(memory.limit_bytes);
    let count = scale(shards.unwrap_or(1));
    let larger = format!("{}.memory={}", if shards.is_some() { "shard" } else { "serve" }, container(limit));
    let larger = match release {
        Some(release) if memory.is_from_flag => {
            format!("remove --memory-limit from extraArgs, and {}", release.set(&larger))
        }
        Some(release) => release.set(&larger),
        None => format!("raise --memory-limit to {}, or in the chart set {larger}", quantity(limit)),
    };
    let more = match shards {
        _ if count > MAX_SHARDS => return larger,
        Some(_) => format!("shard.count={count}"),
        None => {
            format!("topology=sharded,shard.count={count},shard.memory={}", container(memory.limit_bytes))
        }
    };
    format!("{larger}  # or {more}, in two upgrades: see the chart's README")
}

/// Rounds up to a multiple of 256 MiB.
fn quantity(bytes: u64) -> String {
    match bytes.div_ceil(256 << 20) * 256 {
        mebibytes if mebibytes.is_multiple_of(1_024) => format!("{}Gi", mebibytes / 1_024),
        mebibytes => format!("{mebibytes}Mi"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::report::status::StatusReport;

    /// A process in a container of 2 GiB.
    fn process(role: &str, mebibytes: u64, abandonments: u64) -> Process {
        let limit_bytes = (2 << 30) / 100 * CGROUP_PERCENT;
        let memory =
            Some(Memory { limit_bytes, is_from_flag: false, object_bytes: mebibytes << 20, abandonments });
        let shards =
            serde_json::from_value(json!([{"index": 0, "count": 4, "state": "local", "nodes": []}])).unwrap();
        Process {
            name: role.into(),
            status: StatusReport { role: role.into(), memory, shards, ..StatusReport::default() },
        }
    }

    #[test]
    fn the_fullest_holder_of_mirrors_decides_the_values() {
        let release = Release::of_role(&json!({}), "weir");
        for (processes, expected) in [
            ([process("shard", 1_100, 0), process("proxy", 1_600, 0)], "√"),
            (
                [process("serve", 1_430, 0), process("serve", 10, 0)],
                "'serve.memory=4608Mi'  # or topology=sharded,shard.count=3,shard.memory=2Gi,",
            ),
            (
                [process("shard", 10, 0), process("shard", 1_150, 0)],
                "'shard.memory=3584Mi'  # or shard.count=7,",
            ),
            (
                [process("shard", 10, 1), process("shard", 1_150, 0)],
                "'shard.memory=5Gi'  # or shard.count=10,",
            ),
        ] {
            let text = check(&processes, Some(&release)).unwrap().to_string();
            assert!(text.contains(expected), "{text}");
        }
    }
}
