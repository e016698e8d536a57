//! The service accounts of a fleet's clients, and their rights.
//!
//! All clients may read what nodes watch. Only kubelets may write: in the fleet's namespaces, and to the Nodes and leases
//! that the role names. They get tokens only for the pods' service account, which has no rights.

use serde_json::{Value, json};
use weir_core::ObjectKey;

use super::layout::{FleetShape, Program};
use crate::client::{ApiRequest, LoadClient};
use crate::fill::{self, creation};
use crate::resources::{BINDINGS, CLUSTER_BINDINGS, CLUSTER_ROLES, NODE_LEASE_NAMESPACE, Resource};
use crate::run::RunError;

const READER_ROLE: &str = "weir-bench-reader";
const NODES_ROLE: &str = "weir-bench-nodes";
/// It is bound only in the namespace of the nodes' leases.
const LEASES_ROLE: &str = "weir-bench-leases";
/// It is bound only in the fleet's namespaces.
const PODS_ROLE: &str = "weir-bench-pods";
const READ: &[&str] = &["get", "list", "watch"];

pub(super) async fn apply_roles(client: &LoadClient, shape: FleetShape) -> Result<(), RunError> {
    let reader = [
        rule(READ, "", &["pods", "nodes", "services", "namespaces"]),
        rule(READ, "discovery.k8s.io", &["endpointslices"]),
        rule(READ, "storage.k8s.io", &["csidrivers"]),
        rule(READ, "node.k8s.io", &["runtimeclasses"]),
        rule(READ, "networking.k8s.io", &["servicecidrs"]),
        rule(READ, "certificates.k8s.io", &["podcertificaterequests"]),
    ];
    let names: Vec<_> = (0..shape.nodes).map(fill::node).collect();
    let nodes = [only_for(&names, rule(&["patch"], "", &["nodes/status"]))];
    let leases = [only_for(&names, rule(&["get", "patch"], "coordination.k8s.io", &["leases"]))];
    let pods = [
        rule(READ, "", &["configmaps", "secrets"]),
        rule(&["patch"], "", &["pods/status"]),
        rule(&["delete"], "", &["pods"]),
        rule(&["create"], "", &["events"]),
        only_for(&["default".to_owned()], rule(&["create"], "", &["serviceaccounts/token"])),
    ];
    for (name, rules) in
        [(READER_ROLE, &reader[..]), (NODES_ROLE, &nodes), (LEASES_ROLE, &leases), (PODS_ROLE, &pods)]
    {
        apply(client, CLUSTER_ROLES, &ObjectKey::new("", name), json!({"rules": rules})).await?;
    }
    Ok(())
}

/// The namespaces must exist.
pub(super) async fn apply_accounts(client: &LoadClient, shape: FleetShape) -> Result<(), RunError> {
    let all: Vec<_> = shape.programs().collect();
    let accounts = format!("/api/v1/namespaces/{}/serviceaccounts", fill::namespace(0));
    for program in &all {
        let name = program.account();
        fill::create_own(client, &creation(accounts.clone(), &name, json!({})), &name).await?;
    }
    for (role, programs) in [(READER_ROLE, &all[..]), (NODES_ROLE, &[Program::Kubelet])] {
        apply(client, CLUSTER_BINDINGS, &ObjectKey::new("", role), binding(role, programs)).await?;
    }
    let of_pods = (0..shape.namespaces).map(|number| ObjectKey::new(&fill::namespace(number), PODS_ROLE));
    for key in of_pods.chain([ObjectKey::new(NODE_LEASE_NAMESPACE, LEASES_ROLE)]) {
        apply(client, BINDINGS, &key, binding(key.name(), &[Program::Kubelet])).await?;
    }
    Ok(())
}

fn rule(verbs: &[&str], group: &str, resources: &[&str]) -> Value {
    json!({"verbs": verbs, "apiGroups": [group], "resources": resources})
}

fn only_for(names: &[String], mut rule: Value) -> Value {
    rule["resourceNames"] = names.into();
    rule
}

fn binding(role: &str, programs: &[Program]) -> Value {
    let subject = |program: &Program| json!({"kind": "ServiceAccount", "namespace": fill::namespace(0), "name": program.account()});
    json!({"roleRef": {"kind": "ClusterRole", "name": role}, "subjects": programs.iter().map(subject).collect::<Vec<_>>()})
}

/// Creates an object, or changes the one that a fleet of another shape has left.
async fn apply(
    client: &LoadClient,
    resource: Resource,
    key: &ObjectKey,
    object: Value,
) -> Result<(), RunError> {
    let patch = ApiRequest::patch(resource.object(key), object.to_string());
    let request = creation(resource.collection(key.namespace()), key.name(), object);
    if fill::create_own(client, &request, key.name()).await?.is_some() {
        let patched = fill::send_with_retries(client, &patch).await;
        patched.map_err(|source| fill::request_error("change the fleet's roles", source))?;
    }
    Ok(())
}
