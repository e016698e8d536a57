//! Checks that the chart's service accounts exist, and that the apiserver grants them the chart's roles.

use std::collections::BTreeMap;

use http::StatusCode;
use serde::Deserialize;
use serde_json::Value;

use super::{Workload, reapply};
use crate::cluster::objects::{self, component, some_of, text};
use crate::cluster::requests::ServiceAccount;
use crate::cluster::{Cluster, OF_WEIR, ReadError};
use crate::commands::doctor::permissions;
use crate::commands::doctor::report::Check;
use crate::permissions::PolicyRule;

const READERS: [&str; 2] = ["serve", "shard"];
const SERVERS: [&str; 2] = ["serve", "proxy"];

/// One of the chart's ClusterRoles.
struct Grant {
    role: &'static str,
    components: [&'static str; 2],
    binding: Binding,
    /// Whether the chart has the role with any values.
    is_required: bool,
}

/// The place where a role is bound.
#[derive(Clone, Copy)]
enum Binding {
    Cluster,
    DefaultNamespace,
    OwnNamespace,
}

const GRANTS: [Grant; 7] = [
    Grant { role: "weir-shard", components: READERS, binding: Binding::Cluster, is_required: true },
    Grant { role: "weir-mirrored", components: READERS, binding: Binding::Cluster, is_required: true },
    Grant { role: "weir-proxy", components: SERVERS, binding: Binding::Cluster, is_required: true },
    Grant {
        role: "weir-local-authorization",
        components: SERVERS,
        binding: Binding::Cluster,
        is_required: false,
    },
    Grant {
        role: "weir-apiservers",
        components: SERVERS,
        binding: Binding::DefaultNamespace,
        is_required: false,
    },
    Grant { role: "weir-routing", components: SERVERS, binding: Binding::OwnNamespace, is_required: false },
    Grant { role: "weir-tick", components: READERS, binding: Binding::OwnNamespace, is_required: false },
];

/// The ClusterRoles of all releases, and the end of the names of one release's.
struct Roles {
    all: Vec<Value>,
    suffix: String,
}

/// One check for each account of a release.
pub(super) async fn check(
    cluster: &Cluster<'_>,
    namespace: &str,
    workloads: &[Workload],
) -> Result<Vec<Check>, ReadError> {
    let all = cluster.list("/apis/rbac.authorization.k8s.io/v1/clusterroles", OF_WEIR).await?;
    let roles = Roles::new(all, namespace);
    let accounts: BTreeMap<_, _> = workloads
        .iter()
        .map(|workload| (text(&workload.object["spec"]["template"]["spec"]["serviceAccountName"]), workload))
        .collect();
    let mut checks = Vec::new();
    for (name, workload) in accounts {
        let account = ServiceAccount { namespace, name };
        checks.push(Box::pin(check_account(cluster, account, workload, &roles)).await?);
    }
    Ok(checks)
}

async fn check_account(
    cluster: &Cluster<'_>,
    account: ServiceAccount<'_>,
    workload: &Workload,
    roles: &Roles,
) -> Result<Check, ReadError> {
    let ServiceAccount { namespace, name } = account;
    let subject = format!("the service account {namespace}/{name}");
    let check = Check::new(format!("{subject} has its permissions"));
    if let Err(error) = cluster.get(format!("/api/v1/namespaces/{namespace}/serviceaccounts/{name}")).await {
        if error.status() != Some(StatusCode::NOT_FOUND) {
            return Err(error);
        }
        let check = check.fail(format!("{subject} does not exist"), format!("{workload} needs it"));
        return Ok(check.with_remedy(reapply(&workload.object)));
    }
    let mut faults = Vec::new();
    for grant in GRANTS.iter().filter(|grant| grant.components.contains(&component(&workload.object))) {
        let name = format!("{}{}", grant.role, roles.suffix);
        let Some(role) = roles.all.iter().find(|role| objects::name(role) == name) else {
            faults.extend(grant.is_required.then(|| format!("the ClusterRole {name} does not exist")));
            continue;
        };
        let denied = denied_rules(cluster, account, role, grant.binding).await?;
        if !denied.is_empty() {
            faults.push(format!("{name} is not bound to it, so it may not {}", some_of(&denied)));
        }
    }
    if faults.is_empty() {
        return Ok(check);
    }
    Ok(check
        .fail(format!("{subject} lacks permissions"), faults.join("; "))
        .with_remedy(reapply(&workload.object)))
}

/// The parts of a role that the apiserver denies the account, in words.
async fn denied_rules(
    cluster: &Cluster<'_>,
    account: ServiceAccount<'_>,
    role: &Value,
    binding: Binding,
) -> Result<Vec<String>, ReadError> {
    let namespace = match binding {
        Binding::Cluster => None,
        Binding::DefaultNamespace => Some("default"),
        Binding::OwnNamespace => Some(account.namespace),
    };
    let mut denied = Vec::new();
    // A role without rules has `null` there.
    for rule in Vec::<PolicyRule>::deserialize(&role["rules"]).unwrap_or_default() {
        let part = permissions::denied_to(cluster.session, account, &rule, namespace).await;
        denied.extend(part.map_err(ReadError::Review)?.as_ref().map(permissions::describe));
    }
    Ok(denied)
}

impl Roles {
    /// The chart ends their names with the namespace, unless that is `weir`. Plain manifests that were moved to another
    /// namespace keep the short names.
    fn new(all: Vec<Value>, namespace: &str) -> Self {
        let suffix = format!("-{namespace}");
        let is_own = |role: &Value| {
            GRANTS.iter().any(|grant| objects::name(role).strip_prefix(grant.role) == Some(suffix.as_str()))
        };
        let suffix = if all.iter().any(is_own) { suffix } else { String::new() };
        Self { all, suffix }
    }
}
