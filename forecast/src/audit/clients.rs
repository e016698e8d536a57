//! Tells from the users' names whether and how to route each. The rules are those of docs/guides/direct-clients.md.

use std::collections::{BTreeMap, BTreeSet};

use weir_routing::install::is_label;
use weir_routing::{LABEL, Mode};

/// Words in the namespaces and account names of well-known clients that must stay direct, and the reason.
const DIRECT: [(&str, &str); 4] = [
    (
        "antrea aws-node azure-cns calico canal cilium cni contiv flannel kindnet kube-proxy kube-router kuryr \
         multus netd network-node-identity network-operator nsx ovn ovnkube sdn spiderpool terway tigera weave \
         whereabouts ztunnel",
        "it carries the traffic to weir; only the forwarder is safe, see docs/guides/kube-proxy.md and node-agents.md",
    ),
    (
        "argo-cd argocd cattle config-management fleet-agent flux fluxcd gitops helm-controller helm-operator \
         kapp-controller kustomize-controller source-controller spinnaker",
        "you may need it to repair weir",
    ),
    ("kube-apiserver kube-controller-manager kube-scheduler", "weir needs it in order to start"),
    ("aws-iam-authenticator keystone-auth oauth-apiserver pinniped", "it authenticates the clients of weir"),
];
/// Words in the names of namespaces that often hold such a client, whether or not the log shows it.
const PLATFORMS: &str = "consul istio-system kuma-system linkerd openshift";

/// An account has at most 340 bytes. Beyond the limit, no namespace is known to be safe to label.
pub(super) const MAX_ACCOUNTS: usize = 100_000;

/// The service accounts of all events, since a client that only writes may have to stay direct too.
#[derive(Debug, Default)]
pub(super) struct Accounts {
    seen: BTreeSet<String>,
    /// By namespace, the first account that must stay direct.
    direct: BTreeMap<String, String>,
}

impl Accounts {
    pub(super) fn add(&mut self, user: &str) {
        if self.seen.len() == MAX_ACCOUNTS || self.seen.contains(user) {
            return;
        }
        let Some((namespace, name)) = account(user) else { return };
        self.seen.insert(user.to_owned());
        if direct_reason(namespace, name).is_some() {
            self.direct.entry(namespace.to_owned()).or_insert_with(|| name.to_owned());
        }
    }

    /// A line for a shell that says how to route the user's pods, or the reason why the user should stay direct.
    pub(super) fn advice(&self, user: &str) -> Result<String, &'static str> {
        let (namespace, name) = account(user).ok_or(match user {
            "system:apiserver" => "it is the apiserver itself",
            _ if user.starts_with("system:kube-") => "weir needs it in order to start",
            _ => "it is not a service account, so no label routes it",
        })?;
        if let Some(reason) = direct_reason(namespace, name) {
            return Err(reason);
        }
        let label = format!("{LABEL}={}", Mode::Preferred.as_str());
        let obstacle = match self.direct.get(namespace) {
            Some(other) => format!("{other} in {namespace} must stay direct"),
            None if has_word(namespace, PLATFORMS) || self.seen.len() == MAX_ACCOUNTS => {
                format!("others in {namespace} may have to stay direct")
            }
            None => return Ok(format!("kubectl label namespace {namespace} {label}")),
        };
        Ok(format!("# put {label} only on the pod templates that run as {name}: {obstacle}"))
    }
}

/// The namespace and name of a service account. Both are valid, and so need no escaping.
fn account(user: &str) -> Option<(&str, &str)> {
    let (namespace, name) = user.strip_prefix("system:serviceaccount:")?.split_once(':')?;
    let is_name =
        name.len() <= 253 && name.chars().all(|one| one.is_ascii_alphanumeric() || "-.".contains(one));
    (is_label(namespace) && is_name).then_some((namespace, name))
}

fn direct_reason(namespace: &str, name: &str) -> Option<&'static str> {
    if namespace == "weir" || has_word(name, "weir") {
        return Some("it belongs to weir");
    }
    match DIRECT.into_iter().find(|(words, _)| has_word(namespace, words) || has_word(name, words)) {
        Some((_, reason)) => Some(reason),
        None if namespace == "kube-system" => {
            Some("weir may need it; in kube-system, only a pod's own label routes it")
        }
        None => None,
    }
}

fn has_word(name: &str, words: &str) -> bool {
    let name = format!("-{name}-");
    words.split(' ').any(|word| name.contains(word) && name.contains(&format!("-{word}-")))
}
