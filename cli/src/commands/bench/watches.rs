//! `weir bench watches`: one row for each watch scope.

use std::num::NonZeroU32;

use clap::Args;
use weir_bench::collection::ResourceKind;
use weir_bench::measure::Scenario;
use weir_bench::schedule::Plan;
use weir_bench::watchers::SyncMode;
use weir_bench::watches::{WatchScope, WatchSettings};

use super::arguments::PlanArguments;

/// Arguments of `weir bench watches`.
#[derive(Debug, Args)]
pub(super) struct WatchArguments {
    /// Resource to watch: pods, configmaps, secrets, services or nodes.
    #[arg(long, value_name = "KIND", default_value = "pods")]
    kind: ResourceKind,
    /// Number of watchers.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    watchers: u32,
    /// Watch scopes, one row each: whole, node, name, shard:N. Nodes, names and ranges are assigned
    /// round-robin.
    #[arg(long, value_name = "PART,…", value_delimiter = ',', default_value = "whole")]
    of: Vec<WatchScope>,
    /// Start with the initial state (sendInitialEvents) instead of at the current resourceVersion.
    #[arg(long)]
    watch_list: bool,
    /// Number of writes scheduled at the same instant. --rate remains the average rate.
    #[arg(long, value_name = "N", default_value = "1")]
    burst: NonZeroU32,
    #[command(flatten)]
    plan: PlanArguments,
}

impl WatchArguments {
    /// A measurement for each row.
    pub(super) fn scenarios(&self) -> (Vec<Scenario>, Vec<Plan>) {
        let plans = self.plan.plans().into_iter().map(|plan| Plan { burst: self.burst, ..plan });
        let begin = if self.watch_list { SyncMode::WatchList } else { SyncMode::Now };
        let kind = self.kind;
        let count = self.watchers as usize;
        let row =
            |watched: &WatchScope| Scenario::Watches(WatchSettings { kind, count, watched: *watched, begin });
        (self.of.iter().map(row).collect(), plans.collect())
    }
}
