//! Counts the nodes with the chart's forwarder that read from weir, and names the others.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use http::StatusCode;
use serde_json::Value;

use super::cluster::{CONCURRENT_READS, Cluster, OF_WEIR, ReadError};
use super::objects::{self, component, some_of, text};
use super::report::{Check, causes};
use crate::output::first_of;
use crate::report::addresses::AddressReport;
use crate::report::text::Text;

const DESCRIPTION: &str = "all nodes read from weir";
const FORWARDERS: &str = "app.kubernetes.io/name%3Dweir,app.kubernetes.io/component%3Dforwarder";
/// The DaemonSet's annotation with the namespace of its weir.
const NAMESPACE_ANNOTATION: &str = "weir.dev/namespace";
/// A kubelet has its own forwarder, a static pod. So it does not show that a node uses the DaemonSet's.
const KUBELET: &str = "kubelet";
const MAX_NAMED: usize = 10;
const REMEDY: &str = "point their kube-proxy or Cilium agent at the forwarder. `kubeadm upgrade` undoes that for kube-proxy. \
                      If the client is there, the log of the forwarder's pod in kube-system says why it avoids weir, as \
                      for a minute after an outage";

/// The nodes of one release, according to its forwarders and its pods of weir.
#[derive(Default)]
struct Survey {
    /// The nodes with a forwarder, and whether that is ready.
    forwarders: BTreeMap<String, bool>,
    /// The nodes on which each agent reads from weir.
    agents: BTreeMap<Text, BTreeSet<Text>>,
    /// The cause for each pod of weir that has not reported its nodes.
    failures: Vec<String>,
}

/// One check for each forwarder. There is none if the doctor may not look for one.
pub(super) async fn check(cluster: &Cluster<'_>) -> Vec<Check> {
    let unreadable =
        |error: &ReadError| Check::new(DESCRIPTION).warn("the nodes cannot be checked", causes(error));
    let daemon_sets = match cluster.list("/apis/apps/v1/namespaces/kube-system/daemonsets", FORWARDERS).await
    {
        Ok(daemon_sets) => daemon_sets,
        Err(error) if error.status() == Some(StatusCode::FORBIDDEN) => return Vec::new(),
        Err(error) => return vec![unreadable(&error)],
    };
    let mut checks = Vec::new();
    for daemon_set in &daemon_sets {
        let name = objects::name(daemon_set);
        let namespace = text(&daemon_set["metadata"]["annotations"][NAMESPACE_ANNOTATION]);
        if !objects::is_name(namespace) {
            checks.push(unannotated(name));
        } else if cluster.release_namespace().is_none_or(|own| own == namespace) {
            let survey = Box::pin(Survey::take(cluster, name, namespace)).await;
            let remedy = cluster.admin_port_remedy();
            checks.push(survey.map_or_else(|error| unreadable(&error), |survey| survey.check(name, remedy)));
        }
    }
    checks
}

/// The warning for a DaemonSet that does not name the namespace of its weir.
fn unannotated(daemon_set: &str) -> Check {
    let detail = format!("the DaemonSet {daemon_set} lacks a valid annotation {NAMESPACE_ANNOTATION}");
    let annotate = format!("kubectl --namespace kube-system annotate --overwrite daemonset {daemon_set}");
    Check::new(DESCRIPTION)
        .warn("the nodes cannot be checked", detail)
        .with_remedy(format!("{annotate} {NAMESPACE_ANNOTATION}=NAMESPACE  # the namespace of weir"))
}

impl Survey {
    async fn take(cluster: &Cluster<'_>, daemon_set: &str, namespace: &str) -> Result<Self, ReadError> {
        let mut survey = Self::default();
        let add = |pod: &Value| {
            let node = text(&pod["spec"]["nodeName"]);
            if pod["metadata"]["ownerReferences"][0]["name"] == daemon_set && !node.is_empty() {
                *survey.forwarders.entry(node.to_owned()).or_default() |= objects::is_ready(pod);
            }
        };
        cluster.for_each("/api/v1/namespaces/kube-system/pods", FORWARDERS, add).await?;

        let mut servers = cluster.list(&format!("/api/v1/namespaces/{namespace}/pods"), OF_WEIR).await?;
        // A pod that drains still has its watches.
        servers
            .retain(|pod| matches!(component(pod), "serve" | "proxy") && pod["status"]["phase"] == "Running");
        let reports = stream::iter(&servers).map(|pod| cluster.report::<AddressReport>(pod, "/addresses"));
        let reports: Vec<_> = reports.buffered(CONCURRENT_READS).collect().await;
        for report in reports {
            match report {
                Ok(report) => {
                    for (agent, nodes) in report.node_agents {
                        survey.agents.entry(agent).or_default().extend(nodes);
                    }
                }
                Err(error) => survey.failures.push(causes(&error)),
            }
        }
        Ok(survey)
    }

    fn check(&self, daemon_set: &str, admin_port_remedy: &str) -> Check {
        let check = Check::new(DESCRIPTION);
        let total = self.forwarders.len();
        if total == 0 {
            return check
                .warn("no node has a forwarder", format!("the DaemonSet {daemon_set} has no pods"))
                .with_remedy(format!("kubectl --namespace kube-system describe daemonset {daemon_set}"));
        }
        let reading = self.nodes_of(|agent| agent != KUBELET);
        let direct: Vec<_> = self.forwarders.keys().filter(|node| !reading.contains(node.as_str())).collect();
        if direct.is_empty() {
            return check.found(format!("{total} of {total} ({})", self.count_agents()));
        }
        let names = first_of(&direct, MAX_NAMED);
        if !self.failures.is_empty() {
            let problem =
                format!("the doctor cannot tell whether {} of {total} nodes read from weir", direct.len());
            let detail = format!("{}; the nodes are {names}", some_of(&self.failures));
            return check.warn(problem, detail).with_remedy(admin_port_remedy);
        }
        let mut detail = format!("these do not: {names}");
        let kubelets = self.nodes_of(|agent| agent == KUBELET);
        let partly: Vec<_> = direct.iter().filter(|node| kubelets.contains(node.as_str())).collect();
        if !partly.is_empty() {
            detail += &format!("; only the kubelet does on {}", some_of(&partly));
        }
        let unready: Vec<_> = direct.iter().filter(|node| !self.forwarders[node.as_str()]).collect();
        if !unready.is_empty() {
            detail += &format!("; the forwarder is not ready on {}", some_of(&unready));
        }
        check
            .warn(format!("{} of {total} nodes read from weir", total - direct.len()), detail)
            .with_remedy(REMEDY)
    }

    /// The nodes on which one of the wanted agents reads from weir.
    fn nodes_of(&self, is_wanted: fn(&str) -> bool) -> BTreeSet<&str> {
        let agents = self.agents.iter().filter(|(agent, _)| is_wanted(agent.as_str()));
        agents.flat_map(|(_, nodes)| nodes).map(Text::as_str).collect()
    }

    /// The number of nodes of each agent, such as `kube-proxy on 2, kubelet on 1`.
    fn count_agents(&self) -> String {
        let counts = self.agents.iter().map(|(agent, nodes)| {
            let nodes = nodes.iter().filter(|node| self.forwarders.contains_key(node.as_str()));
            format!("{agent} on {}", nodes.count())
        });
        counts.collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_without_an_agent_at_weir_is_named_unless_a_pod_has_not_answered() {
        let nodes = |count| (0..count).map(|index| format!("n{index:04}"));
        let judge = |reading, failures: &[&str]| {
            let survey = Survey {
                forwarders: nodes(5_000).map(|node| (node.clone(), node != "n4999")).collect(),
                agents: [("kube-proxy".into(), nodes(reading).map(Into::into).collect())].into(),
                failures: failures.iter().map(ToString::to_string).collect(),
            };
            survey.check("weir-forwarder", "look").to_string()
        };
        assert_eq!(
            judge(5_001, &["refused"]),
            "√ all nodes read from weir: 5000 of 5000 (kube-proxy on 5000)\n"
        );
        let most = judge(1, &[]);
        assert!(
            most.starts_with("‼ 1 of 5000 nodes read from weir\n    these do not: n0001, n0002,"),
            "{most}"
        );
        assert!(most.contains("n0010 and 4989 more; the forwarder is not ready on n4999\n"), "{most}");
        let unknown = judge(4_999, &["refused"]);
        assert!(
            unknown.contains("cannot tell whether 1 of 5000 nodes read from weir\n    refused;"),
            "{unknown}"
        );
    }

    #[test]
    fn a_kubelet_does_not_hide_a_kube_proxy_that_is_direct() {
        let judge = |agents: Value| {
            let survey = Survey {
                forwarders: [("a".to_owned(), true), ("b".to_owned(), true)].into(),
                agents: serde_json::from_value(agents).unwrap(),
                failures: Vec::new(),
            };
            survey.check("weir-forwarder", "look").to_string()
        };
        for (agents, expected) in [
            (json!({"kubelet": ["a", "b"]}), "these do not: a, b; only the kubelet does on a, b\n"),
            (json!({"kubelet": ["a", "b"], "kube-proxy": ["a"]}), "not: b; only the kubelet does on b\n"),
            (json!({"kubelet": ["a"], "kube-proxy": ["a", "b"]}), "2 of 2 (kube-proxy on 2, kubelet on 1)"),
            (json!({"cilium-agent": ["a", "b"]}), "2 of 2 (cilium-agent on 2)"),
        ] {
            let text = judge(agents);
            assert!(text.contains(expected), "{text}");
        }
    }
}
