//! `weir bench fleet`: a row for each phase.

use std::time::Duration;

use clap::Args;
use weir_bench::internal::{FleetSettings, Workload};
use weir_bench::load::schedule::Rate;

use super::arguments::parse_interval;

/// Arguments of `weir bench fleet`.
#[derive(Debug, Args)]
pub(super) struct FleetArguments {
    /// Number of nodes. Each has a kubelet and two agents, with 25 watches together.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    nodes: u16,
    /// Pods of 7 KB for each node, besides three small ones for its clients.
    #[arg(long, value_name = "N", default_value_t = 10)]
    pods_per_node: u8,
    /// Duration of the steady phase, and of the phase with pod starts.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_interval)]
    duration: Duration,
    /// Pod updates per second over all nodes, in every phase. Defaults to 20 for 1,000 nodes, and at least 2.
    #[arg(long, value_name = "N")]
    write_rate: Option<Rate>,
    /// Pods that start per second over all nodes. Each ends after 6 s. Defaults to 5 for 1,000 nodes, and at least 0.5.
    #[arg(long, value_name = "N")]
    pod_starts: Option<Rate>,
    /// Number of clients that start at a time.
    #[arg(long, value_name = "N", default_value_t = 120, value_parser = clap::value_parser!(u16).range(1..))]
    starting: u16,
    /// Give kubelets node certificates instead of tokens, by approving signing requests. They cannot be revoked, and
    /// expire after 40 minutes plus twice --duration.
    #[arg(long)]
    node_certificates: bool,
}

impl FleetArguments {
    pub(super) fn workload(&self) -> Workload {
        let scaled = |for_thousand: f64| {
            Rate::new(for_thousand * f64::from(self.nodes.max(100)) / 1e3)
                .expect("the number of nodes is bounded")
        };
        Workload::Fleet(FleetSettings {
            nodes: self.nodes.into(),
            pods_per_node: self.pods_per_node.into(),
            duration: self.duration,
            writes: self.write_rate.unwrap_or(scaled(20.0)),
            pod_starts: self.pod_starts.unwrap_or(scaled(5.0)),
            starting: self.starting.into(),
            has_node_certificates: self.node_certificates,
        })
    }
}
