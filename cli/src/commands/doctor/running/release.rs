//! Reads the facts of a Helm release from the ClusterRole `weir-mirrored`, which a proxy may list too.

use std::collections::BTreeSet;

use serde_json::Value;
use weir_routing::items;

use crate::cluster::objects::{self, text};
use crate::cluster::{Cluster, OF_WEIR};

pub(super) struct Release {
    /// The start of a command that changes values. `None` if Helm has not installed the chart itself.
    upgrade: Option<String>,
    /// The resources that weir may read, as the values name them: `pods`, `jobs.batch` or `*.example.com`.
    pub(super) readable: BTreeSet<String>,
}

impl Release {
    /// `None` without the role, or without the permission to list it. Remedies then name flags.
    pub(super) async fn find(cluster: &Cluster<'_>, namespace: &str) -> Option<Self> {
        let name = if namespace == "weir" {
            "weir-mirrored".to_owned()
        } else {
            format!("weir-mirrored-{namespace}")
        };
        let roles = cluster.list("/apis/rbac.authorization.k8s.io/v1/clusterroles", OF_WEIR).await.ok()?;
        Some(Self::of_role(roles.iter().find(|role| objects::name(role) == name)?, namespace))
    }

    pub(super) fn of_role(role: &Value, namespace: &str) -> Self {
        let mut readable = BTreeSet::new();
        for rule in items(&role["rules"]) {
            for group in items(&rule["apiGroups"]).iter().map(text) {
                let dot = if group.is_empty() { "" } else { "." };
                readable.extend(
                    items(&rule["resources"]).iter().map(|name| format!("{}{dot}{group}", text(name))),
                );
            }
        }
        Self { upgrade: objects::helm_upgrade(role, namespace), readable }
    }

    /// The remedy that sets values, given in the syntax of `--set`.
    pub(super) fn set(&self, values: &str) -> String {
        let start = self.upgrade.as_deref().unwrap_or("render the chart with");
        format!("{start} --set '{}'", values.replace('\'', r"'\''"))
    }
}
