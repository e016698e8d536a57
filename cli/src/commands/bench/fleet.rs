//! `weir bench fleet`: a row for each phase.

use std::time::Duration;

use clap::Args;
use weir_bench::schedule::Rate;
use weir_bench::{FleetSettings, FleetShape, Workload};

use super::arguments::parse_interval;
use crate::args::parse;

/// Arguments of `weir bench fleet`. The default shape is that of ClusterLoader2's load test.
#[derive(Debug, Args)]
pub(super) struct FleetArguments {
    /// Number of nodes. Each has a kubelet, a kube-proxy and agents.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    nodes: u16,
    /// Pods for each node, besides a small one for each of its clients. Each mounts a token, a config map and a Secret.
    #[arg(long, value_name = "N", default_value_t = 30)]
    pods_per_node: u8,
    /// Agents on each node. Each watches the node's pods, and every second one also its Node and all namespaces.
    #[arg(long, value_name = "N", default_value_t = 2)]
    agents: u8,
    /// Number of Services, each with an endpoint slice. Defaults to 1.6 for each node.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    services: Option<u16>,
    /// Number of namespaces. Defaults to one for 100 nodes.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    namespaces: Option<u16>,
    /// Share of the config maps and Secrets that are immutable. A kubelet ends their watch after its first read.
    #[arg(long, value_name = "PERCENT", default_value_t = 90, value_parser = clap::value_parser!(u8).range(..=100))]
    immutable: u8,
    /// Time over which the nodes start one after another, at first and in the restart.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse::duration)]
    restart_over: Duration,
    /// Duration of the steady phase, and of the phase with pod starts.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_interval)]
    duration: Duration,
    /// Pod updates per second over all nodes, in every phase. Defaults to 20 for 1,000 nodes, and at least 2.
    #[arg(long, value_name = "N")]
    write_rate: Option<Rate>,
    /// Pods that start per second over all nodes. Each ends after 5 s, or after half of a shorter phase than 10 s.
    /// None starts that would outlive the phase.
    #[arg(long, value_name = "N", default_value = "10")]
    pod_starts: Rate,
    /// Number of clients that start at a time.
    #[arg(long, value_name = "N", default_value_t = 120, value_parser = clap::value_parser!(u16).range(1..))]
    starting: u16,
    /// Give kubelets node certificates instead of tokens, by approving signing requests. They cannot be revoked, and
    /// expire after 40 minutes plus twice --duration and twice --restart-over.
    #[arg(long)]
    node_certificates: bool,
}

impl FleetArguments {
    pub(super) fn workload(&self) -> Workload {
        let nodes = usize::from(self.nodes);
        let writes =
            Rate::new(f64::from(self.nodes.max(100)) / 50.0).expect("the number of nodes is bounded");
        let shape = FleetShape {
            nodes,
            pods_per_node: self.pods_per_node.into(),
            agents: self.agents.into(),
            services: self.services.map_or((nodes * 8).div_ceil(5), usize::from),
            namespaces: self.namespaces.map_or(nodes.div_ceil(100), usize::from),
            immutable_percent: self.immutable.into(),
        };
        Workload::Fleet(FleetSettings {
            shape,
            duration: self.duration,
            writes: self.write_rate.unwrap_or(writes),
            pod_starts: self.pod_starts,
            restart_over: self.restart_over,
            starting: self.starting.into(),
            has_node_certificates: self.node_certificates,
        })
    }
}
