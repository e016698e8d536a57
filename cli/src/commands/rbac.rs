//! `weir rbac`: prints manifests with the minimum permissions for weir's own identity. Clients are authorized
//! with their own credentials, so these roles do not give weir their permissions. If weir lacks a permission,
//! the affected requests are passed through.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use clap::Args;
use weir_core::GroupResource;

use crate::process::print_line;

/// Arguments of `weir rbac`.
#[derive(Debug, Args)]
pub(crate) struct RbacArguments {
    /// Resources to allow: pods,deployments.apps. Without it, the role weir-mirrored is left out and you must
    /// grant list and watch yourself.
    #[arg(long, value_name = "RESOURCE,…", value_delimiter = ',')]
    mirror: Vec<String>,
    /// Bind the roles for reading the apiserver (`weir shard` or `weir serve`) to this service account.
    #[arg(long, value_name = "NAMESPACE:NAME")]
    service_account: Option<ServiceAccount>,
    /// Bind the role for serving clients (`weir proxy` or `weir serve`) to this service account.
    #[arg(long, value_name = "NAMESPACE:NAME")]
    proxy_service_account: Option<ServiceAccount>,
    /// Add the optional role weir-local-authorization, with which weir decides most reads without an access
    /// review. It is bound to --proxy-service-account.
    #[arg(long)]
    local_authorization: bool,
}

/// The subject of a role binding.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ServiceAccount {
    namespace: String,
    name: String,
}

/// Error for a malformed service account name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected NAMESPACE:NAME")]
struct InvalidServiceAccount;

/// One rule, and why weir needs it.
struct Rule {
    reason: &'static str,
    target: RuleTarget,
    verbs: &'static [&'static str],
}

/// The target of a rule.
enum RuleTarget {
    /// Non-resource URLs.
    Paths(Vec<String>),
    /// Resources of one group, restricted to `names` unless that is empty.
    Resources { group: String, resources: Vec<String>, names: Vec<String> },
}

/// A ClusterRole.
struct Role {
    name: &'static str,
    rules: Vec<Rule>,
}

/// Prints the roles.
pub(crate) fn rbac(arguments: &RbacArguments) {
    let named = arguments.mirror.iter().filter(|name| !name.is_empty());
    let mirrored: BTreeSet<GroupResource> = named.map(|name| GroupResource::parse(name)).collect();
    let RbacArguments { service_account, proxy_service_account, .. } = arguments;
    let reads = shard_roles(&mirrored).into_iter().map(|role| (role, service_account));
    let local = arguments.local_authorization.then(local_authorization_role);
    let serves = std::iter::once(proxy_role(&mirrored)).chain(local);
    let all = reads.chain(serves.map(|role| (role, proxy_service_account)));
    let manifests = all.flat_map(|(role, account)| {
        let binding = account.as_ref().map(|account| binding(&role, account));
        std::iter::once(role.to_string()).chain(binding)
    });
    print_line(manifests.collect::<Vec<_>>().join("---\n").trim_end());
}

impl FromStr for ServiceAccount {
    type Err = InvalidServiceAccount;

    fn from_str(text: &str) -> Result<Self, InvalidServiceAccount> {
        match text.split_once(':') {
            Some((namespace, name)) if !namespace.is_empty() && !name.is_empty() => {
                Ok(Self { namespace: namespace.to_owned(), name: name.to_owned() })
            }
            _ => Err(InvalidServiceAccount),
        }
    }
}

impl Display for Role {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "apiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRole\nmetadata:")?;
        writeln!(f, "  name: {}\nrules:", self.name)?;
        self.rules.iter().try_for_each(|rule| rule.fmt(f))
    }
}

impl Display for Rule {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "  # {}", self.reason)?;
        match &self.target {
            RuleTarget::Paths(paths) => writeln!(f, "  - nonResourceURLs: {}", list(paths))?,
            RuleTarget::Resources { group, resources, names } => {
                writeln!(f, "  - apiGroups: {}\n    resources: {}", list(&[group]), list(resources))?;
                if !names.is_empty() {
                    writeln!(f, "    resourceNames: {}", list(names))?;
                }
            }
        }
        writeln!(f, "    verbs: {}", list(self.verbs))
    }
}

/// The roles for reading upstream: `weir-shard` for discovery and cluster identity, `weir-mirrored` for the
/// mirrored resources.
fn shard_roles(mirrored: &BTreeSet<GroupResource>) -> Vec<Role> {
    let rules = discovery_rules(mirrored)
        .into_iter()
        .chain(api_service_watch_rule(mirrored))
        .chain([cluster_identity_rule()]);
    let shard = Role { name: "weir-shard", rules: rules.collect() };
    let mut by_group: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for GroupResource { group, resource } in mirrored {
        by_group.entry(group).or_default().push(resource.to_string());
    }
    let rules = by_group.into_iter().map(|(group, resources)| Rule {
        reason: "Mirrors are loaded and updated with list and watch only.",
        target: RuleTarget::Resources { group: group.to_owned(), resources, names: Vec::new() },
        verbs: &["list", "watch"],
    });
    let mirrors = Role { name: "weir-mirrored", rules: rules.collect() };
    [shard, mirrors].into_iter().filter(|role| !role.rules.is_empty()).collect()
}

/// The rule for watching APIServices, which a custom resource's mirror does for its whole lifetime.
fn api_service_watch_rule(mirrored: &BTreeSet<GroupResource>) -> Option<Rule> {
    let has_custom_resources =
        mirrored.is_empty() || mirrored.iter().any(|resource| resource.group.contains('.'));
    let reason = "Detects an aggregated API server taking over a group whose CRDs remain.";
    let rule = get_rule(reason, "apiregistration.k8s.io", "apiservices", Vec::new());
    has_custom_resources.then_some(Rule { verbs: &["watch"], ..rule })
}

fn cluster_identity_rule() -> Rule {
    get_rule(
        "The uid of kube-system identifies the cluster. Mirrors are discarded if it changes.",
        "",
        "namespaces",
        vec!["kube-system".to_owned()],
    )
}

fn get_rule(reason: &'static str, group: &str, resource: &str, names: Vec<String>) -> Rule {
    Rule {
        reason,
        target: RuleTarget::Resources {
            group: group.to_owned(),
            resources: vec![resource.to_owned()],
            names,
        },
        verbs: &["get"],
    }
}

/// Rules for the discovery that every process does before mirroring a resource. The core group has no
/// aggregated server or CRDs, and a CRD's group always contains a dot.
fn discovery_rules(mirrored: &BTreeSet<GroupResource>) -> Vec<Rule> {
    let is_any = mirrored.is_empty();
    let groups: BTreeSet<&str> = mirrored.iter().map(|resource| &*resource.group).collect();
    let custom_resources = mirrored.iter().filter(|resource| resource.group.contains('.'));
    let custom_resources: Vec<String> = custom_resources.map(ToString::to_string).collect();
    let mut rules = vec![Rule {
        reason: "Discovery: the preferred version of a group, the kind of a resource, whether it can be watched.",
        target: RuleTarget::Paths(discovery_paths(&groups)),
        verbs: &["get"],
    }];
    if is_any || groups.iter().any(|group| !group.is_empty()) {
        let reason = "Detects groups of aggregated API servers, which have their own resource versions.";
        rules.push(get_rule(reason, "apiregistration.k8s.io", "apiservices", Vec::new()));
    }
    if is_any || !custom_resources.is_empty() {
        let reason = "Reads the selectable fields of custom resources.";
        rules.push(get_rule(reason, "apiextensions.k8s.io", "customresourcedefinitions", custom_resources));
    }
    rules
}

/// The role for serving clients. Clients with tokens can be authorized without it.
fn proxy_role(mirrored: &BTreeSet<GroupResource>) -> Role {
    let resources = |reason, (group, resources): (&str, &[&str]), verbs| Rule {
        reason,
        target: RuleTarget::Resources {
            group: group.to_owned(),
            resources: resources.iter().map(|resource| (*resource).to_owned()).collect(),
            names: Vec::new(),
        },
        verbs,
    };
    let kinds = ["roles", "rolebindings", "clusterroles", "clusterrolebindings"];
    let authorization_rules = [
        resources(
            "Authorizes users with client certificates. Not needed if all clients use tokens.",
            ("authorization.k8s.io", &["subjectaccessreviews"]),
            &["create"],
        ),
        resources(
            "Reauthorizes open watches as soon as RBAC changes. Without it, they wait for the periodic re-check.",
            ("rbac.authorization.k8s.io", &kinds),
            &["list", "watch"],
        ),
    ];
    let rules = discovery_rules(mirrored).into_iter().chain(authorization_rules);
    Role { name: "weir-proxy", rules: rules.collect() }
}

/// The role for local authorization, which also needs the RBAC objects that `weir-proxy` may read.
fn local_authorization_role() -> Role {
    let flagz = Rule {
        reason: "Shows whether the apiserver's authorizers begin with Node and RBAC.",
        target: RuleTarget::Paths(vec!["/flagz".to_owned()]),
        verbs: &["get"],
    };
    let reason = "Shows that a pod-bound token is still valid, without asking the apiserver.";
    let accounts = Rule { verbs: &["list", "watch"], ..get_rule(reason, "", "serviceaccounts", Vec::new()) };
    Role { name: "weir-local-authorization", rules: vec![flagz, accounts] }
}

fn discovery_paths(groups: &BTreeSet<&str>) -> Vec<String> {
    if groups.is_empty() {
        return ["/api/v1", "/apis/*"].map(str::to_owned).to_vec();
    }
    let paths = groups.iter().flat_map(|group| match *group {
        "" => vec!["/api/v1".to_owned()],
        group => vec![format!("/apis/{group}"), format!("/apis/{group}/*")],
    });
    paths.collect()
}

fn binding(role: &Role, account: &ServiceAccount) -> String {
    let (name, ServiceAccount { namespace, name: account }) = (role.name, account);
    format!(
        "apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {name}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {name}
subjects:
  - kind: ServiceAccount
    name: {}
    namespace: {}
",
        quoted(account),
        quoted(namespace)
    )
}

/// Formats a JSON list, which is also valid YAML.
fn list(words: &[impl AsRef<str>]) -> String {
    let words: Vec<_> = words.iter().map(|word| quoted(word.as_ref())).collect();
    format!("[{}]", words.join(", "))
}

fn quoted(word: &str) -> String {
    serde_json::Value::from(word).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(mirrored: &[&str]) -> String {
        let mirrored = mirrored.iter().map(|name| GroupResource::parse(name)).collect();
        shard_roles(&mirrored).iter().map(ToString::to_string).collect()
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
        assert!(text.contains(r#"["/api/v1", "/apis/*"]"#) && !text.contains("weir-mirrored"), "{text}");
        assert_eq!(text.matches("watch\"").count(), 1, "{text}");
    }

    #[test]
    fn proxy_role_creates_access_reviews_and_reads_only_rbac_objects() {
        let text = proxy_role(&BTreeSet::from([GroupResource::parse("pods")])).to_string();
        for expected in [
            "resources: [\"subjectaccessreviews\"]\n    verbs: [\"create\"]",
            "resources: [\"roles\", \"rolebindings\", \"clusterroles\", \"clusterrolebindings\"]\n    verbs: [\"list\", \"watch\"]",
        ] {
            assert!(text.contains(expected), "{expected} is not in\n{text}");
        }
        assert_eq!(text.matches("  - ").count(), 3, "{text}");
    }

    #[test]
    fn names_are_quoted_and_accounts_have_two_parts() {
        assert!(printed(&["a\"b: *"]).contains(r#"resources: ["a\"b: *"]"#));
        assert_eq!("weir".parse::<ServiceAccount>(), Err(InvalidServiceAccount));
        let account = "weir:weir-shard".parse::<ServiceAccount>().unwrap();
        let role = &shard_roles(&BTreeSet::new())[0];
        assert!(binding(role, &account).ends_with("    name: \"weir-shard\"\n    namespace: \"weir\"\n"));
    }
}
