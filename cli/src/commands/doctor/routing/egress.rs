//! Finds the pods whose egress NetworkPolicies do not let them reach weir.
//!
//! Policies apply after a Service's address has been translated, so the destination is a pod of weir and its own port.
//!
//! An `ipBlock` is taken to match the addresses of pods, although that depends on the network plugin.

use serde_json::Value;
use weir_routing::items;
use weir_upstream::is_in_network;

use crate::cluster::objects::{self, labels, selects, text};

/// A pod of weir as the destination of a connection.
pub(super) struct Destination<'a> {
    pub(super) namespace: &'a Value,
    pub(super) pod: &'a Value,
    /// The Service's `targetPort`: a number or a name.
    pub(super) target_port: &'a Value,
}

/// The names of the policies that isolate `pod`, if none of them lets it reach every destination.
pub(super) fn blocking<'a>(
    pod: &Value,
    policies: &'a [Value],
    destinations: &[Destination<'_>],
) -> Vec<&'a str> {
    let isolates = |policy: &&Value| {
        objects::namespace(policy) == objects::namespace(pod)
            && items(&policy["spec"]["policyTypes"]).iter().any(|kind| kind == "Egress")
            && selects(&policy["spec"]["podSelector"], labels(pod))
    };
    let isolating: Vec<_> = policies.iter().filter(isolates).collect();
    let is_allowed = |destination: &Destination<'_>| {
        let mut rules = isolating.iter().flat_map(|policy| items(&policy["spec"]["egress"]));
        rules.any(|rule| destination.is_allowed_by(rule, objects::namespace(pod)))
    };
    // Most network plugins apply no policy to the node's own network.
    if pod["spec"]["hostNetwork"] == true || destinations.iter().all(is_allowed) {
        return Vec::new();
    }
    isolating.into_iter().map(objects::name).collect()
}

impl Destination<'_> {
    /// The number of the port on the pod.
    pub(super) fn port(&self) -> Option<u64> {
        self.number_of(self.target_port)
    }

    fn number_of(&self, port: &Value) -> Option<u64> {
        let mut ports = items(&self.pod["spec"]["containers"]).iter().flat_map(|one| items(&one["ports"]));
        port.as_u64().or_else(|| ports.find(|named| named["name"] == *port)?["containerPort"].as_u64())
    }

    fn is_allowed_by(&self, rule: &Value, rule_namespace: &str) -> bool {
        let peers = items(&rule["to"]);
        let ports = items(&rule["ports"]);
        (peers.is_empty() || peers.iter().any(|peer| self.is_peer(peer, rule_namespace)))
            && (ports.is_empty() || ports.iter().any(|port| self.has_port(port)))
    }

    fn is_peer(&self, peer: &Value, rule_namespace: &str) -> bool {
        if let Some(block) = peer.get("ipBlock") {
            let address = text(&self.pod["status"]["podIP"]).parse().ok();
            let has_pod = |cidr: &Value| address.is_some_and(|address| is_in_network(address, text(cidr)));
            return has_pod(&block["cidr"]) && !items(&block["except"]).iter().any(has_pod);
        }
        let is_in_namespace = match peer.get("namespaceSelector") {
            Some(selector) => selects(selector, labels(self.namespace)),
            None => rule_namespace == objects::name(self.namespace),
        };
        is_in_namespace && selects(&peer["podSelector"], labels(self.pod))
    }

    fn has_port(&self, port: &Value) -> bool {
        let is_in_range = || {
            let first = self.number_of(&port["port"])?;
            Some((first..=port["endPort"].as_u64().unwrap_or(first)).contains(&self.port()?))
        };
        matches!(text(&port["protocol"]), "" | "TCP")
            && (port["port"].is_null() || is_in_range() == Some(true))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn policy(name: &str, rules: &Value) -> Value {
        json!({
            "metadata": {"name": name, "namespace": "shop"},
            "spec": {"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Egress"], "egress": rules},
        })
    }

    fn blocked_by(policies: &[Value]) -> Vec<&str> {
        let client = json!({"metadata": {"namespace": "shop", "labels": {"app": "web"}}});
        let namespace = json!({"metadata": {"name": "weir", "labels": {"team": "platform"}}});
        let pod = json!({
            "metadata": {"labels": {"app": "weir"}},
            "spec": {"containers": [{"ports": [{"name": "https", "containerPort": 6443}]}]},
            "status": {"podIP": "10.244.1.7"},
        });
        blocking(
            &client,
            policies,
            &[Destination { namespace: &namespace, pod: &pod, target_port: &json!("https") }],
        )
    }

    #[test]
    fn a_rule_must_allow_the_pod_of_weir_and_its_own_port() {
        let team = json!({"matchLabels": {"team": "platform"}});
        let app = |name| json!({"matchLabels": {"app": name}});
        for (rule, is_allowed) in [
            (json!({}), true),
            (json!({"ports": [{"port": 6443}]}), true),
            (json!({"ports": [{"port": 443}]}), false),
            (json!({"ports": [{"port": "https"}]}), true),
            (json!({"ports": [{"port": "admin"}]}), false),
            (json!({"ports": [{"port": 6000, "endPort": 7000}]}), true),
            (json!({"ports": [{"protocol": "TCP"}]}), true),
            (json!({"ports": [{"protocol": "UDP", "port": 6443}]}), false),
            (json!({"to": [{"namespaceSelector": team}]}), true),
            (json!({"to": [{"namespaceSelector": team}], "ports": [{"port": 53}]}), false),
            (json!({"to": [{"namespaceSelector": app("weir")}]}), false),
            (json!({"to": [{"namespaceSelector": {}, "podSelector": app("weir")}]}), true),
            (json!({"to": [{"namespaceSelector": {}, "podSelector": app("dns")}]}), false),
            (json!({"to": [{"podSelector": app("weir")}]}), false),
            (json!({"to": [{"ipBlock": {"cidr": "0.0.0.0/0"}}]}), true),
            (json!({"to": [{"ipBlock": {"cidr": "10.244.1.7/32"}}]}), true),
            (json!({"to": [{"ipBlock": {"cidr": "10.244.0.0/24"}}]}), false),
            (json!({"to": [{"ipBlock": {"cidr": "::/0"}}]}), false),
            (json!({"to": [{"ipBlock": {"cidr": "0.0.0.0/0", "except": ["10.0.0.0/8"]}}]}), false),
        ] {
            assert_eq!(blocked_by(&[policy("one", &json!([rule]))]).is_empty(), is_allowed, "{rule}");
        }
    }

    #[test]
    fn policies_add_up_and_only_those_that_isolate_the_pod_count() {
        let deny = policy("deny", &Value::Null);
        let dns = policy("dns", &json!([{"ports": [{"port": 53}]}]));
        assert_eq!(blocked_by(&[deny.clone(), dns]), ["deny", "dns"]);
        assert!(blocked_by(&[deny.clone(), policy("all", &json!([{}]))]).is_empty());
        for (field, value) in [
            ("/metadata/namespace", json!("other")),
            ("/spec/policyTypes", json!(["Ingress"])),
            ("/spec/podSelector/matchLabels/app", json!("db")),
        ] {
            let mut other = deny.clone();
            *other.pointer_mut(field).unwrap() = value;
            assert!(blocked_by(&[other]).is_empty(), "{field}");
        }
    }
}
