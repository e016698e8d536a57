//! Finds the releases of the chart, and reads what their checks need. The modules below judge it.

mod accounts;
mod missing;
mod pods;
mod transition;

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use http::StatusCode;
use serde_json::Value;

use super::report::{Check, causes};
use crate::cluster::objects::{self, component, is_name, labels, text};
use crate::cluster::{AS_ADMINISTRATOR, Cluster, OF_WEIR, ReadError};

/// The checks of the chart's releases, and whether there is one.
#[derive(Default)]
pub(super) struct Chart {
    pub(super) is_installed: bool,
    pub(super) checks: Vec<Check>,
}

/// A Deployment or StatefulSet that runs weir.
struct Workload {
    kind: &'static str,
    object: Value,
}

impl Chart {
    /// Checks every release, or in a pod only its own. The first read that fails ends the checks.
    pub(super) async fn check(cluster: &Cluster<'_>) -> Self {
        let mut chart = Self::default();
        let Err(error) = Box::pin(chart.check_releases(cluster)).await else { return chart };
        let is_forbidden = error.status() == Some(StatusCode::FORBIDDEN);
        // weir's own identity needs none of these reads.
        let check = if is_forbidden && cluster.is_in_cluster {
            Check::new("the chart's pods are not checked").found(causes(&error))
        } else {
            Check::new("the chart can be checked").warn("the chart cannot be checked", causes(&error))
        };
        chart.checks.push(if is_forbidden { check.with_remedy(AS_ADMINISTRATOR) } else { check });
        chart
    }

    async fn check_releases(&mut self, cluster: &Cluster<'_>) -> Result<(), ReadError> {
        let releases = find_releases(cluster).await?;
        self.is_installed = !releases.is_empty();
        for (namespace, workloads) in &releases {
            let pods = cluster.list(&format!("/api/v1/namespaces/{namespace}/pods"), OF_WEIR).await?;
            let warnings = warning_events(cluster, namespace).await;
            self.checks.extend(workloads.iter().map(|workload| pods::check(workload, &pods, &warnings)));
            self.checks.extend(transition::check(workloads));
            // In a pod, the doctor has checked that pod's account as its own identity.
            if !cluster.is_in_cluster {
                self.checks.extend(Box::pin(accounts::check(cluster, namespace, workloads)).await?);
            }
        }
        let services = cluster.list(&format!("/api/v1{}/services", scope(cluster)), OF_WEIR).await?;
        for service in services.iter().filter(|service| objects::name(service) == missing::SERVICE) {
            self.is_installed = true;
            let workloads = releases.get(objects::namespace(service)).map_or_default(Vec::as_slice);
            self.checks.extend(missing::check(service, workloads));
        }
        if !self.is_installed {
            let place = cluster.release_namespace().map_or("the cluster", |_| "this namespace");
            let check = Check::new(format!("weir's chart is not installed in {place}"));
            self.checks.push(check.found("the checks above are of the doctor's own identity and flags"));
        }
        Ok(())
    }
}

/// The part of a list's path that keeps a doctor in a pod to its own namespace.
fn scope(cluster: &Cluster<'_>) -> String {
    cluster.release_namespace().map_or_default(|name| format!("/namespaces/{name}"))
}

/// The workloads by namespace, which holds one release.
async fn find_releases(cluster: &Cluster<'_>) -> Result<BTreeMap<String, Vec<Workload>>, ReadError> {
    let scope = scope(cluster);
    let mut releases: BTreeMap<String, Vec<Workload>> = BTreeMap::new();
    for (kind, resource) in [("Deployment", "deployments"), ("StatefulSet", "statefulsets")] {
        for object in cluster.list(&format!("/apis/apps/v1{scope}/{resource}"), OF_WEIR).await? {
            if matches!(component(&object), "serve" | "proxy" | "shard") {
                let workloads = releases.entry(objects::namespace(&object).to_owned()).or_default();
                workloads.push(Workload { kind, object });
            }
        }
    }
    Ok(releases)
}

/// Events only add to a reason, so it is no fault if they cannot be read.
async fn warning_events(cluster: &Cluster<'_>, namespace: &str) -> Vec<Value> {
    let mut warnings = Vec::new();
    let keep = |event: &Value| warnings.extend((event["type"] == "Warning").then(|| event.clone()));
    let listed = cluster.for_each(&format!("/api/v1/namespaces/{namespace}/events"), "", keep).await;
    listed.map_or_default(|()| warnings)
}

/// The way to apply the release of an object again, with the tool that installed it.
fn reapply(object: &Value) -> String {
    let [name, namespace] = ["helm.toolkit.fluxcd.io/name", "helm.toolkit.fluxcd.io/namespace"]
        .map(|label| text(&labels(object)[label]));
    if is_name(name) && is_name(namespace) {
        return format!("flux reconcile helmrelease {name} --namespace {namespace} --force");
    }
    objects::helm_upgrade(object, objects::namespace(object))
        .unwrap_or_else(|| "apply the manifests again".to_owned())
}

impl Display for Workload {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind, objects::namespace(&self.object), objects::name(&self.object))
    }
}
