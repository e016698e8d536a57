//! The permissions of weir's own identity. `weir rbac` prints them, and `weir doctor` checks them.
//!
//! Clients are authorized with their own credentials, so these roles do not give weir their permissions.
//!
//! The roles' names have a colon. The chart's names end in a namespace, which cannot have one, so applying the printed
//! roles never replaces those of a release. They end in the service account, so neither do they replace those of
//! another account.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};
use weir_core::GroupResource;
use weir_shard_node::TICK_NAME;

use crate::output;

/// The resources that weir mirrors.
#[derive(Debug, Default)]
pub(crate) struct Scope {
    /// The resources that were named.
    pub(crate) named: BTreeSet<GroupResource>,
    /// Whether the built-in resources that weir mirrors on demand are included.
    pub(crate) has_built_in: bool,
}

/// A ClusterRole. It displays as a manifest.
pub(crate) struct Role {
    pub(crate) name: String,
    pub(crate) rules: Vec<Rule>,
}

/// One rule, and why weir needs it.
pub(crate) struct Rule {
    pub(crate) reason: &'static str,
    pub(crate) need: Need,
    pub(crate) policy: PolicyRule,
}

/// When weir needs a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// Without it, reads that weir is meant to serve are passed through.
    Always,
    /// Without it, weir does less.
    Optional,
    /// With `--client-ca-file`.
    ClientCertificates,
    /// Optional, and unused with `--upstream-authorizers none`.
    LocalAuthorization,
    /// Optional, and missed only with `--upstream-authorizers auto`.
    AutoAuthorizers,
}

/// An RBAC rule for either paths or the resources of one group. It displays as an item of a YAML list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PolicyRule {
    #[serde(rename = "nonResourceURLs", skip_serializing_if = "Vec::is_empty")]
    pub(crate) paths: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) api_groups: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) resources: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) resource_names: Vec<String>,
    pub(crate) verbs: Vec<String>,
}

impl Scope {
    /// The roles for reading upstream: `weir:shard` for discovery and cluster identity, and `weir:mirrored` for
    /// the mirrored resources, if there are any.
    pub(crate) fn shard_roles(&self) -> Vec<Role> {
        let mut rules = self.discovery_rules();
        // A custom resource's mirror watches its APIService and its CRD for its whole lifetime.
        if self.is_open() || !self.in_dotted_groups().is_empty() {
            rules.push(Rule {
                reason: "Detects an aggregated API server taking over a group whose CRDs remain.",
                need: Need::Optional,
                policy: PolicyRule::on("apiregistration.k8s.io", &["apiservices"], &["watch"]),
            });
            let any = PolicyRule::on("apiextensions.k8s.io", &["customresourcedefinitions"], &["watch"]);
            let resource_names = if self.is_open() { Vec::new() } else { self.in_dotted_groups() };
            rules.push(Rule {
                reason: "Notices a changed schema. Without it, the events of a custom resource wait for gets of its CRD.",
                need: Need::Optional,
                policy: PolicyRule { resource_names, ..any },
            });
        }
        rules.push(Rule {
            reason: "The uid of kube-system identifies the cluster. Mirrors are discarded if it changes.",
            need: Need::Optional,
            policy: PolicyRule::on("", &["namespaces"], &["get"]).named(&["kube-system"]),
        });
        let mirror_rules = self.rules_by_group(&["list", "watch"]).into_iter().map(|policy| Rule {
            reason: "Mirrors are loaded and updated with list and watch only.",
            need: if self.named.is_empty() { Need::Optional } else { Need::Always },
            policy,
        });
        let events = ["", "events.k8s.io"].into_iter().filter(|_| self.has_built_in).map(|group| Rule {
            reason: "Mirrors Events for clients that poll them. Without it, their reads are passed through.",
            need: Need::Optional,
            policy: PolicyRule::on(group, &["events"], &["list", "watch"]),
        });
        let mirrored = Role { name: "weir:mirrored".to_owned(), rules: mirror_rules.chain(events).collect() };
        let roles = [Role { name: "weir:shard".to_owned(), rules }, mirrored];
        roles.into_iter().filter(|role| !role.rules.is_empty()).collect()
    }

    /// The role for serving clients. Clients with tokens can be authorized without it.
    pub(crate) fn proxy_role(&self) -> Role {
        let kinds = ["roles", "rolebindings", "clusterroles", "clusterrolebindings"];
        let mut rules = self.discovery_rules();
        rules.push(Rule {
            reason: "Authorizes users with client certificates. `weir rbac --tokens-only` leaves it out.",
            need: Need::ClientCertificates,
            policy: PolicyRule::on("authorization.k8s.io", &["subjectaccessreviews"], &["create"]),
        });
        rules.push(Rule {
            reason: "Reauthorizes open watches as soon as RBAC changes. Without it, they wait for the periodic re-check.",
            need: Need::Optional,
            policy: PolicyRule::on("rbac.authorization.k8s.io", &kinds, &["list", "watch"]),
        });
        Role { name: "weir:proxy".to_owned(), rules }
    }

    /// The rules that would let weir write the tick object of every mirrored resource that has ticks.
    pub(crate) fn tick_rules(&self) -> Vec<PolicyRule> {
        let named = self.named.iter().filter(|resource| !resource.is_events()).cloned().collect();
        Self { named, ..*self }
            .rules_by_group(&["patch"])
            .into_iter()
            .map(|rule| rule.named(&[TICK_NAME]))
            .collect()
    }

    /// Whether weir may discover any resource.
    fn is_open(&self) -> bool {
        self.has_built_in || self.named.is_empty()
    }

    /// The named resources that may be custom: a CRD's group always contains a dot.
    fn in_dotted_groups(&self) -> Vec<String> {
        self.named.iter().filter(|resource| resource.group.contains('.')).map(ToString::to_string).collect()
    }

    fn rules_by_group(&self, verbs: &[&str]) -> Vec<PolicyRule> {
        let mut all = self.named.clone();
        all.extend(weir_core::policy::mirrored_on_demand().filter(|_| self.has_built_in));
        let mut by_group: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for GroupResource { group, resource } in &all {
            by_group.entry(group).or_default().push(resource);
        }
        by_group.into_iter().map(|(group, resources)| PolicyRule::on(group, &resources, verbs)).collect()
    }

    /// Rules for the discovery that every process does before mirroring a resource. The core group has no
    /// aggregated server or CRDs.
    fn discovery_rules(&self) -> Vec<Rule> {
        let mut rules = vec![Rule {
            reason: "Discovery: the preferred version of a group, the kind of a resource, whether it can be watched.",
            need: Need::Always,
            policy: PolicyRule::get_paths(self.discovery_paths()),
        }];
        if self.is_open() || self.named.iter().any(|resource| !resource.group.is_empty()) {
            rules.push(Rule {
                reason: "Detects groups of aggregated API servers, which have their own resource versions.",
                need: Need::Always,
                policy: PolicyRule::on("apiregistration.k8s.io", &["apiservices"], &["get"]),
            });
        }
        let definitions = if self.is_open() { Vec::new() } else { self.in_dotted_groups() };
        if self.is_open() || !definitions.is_empty() {
            let any = PolicyRule::on("apiextensions.k8s.io", &["customresourcedefinitions"], &["get"]);
            rules.push(Rule {
                reason: "Reads the selectable fields of custom resources.",
                need: Need::Always,
                policy: PolicyRule { resource_names: definitions, ..any },
            });
        }
        rules
    }

    fn discovery_paths(&self) -> Vec<String> {
        if self.is_open() {
            return owned(&["/api/v1", "/apis/*"]);
        }
        let groups: BTreeSet<&str> = self.named.iter().map(|resource| &*resource.group).collect();
        let paths = groups.into_iter().flat_map(|group| match group {
            "" => owned(&["/api/v1"]),
            group => vec![format!("/apis/{group}"), format!("/apis/{group}/*")],
        });
        paths.collect()
    }
}

/// The role for local authorization, which also needs the RBAC objects that `weir:proxy` may read.
pub(crate) fn local_authorization_role() -> Role {
    let flagz = Rule {
        reason: "Shows whether the apiserver's authorizers begin with Node and RBAC.",
        need: Need::AutoAuthorizers,
        policy: PolicyRule::get_paths(owned(&["/flagz"])),
    };
    let accounts = Rule {
        reason: "Shows that a pod-bound token is still valid, without asking the apiserver.",
        need: Need::LocalAuthorization,
        policy: PolicyRule::on("", &["serviceaccounts"], &["list", "watch"]),
    };
    Role { name: "weir:local-authorization".to_owned(), rules: vec![flagz, accounts] }
}

/// The name of a role, and of its binding, for the service account `NAMESPACE:NAME`. A namespace has no colon, so no
/// two accounts get the same name.
pub(crate) fn name_for_account(role: &str, account: impl Display) -> String {
    format!("{role}:{account}")
}

/// The rule for `--discover-apiservers`, which is needed in the namespace `default` only.
pub(crate) fn apiserver_discovery_rule() -> PolicyRule {
    PolicyRule::on("discovery.k8s.io", &["endpointslices"], &["list"])
}

impl PolicyRule {
    fn on(group: &str, resources: &[&str], verbs: &[&str]) -> Self {
        Self {
            api_groups: owned(&[group]),
            resources: owned(resources),
            verbs: owned(verbs),
            ..Self::default()
        }
    }

    fn get_paths(paths: Vec<String>) -> Self {
        Self { paths, verbs: owned(&["get"]), ..Self::default() }
    }

    fn named(self, names: &[&str]) -> Self {
        Self { resource_names: owned(names), ..self }
    }
}

impl Display for Role {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "apiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRole\nmetadata:")?;
        writeln!(f, "  name: {}\nrules:", quoted(&self.name))?;
        self.rules.iter().try_for_each(|rule| write!(f, "  # {}\n{}", rule.reason, rule.policy))
    }
}

impl Display for PolicyRule {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let fields = [
            ("nonResourceURLs", &self.paths),
            ("apiGroups", &self.api_groups),
            ("resources", &self.resources),
            ("resourceNames", &self.resource_names),
            ("verbs", &self.verbs),
        ];
        for (index, (key, words)) in fields.into_iter().filter(|(_, words)| !words.is_empty()).enumerate() {
            let words: Vec<_> = words.iter().map(String::as_str).map(quoted).collect();
            writeln!(f, "  {} {key}: [{}]", if index == 0 { '-' } else { ' ' }, words.join(", "))?;
        }
        Ok(())
    }
}

/// Formats a JSON string, which is also valid YAML.
pub(crate) fn quoted(word: &str) -> String {
    output::json(&word).trim_end().to_owned()
}

fn owned(words: &[&str]) -> Vec<String> {
    words.iter().copied().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(named: &[&str]) -> Scope {
        Scope { named: named.iter().copied().map(GroupResource::parse).collect(), has_built_in: false }
    }

    fn printed(mirrored: &[&str]) -> String {
        scope(mirrored).shard_roles().iter().map(ToString::to_string).collect()
    }

    /// The rule lines of the manifests, without comments.
    fn rules(mirrored: &[&str]) -> Vec<String> {
        let text = printed(mirrored);
        let lines = text.lines().filter(|line| line.starts_with("  - ") || line.starts_with("    "));
        lines.map(|line| line.trim_start_matches([' ', '-']).to_owned()).collect()
    }

    #[test]
    fn core_group_needs_no_crd_access() {
        let expected = [
            r#"nonResourceURLs: ["/api/v1"]"#,
            r#"verbs: ["get"]"#,
            r#"apiGroups: [""]"#,
            r#"resources: ["namespaces"]"#,
            r#"resourceNames: ["kube-system"]"#,
            r#"verbs: ["get"]"#,
            r#"apiGroups: [""]"#,
            r#"resources: ["configmaps", "pods"]"#,
            r#"verbs: ["list", "watch"]"#,
        ];
        assert_eq!(rules(&["pods", "configmaps", "pods"]), expected);
    }

    #[test]
    fn named_groups_need_apiservices_and_custom_resources_need_their_crds() {
        let found = rules(&["deployments.apps", "gauges.metering.weir.test"]).join("\n");
        for expected in [
            r#"nonResourceURLs: ["/apis/apps", "/apis/apps/*", "/apis/metering.weir.test", "/apis/metering.weir.test/*"]"#,
            "resources: [\"apiservices\"]\nverbs: [\"get\"]",
            "resources: [\"apiservices\"]\nverbs: [\"watch\"]",
            "resources: [\"customresourcedefinitions\"]\nresourceNames: [\"gauges.metering.weir.test\"]",
            "apiGroups: [\"apps\"]\nresources: [\"deployments\"]\nverbs: [\"list\", \"watch\"]",
        ] {
            assert!(found.contains(expected), "{expected} is not in\n{found}");
        }
        let built_in = rules(&["deployments.apps"]).join("\n");
        assert!(!built_in.contains("customresourcedefinitions") && !built_in.contains("[\"watch\"]"));
    }

    #[test]
    fn without_mirrors_only_discovery_is_granted() {
        let text = printed(&[]);
        assert!(text.contains(r#"["/api/v1", "/apis/*"]"#) && !text.contains("weir:mirrored"), "{text}");
        assert_eq!(text.matches("watch\"").count(), 2, "APIServices and CRDs: {text}");
    }

    #[test]
    fn proxy_role_creates_access_reviews_and_reads_only_rbac_objects() {
        let text = scope(&["pods"]).proxy_role().to_string();
        for expected in [
            "resources: [\"subjectaccessreviews\"]\n    verbs: [\"create\"]",
            "resources: [\"roles\", \"rolebindings\", \"clusterroles\", \"clusterrolebindings\"]\n    verbs: [\"list\", \"watch\"]",
        ] {
            assert!(text.contains(expected), "{expected} is not in\n{text}");
        }
        assert_eq!(text.matches("  - ").count(), 3, "{text}");
    }

    #[test]
    fn built_in_resources_are_those_mirrored_on_demand_and_leave_discovery_open() {
        let scope = Scope { has_built_in: true, ..scope(&["gauges.metering.weir.test"]) };
        let roles = scope.shard_roles();
        assert_eq!(roles[0].to_string(), printed(&[]));
        let text = roles[1].to_string();
        for resource in ["gauges", "pods", "servicecidrs", "resourceslices", "events"] {
            assert!(text.contains(&quoted(resource)), "{resource} is not in\n{text}");
        }
        for resource in ["secrets", "leases", "componentstatuses", "workloads"] {
            assert!(!text.contains(&quoted(resource)), "{resource} is in\n{text}");
        }
    }

    #[test]
    fn names_are_quoted() {
        assert!(printed(&["a\"b: *"]).contains(r#"resources: ["a\"b: *"]"#));
    }
}
