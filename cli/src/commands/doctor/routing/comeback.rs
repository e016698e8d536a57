//! Finds the `preferred` pods that fell back to the apiserver and have not returned to weir.
//!
//! weir cannot see a connection to the apiserver. So these are the pods that ran during weir's last outage, and that no
//! pod of weir has heard from since.

use std::collections::BTreeMap;
use std::net::IpAddr;

use jiff::Timestamp;
use serde_json::Value;
use weir_routing::items;

use super::workloads::WorkloadName;
use crate::cluster::objects::{self, labels, selects, some_of, text};
use crate::commands::doctor::report::Check;
use crate::report::addresses::AddressReport;

pub(super) const DESCRIPTION: &str = "preferred pods have come back to weir";

/// The pods that may have fallen back.
pub(super) struct Comeback {
    /// The cluster IP of the `preferred` Service.
    address: String,
    ready_since: Timestamp,
    candidates: BTreeMap<WorkloadName, Vec<Candidate>>,
}

struct Candidate {
    name: String,
    /// Empty on the host's network, where an address does not identify a pod.
    addresses: Vec<IpAddr>,
}

impl Comeback {
    /// `None` if no pod of weir is ready.
    pub(super) fn new(service: &Value, ready_pods: &[Value], deployments: &[Value]) -> Option<Self> {
        // A rollout replaces every pod without an outage, which only the Deployment remembers.
        // But it stops being `Available` whenever it is one pod short, although its other pods still serve.
        // Once a later rollout has replaced those pods, nothing shows that, and an outage is assumed.
        let owners = deployments.iter().filter(|deployment| {
            deployment["spec"]["strategy"]["rollingUpdate"]["maxUnavailable"] == 0
                && deployment["status"]["readyReplicas"].as_u64() > Some(0)
                && ready_pods.iter().any(|pod| selects(&deployment["spec"]["selector"], labels(pod)))
        });
        let available = owners.filter_map(|deployment| true_since(deployment, "Available"));
        let ready_since =
            ready_pods.iter().filter_map(|pod| true_since(pod, "Ready")).chain(available).min()?;
        let address = text(&service["spec"]["clusterIP"]).to_owned();
        Some(Self { address, ready_since, candidates: BTreeMap::new() })
    }

    pub(super) fn add(&mut self, pod: &Value) {
        let is_preferred = items(&pod["spec"]["hostAliases"]).iter().any(|alias| alias["ip"] == self.address);
        let status = &pod["status"];
        let containers =
            items(&status["containerStatuses"]).iter().chain(items(&status["initContainerStatuses"]));
        let mut starts = containers.filter_map(|container| time(&container["state"]["running"]["startedAt"]));
        if !is_preferred || !objects::is_active(pod) || !starts.any(|start| start < self.ready_since) {
            return;
        }
        let own = if pod["spec"]["hostNetwork"] == true { &[] } else { items(&status["podIPs"]) };
        let addresses = own.iter().filter_map(|address| text(&address["ip"]).parse().ok()).collect();
        let candidate = Candidate { name: objects::name(pod).to_owned(), addresses };
        self.candidates.entry(WorkloadName::of(pod)).or_default().push(candidate);
    }

    pub(super) fn has_candidates(&self) -> bool {
        !self.candidates.is_empty()
    }

    /// Drops the pods that have used one pod of weir since the outage.
    pub(super) fn remove_clients(&mut self, report: &AddressReport) {
        let is_client = |address| report.last_seen.get(&address) >= Some(&self.ready_since.as_second());
        self.candidates.retain(|_, pods| {
            pods.retain(|pod| !pod.addresses.iter().copied().any(is_client));
            !pods.is_empty()
        });
    }

    /// One warning for each workload that is left, or else one success.
    pub(super) fn checks(&self) -> Vec<Check> {
        let since = self.ready_since;
        if !self.has_candidates() {
            return vec![Check::new(DESCRIPTION).found(format!("it has been ready since {since}"))];
        }
        let check = |(workload, pods): (&WorkloadName, &Vec<Candidate>)| {
            let names: Vec<_> = pods.iter().map(|pod| pod.name.as_str()).collect();
            let (verdict, evidence) = match pods.iter().all(|pod| pod.addresses.is_empty()) {
                true => {
                    ("may not have come back to weir", "weir cannot tell pods on the host's network apart")
                }
                false => ("has not come back to weir", "weir has no watch or recent request from there"),
            };
            let detail = format!(
                "{} ran before weir became ready at {since}, and {evidence}; a client that fell back stays at the \
                 apiserver",
                some_of(&names)
            );
            Check::new(format!("{workload} has come back to weir"))
                .warn(format!("{workload} {verdict}"), detail)
                .with_remedy(restart(workload, &names))
        };
        self.candidates.iter().map(check).collect()
    }
}

/// The apiserver validates the names of pods, but not those of their owners.
fn restart(workload: &WorkloadName, pods: &[&str]) -> String {
    let WorkloadName { kind, namespace, name } = workload;
    match kind.as_str() {
        "Deployment" | "StatefulSet" | "DaemonSet" if objects::is_name(name) => {
            format!("kubectl --namespace {namespace} rollout restart {}/{name}", kind.to_lowercase())
        }
        "Pod" => "delete the pod and create it again, since it has no controller".to_owned(),
        _ => format!("kubectl --namespace {namespace} delete pod {}", pods.join(" ")),
    }
}

fn true_since(object: &Value, condition: &str) -> Option<Timestamp> {
    let mut conditions = items(&object["status"]["conditions"]).iter();
    time(&conditions.find(|is| is["type"] == condition && is["status"] == "True")?["lastTransitionTime"])
}

fn time(value: &Value) -> Option<Timestamp> {
    text(value).parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn at(second: i64) -> String {
        Timestamp::from_second(second).unwrap().to_string()
    }

    fn with_condition(condition: &str, since: i64) -> Value {
        json!({"status": {"conditions": [{"type": condition, "status": "True", "lastTransitionTime": at(since)}]}})
    }

    fn comeback(deployments: &[Value]) -> Comeback {
        let pods = [with_condition("Ready", 200), with_condition("Ready", 100)];
        Comeback::new(&json!({"spec": {"clusterIP": "10.0.0.3"}}), &pods, deployments).unwrap()
    }

    #[test]
    fn a_rollout_is_no_outage() {
        let mut deployment = with_condition("Available", 10);
        deployment["status"]["readyReplicas"] = json!(2);
        deployment["spec"] = json!({"selector": {}, "strategy": {"rollingUpdate": {"maxUnavailable": 0}}});
        for (field, value, expected) in [
            ("/status/readyReplicas", json!(1), 10),
            ("/status/readyReplicas", Value::Null, 100),
            ("/status/conditions/0/status", json!("False"), 100),
            ("/status/conditions/0/lastTransitionTime", json!(at(200)), 100),
            ("/spec/strategy/rollingUpdate/maxUnavailable", json!("100%"), 100),
            ("/spec/selector", json!({"matchLabels": {"app": "other"}}), 100),
        ] {
            let mut changed = deployment.clone();
            *changed.pointer_mut(field).unwrap() = value;
            assert_eq!(comeback(&[changed]).ready_since.as_second(), expected, "{field}");
        }
    }

    #[test]
    fn a_preferred_pod_is_named_if_it_ran_in_the_outage_and_has_not_been_seen_since() {
        let pod = json!({
            "metadata": {
                "name": "db-0",
                "namespace": "shop",
                "ownerReferences": [{"kind": "StatefulSet", "name": "db", "controller": true}],
            },
            "spec": {"hostNetwork": false, "hostAliases": [{"ip": "10.0.0.3"}]},
            "status": {
                "podIPs": [{"ip": "2001:db8::1"}, {"ip": "192.0.2.1"}],
                "containerStatuses": [{"state": {"running": {"startedAt": at(50)}}}],
            },
        });
        for (field, value, last_seen, expected) in [
            (
                "/spec/hostNetwork",
                json!(false),
                99,
                "kubectl --namespace shop rollout restart statefulset/db\n",
            ),
            ("/spec/hostNetwork", json!(false), 100, "√"),
            ("/spec/hostNetwork", json!(true), 100, "cannot tell pods on the host's network apart"),
            ("/spec/hostAliases/0/ip", json!("10.0.0.2"), 99, "√"),
            ("/status/containerStatuses/0/state/running/startedAt", json!(at(101)), 99, "√"),
            ("/metadata/ownerReferences/0/kind", json!("Job"), 99, "shop delete pod db-0\n"),
            ("/metadata/ownerReferences/0/name", json!("db; true"), 99, "shop delete pod db-0\n"),
            ("/metadata/ownerReferences", Value::Null, 99, "create it again"),
        ] {
            let mut changed = pod.clone();
            *changed.pointer_mut(field).unwrap() = value;
            let mut comeback = comeback(&[]);
            comeback.add(&changed);
            let last_seen = [([192, 0, 2, 1].into(), last_seen)].into();
            comeback.remove_clients(&AddressReport { last_seen, ..AddressReport::default() });
            let text = comeback.checks()[0].to_string();
            assert!(text.contains(expected), "{field}: {text}");
        }
    }
}
