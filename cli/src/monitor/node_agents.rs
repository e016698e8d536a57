//! Remembers the nodes whose kube-proxy, kubelet or Cilium agent reads from this process.
//!
//! Each of them always watches its own Node. That names the node, which an address does not: kube-proxy masquerades
//! connections to a Service, and the forwarder's health checks come from every node.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use prometheus_client::metrics::{family::Family, gauge::Gauge};
use prometheus_client::registry::Registry;
use weir_proxy::{RequestRecord, RequestSink, ResponseOutput, Stage};

use crate::report::text::Text;

/// The programs by their `User-Agent`. Another that watches its Node may be a routed pod, which needs no forwarder.
const AGENTS: [&str; 3] = ["cilium-agent", "kube-proxy", "kubelet"];

#[derive(Debug, Default)]
pub(super) struct NodeAgents {
    /// The number of open watches of each agent and node. The limits on connections and streams bound the entries.
    watches: Mutex<BTreeMap<(&'static str, Text), usize>>,
    agent_nodes: Family<[(&'static str, &'static str); 1], Gauge>,
    /// The number of Node objects, which tells a node that has left weir from one that has left the cluster.
    pub(super) cluster_nodes: Gauge,
}

impl NodeAgents {
    /// Every agent has a series from the start, so that a process without any node says so.
    pub(super) fn register(&self, registry: &mut Registry) {
        for agent in AGENTS {
            drop(self.agent_nodes.get_or_create(&[("agent", agent)]));
        }
        registry.register(
            "agent_nodes",
            "Nodes whose kubelet, kube-proxy or Cilium agent reads from this process",
            self.agent_nodes.clone(),
        );
        registry.register(
            "cluster_nodes",
            "Nodes of the cluster, or 0 without a mirror of nodes",
            self.cluster_nodes.clone(),
        );
    }

    /// The nodes of each agent.
    pub(super) fn report(&self) -> BTreeMap<Text, BTreeSet<Text>> {
        let mut agents: BTreeMap<Text, BTreeSet<Text>> = BTreeMap::new();
        for (agent, node) in self.watches.lock().keys() {
            agents.entry(Text::from(*agent)).or_default().insert(node.clone());
        }
        agents
    }
}

impl RequestSink for NodeAgents {
    fn record(&self, request: &RequestRecord, stage: Stage, _: ResponseOutput) {
        let Some(key) = agent_and_node(request) else { return };
        let mut watches = self.watches.lock();
        let before = watches.remove(&key).unwrap_or_default();
        let open = match stage {
            Stage::Opened => before + 1,
            Stage::Running => before,
            Stage::Finished { .. } => before.saturating_sub(1),
        };
        self.agent_nodes
            .get_or_create(&[("agent", key.0)])
            .inc_by(i64::from(open > 0) - i64::from(before > 0));
        if open > 0 {
            watches.insert(key, open);
        }
    }
}

/// `None` unless the request is an agent's successful watch of one Node.
fn agent_and_node(request: &RequestRecord) -> Option<(&'static str, Text)> {
    if !request.is_long_running || &*request.resource != "nodes" {
        return None;
    }
    let program = request.user_agent.split('/').next()?;
    let agent = AGENTS.into_iter().find(|agent| *agent == program)?;
    Some((agent, request.field_selector.strip_prefix("metadata.name=")?.into()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    fn watch(user_agent: &str, resource: &str, field_selector: &str) -> RequestRecord {
        RequestRecord {
            user_agent: user_agent.into(),
            resource: resource.into(),
            field_selector: field_selector.into(),
            is_long_running: true,
            ..RequestRecord::default()
        }
    }

    #[test]
    fn a_node_counts_while_an_agent_watches_it() {
        let agents = NodeAgents::default();
        let gauge = || agents.agent_nodes.get_or_create(&[("agent", "kube-proxy")]).get();
        let own = watch("kube-proxy/v1.37.0 (linux/amd64)", "nodes", "metadata.name=a");
        for request in [
            &own,
            &own,
            &watch("csi-driver/v1", "nodes", "metadata.name=b"),
            &watch("kubelet/v1.37.0", "configmaps", "metadata.name=c"),
            &watch("cilium-agent/1.19", "nodes", ""),
        ] {
            agents.record(request, Stage::Opened, ResponseOutput::default());
        }
        let finished = Stage::Finished { duration: Duration::ZERO, bytes: 0 };
        agents.record(
            &RequestRecord { is_long_running: false, ..own.clone() },
            finished,
            ResponseOutput::default(),
        );
        agents.record(&own, finished, ResponseOutput::default());
        assert_eq!(json!(agents.report()), json!({"kube-proxy": ["a"]}));
        assert_eq!(gauge(), 1);
        agents.record(&own, finished, ResponseOutput::default());
        assert!(agents.report().is_empty());
        assert_eq!(gauge(), 0);
    }
}
