//! Finds a change of the topology or the shard count that still needs its next upgrade.

use super::{Workload, reapply};
use crate::cluster::objects::{self, component, some_of};
use crate::commands::doctor::report::Check;

/// `None` if the release keeps no old pods. `workloads` are those of one release.
pub(super) fn check(workloads: &[Workload]) -> Option<Check> {
    let find = |wanted| workloads.iter().find(|workload| component(&workload.object) == wanted);
    let partitioned = workloads.iter().filter(|workload| {
        workload.object["spec"]["updateStrategy"]["rollingUpdate"]["partition"].as_u64() > Some(0)
    });
    let partitioned: Vec<_> = partitioned.map(|workload| objects::name(&workload.object)).collect();
    let (change, detail) = match (find("serve"), find("proxy"), find("shard")) {
        (Some(serve), Some(proxy), _) => {
            ("topology", format!("{serve} and {proxy} both exist, and clients still use the old one"))
        }
        (Some(serve), None, Some(_)) => {
            ("topology", format!("{serve} serves, but the shard nodes still exist"))
        }
        _ if partitioned.is_empty() => return None,
        _ => {
            ("the shard count", format!("the first replica of {} keeps the old count", some_of(&partitioned)))
        }
    };
    let workload = workloads.first()?;
    let check =
        Check::new(format!("the last upgrade in {} is complete", objects::namespace(&workload.object)));
    Some(check.warn(format!("the change of {change} is not complete"), detail).with_remedy(format!(
        "{}  # once the new pods are ready, and without any value under `transition`",
        reapply(&workload.object)
    )))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn workload(component: &str, partition: u8) -> Workload {
        let labels = json!({
            "app.kubernetes.io/component": component,
            "helm.toolkit.fluxcd.io/name": "cache",
            "helm.toolkit.fluxcd.io/namespace": "flux-system",
        });
        let spec = json!({"updateStrategy": {"rollingUpdate": {"partition": partition}}});
        let metadata = json!({"name": component, "namespace": "gate", "labels": labels});
        Workload { kind: "Deployment", object: json!({"metadata": metadata, "spec": spec}) }
    }

    #[test]
    fn old_pods_that_a_release_keeps_get_the_command_of_its_tool() {
        let serve = || workload("serve", 0);
        let proxy = || workload("proxy", 0);
        let shard = || workload("shard", 0);
        for (workloads, expected) in [
            (vec![serve()], None),
            (vec![proxy(), shard()], None),
            (vec![serve(), proxy(), shard()], Some("both exist")),
            (vec![serve(), shard()], Some("the shard nodes still exist")),
            (vec![proxy(), workload("shard", 1)], Some("the shard count is not complete")),
        ] {
            let text = check(&workloads).map(|check| check.to_string());
            assert_eq!(text.is_some(), expected.is_some(), "{text:?}");
            if let Some((text, expected)) = text.zip(expected) {
                assert!(text.contains(expected), "{text}");
                assert!(text.contains("flux reconcile helmrelease cache --namespace flux-system --force"));
            }
        }
    }
}
