//! Groups the labelled pods by workload, and says of each whether it reaches weir.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};

use serde_json::Value;
use weir_routing::install::Install;
use weir_routing::mutation::{self, Context, NO_TOKEN};
use weir_routing::{API_NAME, CA_BUNDLE, LABEL, Mode, NOT_ROUTED, OFF, ROUTED, items};

use super::egress::{self, Destination};
use crate::cluster::objects::{self, labels, some_of, text};
use crate::commands::doctor::certificates;
use crate::commands::doctor::report::Check;

/// The pods seen so far.
pub(super) struct Workloads<'a> {
    install: &'a Install,
    policies: &'a [Value],
    destinations: &'a [Destination<'a>],
    by_name: BTreeMap<WorkloadName, Workload<'a>>,
}

/// A pod's controller, or the pod itself.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WorkloadName {
    pub(super) kind: String,
    pub(super) namespace: String,
    pub(super) name: String,
}

#[derive(Default)]
struct Workload<'a> {
    pods: BTreeMap<State, Vec<String>>,
    /// The NetworkPolicies that keep its pods from weir.
    blocked_by: BTreeSet<&'a str>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Routed(&'static str),
    Off,
    LeftAlone(String),
    /// The webhook would route it, but has not seen it.
    Missed,
    OutdatedMode,
    OutdatedAddress,
    OutdatedCa,
}

impl<'a> Workloads<'a> {
    pub(super) fn new(
        install: &'a Install,
        policies: &'a [Value],
        destinations: &'a [Destination<'a>],
    ) -> Self {
        Self { install, policies, destinations, by_name: BTreeMap::new() }
    }

    /// Adds a pod that has the label, or whose namespace has it.
    pub(super) fn add(&mut self, pod: &Value, namespace_mode: Option<Mode>) {
        if !objects::is_active(pod) {
            return;
        }
        let state = State::of(pod, namespace_mode, self.install);
        let workload = self.by_name.entry(WorkloadName::of(pod)).or_default();
        if !matches!(state, State::Off | State::LeftAlone(_)) {
            workload.blocked_by.extend(egress::blocking(pod, self.policies, self.destinations));
        }
        workload.pods.entry(state).or_default().push(objects::name(pod).to_owned());
    }

    /// One check for each workload, and another if a policy blocks it.
    pub(super) fn checks(&self) -> Vec<Check> {
        let mut checks = Vec::new();
        for (name, workload) in &self.by_name {
            checks.push(workload.check(name));
            let Some(weir) = self.destinations.first().filter(|_| !workload.blocked_by.is_empty()) else {
                continue;
            };
            let policies = some_of(&workload.blocked_by.iter().collect::<Vec<_>>());
            let port = weir.port().map_or_else(|| "https".to_owned(), |port| port.to_string());
            let namespace = objects::name(weir.namespace);
            checks.push(
                Check::new(format!("{name} may connect to weir"))
                    .warn(
                        format!("{name} may not connect to weir"),
                        format!("no egress rule in the NetworkPolicies {policies} allows it"),
                    )
                    .with_remedy(format!(
                        "allow TCP port {port} of weir's pods in the namespace {namespace}"
                    )),
            );
        }
        checks
    }
}

impl Workload<'_> {
    fn check(&self, name: &WorkloadName) -> Check {
        let groups =
            self.pods.iter().map(|(state, pods)| format!("{} {state} ({})", pods.len(), some_of(pods)));
        let detail = groups.collect::<Vec<_>>().join("; ");
        let check = Check::new(format!("{name} is routed as labelled"));
        let remedies: BTreeSet<_> = self.pods.keys().filter_map(State::remedy).collect();
        if remedies.is_empty() {
            return check.found(detail);
        }
        let check = check.warn(format!("{name} is not routed as labelled"), detail);
        check.with_remedy(remedies.into_iter().collect::<Vec<_>>().join("; "))
    }
}

impl State {
    fn of(pod: &Value, namespace_mode: Option<Mode>, install: &Install) -> Self {
        let annotations = &pod["metadata"]["annotations"];
        let label = labels(pod)[LABEL].as_str();
        if let Some(mode) = Mode::parse(text(&annotations[ROUTED])) {
            let is_wanted = label.map_or(namespace_mode, Mode::parse) == Some(mode);
            return if is_wanted { Self::of_routed(pod, mode, install) } else { Self::OutdatedMode };
        }
        if label == Some(OFF) {
            return Self::Off;
        }
        if let Some(reason) = annotations[NOT_ROUTED].as_str() {
            return Self::LeftAlone(reason.to_owned());
        }
        let namespace = objects::namespace(pod);
        let context = Context {
            install: Ok(install),
            has_fallback: true,
            namespace,
            namespace_mode,
            is_manifest: false,
        };
        match mutation::route(&mut pod.clone(), &context) {
            mutation::Outcome::LeftAlone(reason) => Self::LeftAlone(reason),
            _ => Self::Missed,
        }
    }

    fn of_routed(pod: &Value, mode: Mode, install: &Install) -> Self {
        let aliases = items(&pod["spec"]["hostAliases"]).iter();
        let aliases = aliases.filter(|alias| items(&alias["hostnames"]).iter().any(|name| name == API_NAME));
        let addresses: Vec<_> =
            aliases.filter_map(|alias| text(&alias["ip"]).parse::<std::net::IpAddr>().ok()).collect();
        if addresses != install.addresses(mode) {
            return Self::OutdatedAddress;
        }
        // A CA that has been retired since does no harm.
        let trusted = certificates::parse(text(&pod["metadata"]["annotations"][CA_BUNDLE]).as_bytes());
        let is_current =
            certificates::parse(install.ca_bundle.as_bytes()).iter().all(|ca| trusted.contains(ca));
        if is_current { Self::Routed(mode.as_str()) } else { Self::OutdatedCa }
    }

    /// `None` if nothing is wrong.
    fn remedy(&self) -> Option<&'static str> {
        match self {
            Self::Routed(_) | Self::Off => None,
            Self::LeftAlone(reason) if reason == NO_TOKEN => None,
            Self::LeftAlone(_) => {
                Some("remove the cause and replace the pods, or label them weir.dev/route=off")
            }
            Self::Missed | Self::OutdatedMode | Self::OutdatedAddress | Self::OutdatedCa => Some(
                "replace the pods, as `kubectl rollout restart` does; if they come from `weir route`, run it again",
            ),
        }
    }
}

impl Display for State {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Routed(mode) => write!(f, "routed as {mode}"),
            Self::Off => f.write_str("labelled off"),
            Self::LeftAlone(reason) => write!(f, "left alone because {reason}"),
            Self::Missed => f.write_str("created while weir was down or before the label was set"),
            Self::OutdatedMode => f.write_str("routed by an earlier value of the label"),
            Self::OutdatedAddress => f.write_str("with an outdated address"),
            Self::OutdatedCa => f.write_str("with an outdated CA"),
        }
    }
}

impl WorkloadName {
    /// A Deployment names its ReplicaSets after itself and the template's hash.
    pub(super) fn of(pod: &Value) -> Self {
        let named = |kind: &str, name: &str| Self {
            kind: kind.to_owned(),
            namespace: objects::namespace(pod).to_owned(),
            name: name.to_owned(),
        };
        let owner =
            items(&pod["metadata"]["ownerReferences"]).iter().find(|owner| owner["controller"] == true);
        let Some(owner) = owner else { return named("Pod", objects::name(pod)) };
        let name = text(&owner["name"]);
        let hash = text(&labels(pod)["pod-template-hash"]);
        match (text(&owner["kind"]), name.strip_suffix(&format!("-{hash}"))) {
            ("ReplicaSet", Some(deployment)) => named("Deployment", deployment),
            (kind, _) => named(kind, name),
        }
    }
}

impl Display for WorkloadName {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind, self.namespace, self.name)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weir_routing::install::Settings;

    use super::*;

    fn ca() -> String {
        rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem()
    }

    fn install() -> Install {
        let service = "weir/weir".parse().unwrap();
        Install {
            settings: Settings { service, ca: String::new(), cluster_domain: "cluster.local".into() },
            required: [10, 0, 0, 2].into(),
            preferred: [10, 0, 0, 3].into(),
            apiserver: [10, 0, 0, 1].into(),
            ca_bundle: ca(),
        }
    }

    /// A pod of the Deployment `web`, after ServiceAccount admission.
    fn pod(name: &str) -> Value {
        let root = json!({"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]});
        let sources = json!([{"serviceAccountToken": {"path": "token"}}, {"configMap": root}]);
        let mount = json!({"name": "kube-api-access-x", "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount"});
        json!({
            "metadata": {
                "name": name,
                "namespace": "shop",
                "labels": {"pod-template-hash": "5d"},
                "ownerReferences": [{"kind": "ReplicaSet", "name": "web-5d", "controller": true}],
            },
            "spec": {
                "containers": [{"name": "web", "volumeMounts": [mount]}],
                "volumes": [{"name": "kube-api-access-x", "projected": {"sources": sources}}],
            },
        })
    }

    fn admitted(mut pod: Value, install: Result<&Install, &str>) -> Value {
        let namespace_mode = Some(Mode::Preferred);
        let context =
            Context { install, has_fallback: true, namespace: "shop", namespace_mode, is_manifest: false };
        mutation::route(&mut pod, &context);
        pod
    }

    #[test]
    fn a_routed_pod_is_outdated_once_a_new_one_would_get_another_mode_address_or_ca() {
        let old = install();
        let retired = Install { ca_bundle: format!("{}{}", ca(), old.ca_bundle), ..old.clone() };
        let routed = admitted(pod("a"), Ok(&retired));
        let state = |install: &Install| State::of(&routed, Some(Mode::Preferred), install);
        assert_eq!(state(&old), State::Routed("preferred"));
        assert_eq!(
            state(&Install { preferred: [10, 0, 0, 9].into(), ..old.clone() }),
            State::OutdatedAddress
        );
        assert_eq!(
            state(&Install { ca_bundle: format!("{}{}", old.ca_bundle, ca()), ..old.clone() }),
            State::OutdatedCa
        );
        assert_eq!(State::of(&routed, Some(Mode::Required), &old), State::OutdatedMode);
    }

    #[test]
    fn a_workload_gets_a_warning_only_for_pods_that_should_be_routed_and_are_not() {
        let install = install();
        let mut workloads = Workloads::new(&install, &[], &[]);
        let mut add = |pod: Value| {
            workloads.add(&pod, Some(Mode::Preferred));
            workloads.checks().iter().map(ToString::to_string).collect::<String>()
        };
        let changed = |name: &str, part: &str, field: &str, value: Value| {
            let mut pod = pod(name);
            pod[part][field] = value;
            pod
        };
        add(admitted(pod("a"), Ok(&install)));
        add(changed("ended", "status", "phase", json!("Succeeded")));
        add(changed("b", "metadata", "labels", json!({"pod-template-hash": "5d", LABEL: OFF})));
        let healthy =
            format!("1 routed as preferred (a); 1 labelled off (b); 1 left alone because {NO_TOKEN} (c)");
        assert_eq!(
            add(changed("c", "spec", "volumes", json!([]))),
            format!("√ Deployment shop/web is routed as labelled: {healthy}\n")
        );
        let missed = add(pod("d"));
        assert!(missed.starts_with('‼') && missed.contains("; 1 created while weir was down"), "{missed}");
        let mut bare = admitted(pod("e"), Err("its CA is unreadable"));
        bare["metadata"]["ownerReferences"] = Value::Null;
        let text = add(bare);
        assert!(
            text.contains(
                "‼ Pod shop/e is not routed as labelled\n    1 left alone because its CA is unreadable (e)"
            ),
            "{text}"
        );
    }
}
