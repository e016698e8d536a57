//! Creates the objects and the permissions of a fleet. Existing ones are left unchanged.

use std::collections::BTreeSet;
use std::ops::Range;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use weir_core::ObjectKey;

use super::FleetSettings;
use super::layout::{self, ACCOUNTS, MEMBERS_PER_NODE, MOUNTED_KINDS, MOUNTS, Member, NAMESPACES, SERVICES};
use crate::load::client::{ApiRequest, LoadClient};
use crate::load::collection::ResourceKind;
use crate::load::fill::clean::labelled;
use crate::load::fill::resources;
use crate::load::fill::{self, FillSettings, MANAGED_BY, MANAGER, NODE_BYTES};
use crate::load::run::{Endpoint, RunError};

/// Number of concurrent requests during the setup.
pub(super) const CONCURRENCY: usize = 16;
const POD_BYTES: usize = 7_000;
const OTHER_BYTES: usize = 1_000;
/// Number of CSI drivers, and of runtime classes.
const CLASSES: usize = 3;

/// The role that every client has in the whole cluster, and the one that kubelets have in the namespace of their mounts.
const FLEET_ROLE: &str = "weir-bench-fleet";
const MOUNTS_ROLE: &str = "weir-bench-mounts";

struct Setup<'a> {
    endpoint: &'a Endpoint,
    client: LoadClient,
    nodes: usize,
}

pub(super) async fn create_missing(endpoint: &Endpoint, fleet: FleetSettings) -> Result<(), RunError> {
    let nodes = fleet.nodes;
    let setup = Setup { endpoint, client: endpoint.writing_client(), nodes };
    // The roles come first, because a user is most likely to lack the permission for them.
    setup.create("create the fleet's roles", roles()).await?;
    let earlier = setup.existing(ResourceKind::Pods).await?.len();
    if earlier != nodes * (fleet.pods_per_node + MEMBERS_PER_NODE) {
        endpoint.target.meter.note(if earlier == 0 {
            "the fleet's objects are new, so the cost includes any controller's work on them; a second run does not, and \
             they stay until `weir bench clean`"
        } else {
            "pods of an earlier fill or fleet were kept, so nodes may not have --pods-per-node; `weir bench clean` deletes them"
        });
    }
    for number in 0..NAMESPACES {
        fill::create_namespace(&setup.client, ResourceKind::Pods, &fill::namespace(number)).await?;
    }
    setup
        .create("create the fleet's accounts", (0..nodes.min(NAMESPACES)).flat_map(accounts).collect())
        .await?;
    setup.create("create the endpoint slices", (0..SERVICES).map(slice).collect()).await?;
    setup.fill(ResourceKind::Nodes, NODE_BYTES, (0..nodes).collect()).await?;
    setup.fill(ResourceKind::Services, OTHER_BYTES, (0..SERVICES).collect()).await?;
    for kind in [ResourceKind::CsiDrivers, ResourceKind::RuntimeClasses] {
        setup.fill(kind, OTHER_BYTES, (0..CLASSES).collect()).await?;
    }
    let mounts = |node| (0..=MOUNTS).map(move |mount| layout::mount_number(node, mount));
    for kind in MOUNTED_KINDS {
        setup.fill(kind, OTHER_BYTES, (0..nodes).flat_map(mounts).collect()).await?;
    }
    setup.fill(ResourceKind::Pods, POD_BYTES, (0..nodes * fleet.pods_per_node).collect()).await?;
    let existing = setup.existing(ResourceKind::Pods).await?;
    let members =
        (0..nodes * MEMBERS_PER_NODE).map(Member::nth).filter(|member| !existing.contains(&member.pod()));
    let pods = members
        .map(|member| pod(&member.pod(), member, if member.is_kubelet() { 0..MOUNTS } else { 0..0 }))
        .collect();
    setup.create("create the clients' pods", pods).await
}

impl Setup<'_> {
    async fn existing(&self, kind: ResourceKind) -> Result<BTreeSet<ObjectKey>, RunError> {
        Ok(labelled(self.endpoint, &self.client, &kind.collection("")).await?.into_iter().collect())
    }

    /// Creates the objects that a fill gives these numbers.
    async fn fill(
        &self,
        kind: ResourceKind,
        size: usize,
        mut numbers: BTreeSet<usize>,
    ) -> Result<(), RunError> {
        let mut settings = FillSettings {
            kind,
            count: 0,
            size,
            namespaces: NAMESPACES,
            nodes: self.nodes,
            under_way: CONCURRENCY,
        };
        let existing = self.existing(kind).await?;
        numbers.retain(|number| !existing.contains(&fill::key(settings, *number)));
        settings.count = numbers.len();
        fill::create_objects(&self.client, settings, numbers.into_iter()).await.map(drop)
    }

    async fn create(&self, operation: &'static str, requests: Vec<ApiRequest>) -> Result<(), RunError> {
        let creations = stream::iter(requests)
            .map(|request| async move { fill::create(&self.client, &request).await.map(drop) });
        let created = creations.buffer_unordered(CONCURRENCY).try_collect().await;
        created.map_err(|source| fill::request_error(operation, source))
    }
}

/// The request that creates an object with the generator's label.
pub(super) fn creation(collection: String, name: &str, mut object: Value) -> ApiRequest {
    object["metadata"] = json!({"name": name, "labels": {MANAGED_BY: MANAGER}});
    ApiRequest::create(collection, object.to_string())
}

fn roles() -> Vec<ApiRequest> {
    let read = |group: &str, resources: &[&str]| json!({"verbs": ["get", "list", "watch"], "apiGroups": [group], "resources": resources});
    let everywhere = [
        read("", &["pods", "nodes", "services", "namespaces"]),
        read("discovery.k8s.io", &["endpointslices"]),
        read("storage.k8s.io", &["csidrivers"]),
        read("node.k8s.io", &["runtimeclasses"]),
    ];
    let role = |name, rules: &[Value]| {
        creation(resources::CLUSTER_ROLES.collection(""), name, json!({"rules": rules}))
    };
    vec![role(FLEET_ROLE, &everywhere), role(MOUNTS_ROLE, &[read("", &["configmaps", "secrets"])])]
}

/// The service accounts of a namespace, and their bindings. Only the first namespace has agents.
fn accounts(number: usize) -> Vec<ApiRequest> {
    let namespace = fill::namespace(number);
    let kubelet = &ACCOUNTS[..1];
    let all = if number == 0 { &ACCOUNTS } else { kubelet };
    let binding = |role: &str, accounts: &[&str]| {
        let subject = |name| json!({"kind": "ServiceAccount", "namespace": namespace, "name": name});
        json!({"roleRef": {"kind": "ClusterRole", "name": role}, "subjects": accounts.iter().map(subject).collect::<Vec<_>>()})
    };
    let bindings = [
        creation(resources::CLUSTER_BINDINGS.collection(""), &namespace, binding(FLEET_ROLE, all)),
        creation(resources::BINDINGS.collection(&namespace), MOUNTS_ROLE, binding(MOUNTS_ROLE, kubelet)),
    ];
    let accounts = all
        .iter()
        .map(|name| creation(format!("/api/v1/namespaces/{namespace}/serviceaccounts"), name, json!({})));
    accounts.chain(bindings).collect()
}

/// An endpoint slice of no service, with addresses that are reserved for benchmarks.
fn slice(number: usize) -> ApiRequest {
    let key = layout::slice_key(number);
    let endpoints: Vec<_> =
        (1..=10).map(|host| json!({"addresses": [format!("198.19.{number}.{host}")]})).collect();
    creation(
        resources::SLICES.collection(key.namespace()),
        key.name(),
        json!({"addressType": "IPv4", "endpoints": endpoints}),
    )
}

/// A small pod on the member's node. The Node authorizer lets a kubelet read only what its pods mount.
pub(super) fn pod(key: &ObjectKey, member: Member, mounts: Range<usize>) -> ApiRequest {
    let volumes = mounts.flat_map(|mount| {
        let [map, secret] =
            MOUNTED_KINDS.map(|kind| layout::mount_key(kind, member.node, mount).name().to_owned());
        [
            json!({"name": map, "configMap": {"name": map}}),
            json!({"name": secret, "secret": {"secretName": secret}}),
        ]
    });
    let spec = json!({
        "nodeName": fill::node(member.node), "tolerations": [{"operator": "Exists"}],
        "serviceAccountName": member.account(), "automountServiceAccountToken": false,
        "containers": [{"name": "main", "image": "registry.example.com/main:1"}], "volumes": volumes.collect::<Vec<_>>(),
    });
    creation(ResourceKind::Pods.collection(key.namespace()), key.name(), json!({"spec": spec}))
}
