//! Counts the nodes with the chart's forwarder that read from weir, and names the others.
//!
//! A program that reads from weir on one node belongs there on all of them, and so does any kube-proxy.
//! Only the control plane's kubelets stay direct.

use std::collections::{BTreeMap, BTreeSet};

use http::StatusCode;
use serde_json::Value;
use weir_routing::items;

use super::report::{Check, causes};
use crate::cluster::objects::{self, component, some_of, text};
use crate::cluster::{Cluster, OF_WEIR, ReadError};
use crate::output::first_of;
use crate::report::addresses::AddressReport;
use crate::report::text::Text;

const DESCRIPTION: &str = "all nodes read from weir";
const WITHOUT_KUBELETS: &str = "all nodes read from weir, except their kubelets";
const FORWARDERS: &str = "app.kubernetes.io/name%3Dweir,app.kubernetes.io/component%3Dforwarder";
/// The DaemonSet's annotation with the namespace of its weir.
const NAMESPACE_ANNOTATION: &str = "weir.dev/namespace";
const SYSTEM_PODS: &str = "/api/v1/namespaces/kube-system/pods";
/// The static pods that the node script starts, and those beside which it starts none.
const KUBELET_FORWARDERS: &str = "k8s-app%3Dweir-kubelet-forwarder";
const APISERVERS: &str = "component%3Dkube-apiserver";
const KUBE_PROXIES: &str = "k8s-app%3Dkube-proxy";
const KUBELET: &str = "kubelet";
const KUBE_PROXY: &str = "kube-proxy";
/// Stands for the client of the DaemonSet's forwarder while no node has one at weir.
const ANY_AGENT: &str = "kube-proxy or the Cilium agent";
const MAX_NAMED: usize = 10;

const AGENT_REMEDY: &str =
    "Point kube-proxy or the Cilium agent at the forwarder; `kubeadm upgrade` undoes that for kube-proxy";
const KUBELET_REMEDY: &str = "Run `bash weir-node.sh move` on each node with a direct kubelet";
const FORWARDER_REMEDY: &str = "If that is done, the log of the node's forwarder in kube-system says why it avoids weir, as for a minute after an outage";
const WEIR_IS_DOWN: &str =
    "weir is down. Mend its pods, as the checks of the chart say; the nodes then return by themselves";

/// The nodes of one release, according to its forwarders and its pods of weir.
#[derive(Default)]
struct Survey {
    /// The nodes with a forwarder, and whether that is ready.
    forwarders: BTreeMap<String, bool>,
    /// The nodes whose kubelet belongs at their own apiserver.
    control_plane: BTreeSet<String>,
    has_kubelet_forwarder: bool,
    has_kube_proxy: bool,
    /// Whether any pod that serves clients is ready.
    is_weir_ready: bool,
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
            if pod["metadata"]["ownerReferences"][0]["name"] == daemon_set && !node_of(pod).is_empty() {
                *survey.forwarders.entry(node_of(pod).to_owned()).or_default() |= objects::is_ready(pod);
            }
        };
        cluster.for_each(SYSTEM_PODS, FORWARDERS, add).await?;
        let add = |pod: &Value| _ = survey.control_plane.insert(node_of(pod).to_owned());
        cluster.for_each(SYSTEM_PODS, APISERVERS, add).await?;
        survey.has_kubelet_forwarder = has_pod(cluster, KUBELET_FORWARDERS).await?;
        survey.has_kube_proxy = has_pod(cluster, KUBE_PROXIES).await?;

        let mut servers = cluster.list(&format!("/api/v1/namespaces/{namespace}/pods"), OF_WEIR).await?;
        // A pod that drains still has its watches.
        servers
            .retain(|pod| matches!(component(pod), "serve" | "proxy") && pod["status"]["phase"] == "Running");
        survey.is_weir_ready = servers.iter().any(objects::is_ready);
        for report in cluster.reports::<AddressReport>(&servers, "/addresses").await {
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
        let by_program = self.direct_nodes();
        let direct: BTreeSet<_> = by_program.values().flatten().copied().collect();
        let direct = Vec::from_iter(direct);
        if direct.is_empty() {
            let check = if self.uses_kubelets() { check } else { Check::new(WITHOUT_KUBELETS) };
            return check.found(format!("{total} of {total} ({})", self.count_agents()));
        }
        if !self.is_weir_ready {
            return check
                .warn("the nodes fall back to the apiserver", "no pod of weir that serves clients is ready")
                .with_remedy(WEIR_IS_DOWN);
        }
        if !self.failures.is_empty() {
            let problem =
                format!("the doctor cannot tell whether {} of {total} nodes read from weir", direct.len());
            let detail =
                format!("{}; the nodes are {}", some_of(&self.failures), first_of(&direct, MAX_NAMED));
            return check.warn(problem, detail).with_remedy(admin_port_remedy);
        }
        let names =
            |(program, nodes): (_, &Vec<_>)| format!("{program} is direct on {}", first_of(nodes, MAX_NAMED));
        let mut details: Vec<_> = by_program.iter().map(names).collect();
        let unready: Vec<_> = direct.iter().filter(|node| !self.forwarders[**node]).collect();
        if !unready.is_empty() {
            details.push(format!("the forwarder is not ready on {}", some_of(&unready)));
        }
        let mut remedies = Vec::new();
        remedies.extend(by_program.keys().any(|program| *program != KUBELET).then_some(AGENT_REMEDY));
        remedies.extend(by_program.contains_key(KUBELET).then_some(KUBELET_REMEDY));
        remedies.push(FORWARDER_REMEDY);
        check
            .warn(format!("{} of {total} nodes read from weir", total - direct.len()), details.join("; "))
            .with_remedy(remedies.join(". "))
    }

    /// For each program that belongs at weir, the nodes on which it is not, if there are any.
    fn direct_nodes(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut programs: Vec<_> =
            self.agents.keys().map(Text::as_str).filter(|name| *name != KUBELET).collect();
        programs.extend(self.has_kube_proxy.then_some(KUBE_PROXY));
        if programs.is_empty() {
            programs.push(ANY_AGENT);
        }
        programs.extend(self.uses_kubelets().then_some(KUBELET));
        let direct = programs.into_iter().map(|program| {
            let reading = self.agents.get(&program.into());
            let nodes = self.forwarders.keys().map(String::as_str).filter(|node| {
                let stays_direct = program == KUBELET && self.control_plane.contains(*node);
                !stays_direct && !reading.is_some_and(|reading| reading.contains(&(*node).into()))
            });
            (program, nodes.collect::<Vec<_>>())
        });
        direct.filter(|(_, nodes)| !nodes.is_empty()).collect()
    }

    /// Whether any kubelet has been moved, even if all have fallen back.
    fn uses_kubelets(&self) -> bool {
        self.has_kubelet_forwarder || self.agents.contains_key(&KUBELET.into())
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

async fn has_pod(cluster: &Cluster<'_>, selector: &str) -> Result<bool, ReadError> {
    let first = cluster.get(format!("{SYSTEM_PODS}?labelSelector={selector}&limit=1")).await?;
    Ok(!items(&first["items"]).is_empty())
}

fn node_of(pod: &Value) -> &str {
    text(&pod["spec"]["nodeName"])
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
                is_weir_ready: true,
                ..Survey::default()
            };
            survey.check("weir-forwarder", "look").to_string()
        };
        assert_eq!(
            judge(5_001, &["refused"]),
            "√ all nodes read from weir, except their kubelets: 5000 of 5000 (kube-proxy on 5000)\n"
        );
        let most = judge(1, &[]);
        assert!(
            most.starts_with("‼ 1 of 5000 nodes read from weir\n    kube-proxy is direct on n0001, n0002,"),
            "{most}"
        );
        assert!(most.contains("n0010 and 4989 more; the forwarder is not ready on n4999\n"), "{most}");
        let unknown = judge(4_999, &["refused"]);
        assert!(
            unknown.contains("cannot tell whether 1 of 5000 nodes read from weir\n    refused;"),
            "{unknown}"
        );
    }

    /// The node a is of the control plane.
    fn three_nodes(agents: Value) -> Survey {
        Survey {
            forwarders: ["a", "b", "c"].map(|node| (node.to_owned(), true)).into(),
            control_plane: ["a".to_owned()].into(),
            agents: serde_json::from_value(agents).unwrap(),
            is_weir_ready: true,
            ..Survey::default()
        }
    }

    #[test]
    fn no_program_hides_another_that_is_direct() {
        let all = ["a", "b", "c"];
        for (agents, expected) in [
            (
                json!({"kubelet": ["b", "c"]}),
                "0 of 3 nodes read from weir\n    kube-proxy or the Cilium agent is",
            ),
            (json!({"kubelet": ["b", "c"], "kube-proxy": ["a", "c"]}), "\n    kube-proxy is direct on b\n"),
            (
                json!({"kubelet": ["b"], "kube-proxy": all}),
                "\n    kubelet is direct on c\n    remedy: Run `bash",
            ),
            (json!({"cilium-agent": all, "kube-proxy": ["a"]}), "\n    kube-proxy is direct on b, c\n"),
            (
                json!({"kubelet": ["b", "c"], "kube-proxy": all}),
                "√ all nodes read from weir: 3 of 3 (kube-proxy on 3, kubelet on 2)",
            ),
            (
                json!({"cilium-agent": all}),
                "√ all nodes read from weir, except their kubelets: 3 of 3 (cilium-agent on 3)",
            ),
        ] {
            let text = three_nodes(agents).check("weir-forwarder", "look").to_string();
            assert!(text.contains(expected), "{text}");
        }
        let reset = Survey { has_kube_proxy: true, ..three_nodes(json!({"cilium-agent": all})) };
        assert!(
            reset.check("weir-forwarder", "look").to_string().contains("kube-proxy is direct on a, b, c\n")
        );
        let fallen_back = Survey { has_kubelet_forwarder: true, ..three_nodes(json!({"kube-proxy": all})) };
        assert!(
            fallen_back.check("weir-forwarder", "look").to_string().contains("kubelet is direct on b, c\n")
        );
    }

    #[test]
    fn the_nodes_are_not_blamed_while_weir_is_down() {
        let survey =
            Survey { is_weir_ready: false, failures: vec!["refused".to_owned()], ..three_nodes(json!({})) };
        let text = survey.check("weir-forwarder", "look").to_string();
        assert!(text.contains("remedy: weir is down") && !text.contains("forwarder"), "{text}");
    }
}
