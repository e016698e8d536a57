//! Creates the objects of a fleet. Existing ones are left unchanged, unless they are half-made.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use weir_core::ObjectKey;

use super::layout::{FleetShape, MOUNTED_KINDS, Member, ROOT_CA};
use super::roles;
use crate::client::LoadClient;
use crate::collection::{MANAGER, ResourceKind};
use crate::fill::clean::labelled_where;
use crate::fill::{self, FillSettings, NODE_BYTES, ObjectBodies, creation, restricted_context};
use crate::resources::{LEASES, NODE_LEASE_NAMESPACE, SLICES};
use crate::run::{Endpoint, RunError};
use crate::writer::{Clock, micro_time};

/// Number of concurrent requests during the setup.
pub(super) const CONCURRENCY: usize = 16;
/// The size to send. Pods are larger without any padding.
const OBJECT_BYTES: usize = 1_000;
/// Number of CSI drivers, and of runtime classes.
const CLASSES: usize = 3;
/// The endpoints of a slice: about the pods of an app.
pub(super) const ENDPOINTS: usize = 10;

struct Setup<'a> {
    endpoint: &'a Endpoint,
    client: LoadClient,
    shape: FleetShape,
}

pub(super) async fn create_missing(endpoint: &Endpoint, shape: FleetShape) -> Result<(), RunError> {
    let setup = Setup { endpoint, client: endpoint.writing_client(), shape };
    // The roles come first, because a user is most likely to lack the permission for them.
    Box::pin(roles::apply_roles(&setup.client, shape)).await?;
    for number in 0..shape.namespaces {
        fill::create_namespace(&setup.client, ResourceKind::Pods, &fill::namespace(number)).await?;
    }
    Box::pin(roles::apply_accounts(&setup.client, shape)).await?;
    Box::pin(setup.create_nodes()).await?;
    Box::pin(setup.create_services()).await?;
    Box::pin(setup.create_mounts()).await?;
    Box::pin(setup.create_pods()).await
}

impl Setup<'_> {
    async fn create_nodes(&self) -> Result<(), RunError> {
        let kinds = [
            (ResourceKind::Nodes, self.shape.nodes, NODE_BYTES),
            (ResourceKind::CsiDrivers, CLASSES, OBJECT_BYTES),
            (ResourceKind::RuntimeClasses, CLASSES, OBJECT_BYTES),
        ];
        for (kind, count, size) in kinds {
            let settings = FillSettings { size, ..fill_settings(self.shape, kind) };
            let keys = (0..count).map(|number| (fill::key(settings, number), number));
            self.create_filled(kind, keys, |key, number| ObjectBodies::new(settings, key, number)).await?;
        }
        let keys =
            (0..self.shape.nodes).map(|node| (ObjectKey::new(NODE_LEASE_NAMESPACE, &fill::node(node)), ()));
        let now = micro_time(Clock::now());
        let lease = |key: &ObjectKey, ()| json!({"spec": {"holderIdentity": key.name(), "leaseDurationSeconds": 40, "renewTime": now}});
        self.create_plain(|namespace| LEASES.collection(namespace), keys, lease).await
    }

    async fn create_services(&self) -> Result<(), RunError> {
        let keys = || (0..self.shape.services).map(|number| (self.shape.service_key(number), number));
        let settings = fill_settings(self.shape, ResourceKind::Services);
        // Without a selector, no controller writes slices for it.
        let service = |key: &ObjectKey, number| {
            ObjectBodies::edited(settings, key, number, |service| service["spec"]["selector"] = Value::Null)
        };
        self.create_filled(ResourceKind::Services, keys(), service).await?;
        self.create_plain(
            |namespace| SLICES.collection(namespace),
            keys(),
            |_, number| slice(self.shape, number),
        )
        .await
    }

    async fn create_mounts(&self) -> Result<(), RunError> {
        for kind in MOUNTED_KINDS {
            let keys = (0..self.shape.apps()).map(|app| (self.shape.mount(kind, app).key, app));
            let bodies = |key: &ObjectKey, app| {
                let edit = |object: &mut Value| {
                    object["immutable"] = self.shape.mount(kind, app).is_immutable.into();
                };
                ObjectBodies::edited(fill_settings(self.shape, kind), key, app, edit)
            };
            self.create_filled(kind, keys, bodies).await?;
        }
        Ok(())
    }

    async fn create_pods(&self) -> Result<(), RunError> {
        let shape = self.shape;
        let earlier = self.existing(&ResourceKind::Pods.collection(""), "").await?.len();
        if earlier != shape.nodes * shape.pods_per_node + shape.members().count() {
            self.endpoint.target.meter.note(if earlier == 0 {
                "the fleet's objects are new, so the cost includes any controller's work on them; a second run does not, and \
                 they stay until `weir bench clean`"
            } else {
                "pods of an earlier fill or fleet were kept, so nodes may not have --pods-per-node; `weir bench clean` deletes them"
            });
        }
        let of_node =
            |node| shape.apps_on(node).into_iter().map(move |app| (shape.pod_key(node, app), (node, app)));
        let bodies = |key: &ObjectKey, (node, app)| app_pod(shape, key, node, app);
        let pods: Vec<_> = (0..shape.nodes).flat_map(of_node).collect();
        self.create_filled(ResourceKind::Pods, pods.into_iter(), bodies).await?;
        let members: Vec<_> = shape.members().map(|member| (member.pod(), member)).collect();
        let keys = members.into_iter();
        self.create_plain(
            |namespace| ResourceKind::Pods.collection(namespace),
            keys,
            |_, member| member_pod(member),
        )
        .await
    }

    async fn existing(&self, collection: &str, fields: &str) -> Result<BTreeSet<ObjectKey>, RunError> {
        Ok(labelled_where(self.endpoint, &self.client, collection, fields).await?.into_iter().collect())
    }

    /// Creates the missing objects as a fill does. Each key comes with the input for its `bodies`.
    async fn create_filled<T>(
        &self,
        kind: ResourceKind,
        keys: impl Iterator<Item = (ObjectKey, T)>,
        bodies: impl Fn(&ObjectKey, T) -> ObjectBodies,
    ) -> Result<(), RunError> {
        let complete = if kind == ResourceKind::Pods { "status.phase!=Pending" } else { "" };
        let existing = self.existing(&kind.collection(""), complete).await?;
        let creations = stream::iter(keys.filter(|(key, _)| !existing.contains(key))).map(|(key, input)| {
            let bodies = bodies(&key, input);
            async move { fill::create_from(&self.client, kind, &key, bodies).await.map(drop) }
        });
        creations.buffer_unordered(CONCURRENCY).try_collect().await
    }

    /// Like [`Self::create_filled`], for objects that a fill does not have.
    async fn create_plain<T>(
        &self,
        collection: fn(&str) -> String,
        keys: impl Iterator<Item = (ObjectKey, T)>,
        object: impl Fn(&ObjectKey, T) -> Value,
    ) -> Result<(), RunError> {
        let existing = self.existing(&collection(""), "").await?;
        let creations = stream::iter(keys.filter(|(key, _)| !existing.contains(key))).map(|(key, input)| {
            let request = creation(collection(key.namespace()), key.name(), object(&key, input));
            async move { fill::create_own(&self.client, &request, key.name()).await.map(drop) }
        });
        creations.buffer_unordered(CONCURRENCY).try_collect().await
    }
}

fn fill_settings(shape: FleetShape, kind: ResourceKind) -> FillSettings {
    let FleetShape { nodes, namespaces, .. } = shape;
    FillSettings { kind, count: 0, size: OBJECT_BYTES, namespaces, nodes, under_way: CONCURRENCY }
}

/// An endpoint slice that names no Service. Either of its labels hides it from a real kube-proxy.
fn slice(shape: FleetShape, number: usize) -> Value {
    let labels =
        json!({"service.kubernetes.io/headless": "", "service.kubernetes.io/service-proxy-name": MANAGER});
    json!({
        "metadata": {"labels": labels}, "addressType": "IPv4", "ports": [{"name": "http", "port": 8080}],
        "endpoints": endpoints(shape, number, ENDPOINTS),
    })
}

/// The endpoints of a slice, with addresses that are reserved for benchmarks.
pub(super) fn endpoints(shape: FleetShape, slice: usize, count: usize) -> Vec<Value> {
    let endpoint = |index: usize| {
        let node = (slice + index) % shape.nodes;
        let pod = shape.pod_key(node, slice);
        json!({
            "addresses": [format!("198.19.{}.{}", slice % 256, index + 1)], "nodeName": fill::node(node),
            "conditions": {"ready": true, "serving": true, "terminating": false},
            "targetRef": {"kind": "Pod", "namespace": pod.namespace(), "name": pod.name(), "uid": format!("{index:036}")},
        })
    };
    (0..count).map(endpoint).collect()
}

/// A fill's pod that mounts a token, and the config map and the Secret of its app. The Node authorizer lets a kubelet read
/// only what its pods mount.
pub(super) fn app_pod(shape: FleetShape, key: &ObjectKey, node: usize, app: usize) -> ObjectBodies {
    let [map, secret] = MOUNTED_KINDS.map(|kind| shape.mount(kind, app).key);
    let edit = |pod: &mut Value| {
        let spec = &mut pod["spec"];
        let token = json!([{"serviceAccountToken": {"path": "token"}}, {"configMap": {"name": ROOT_CA}}]);
        spec["volumes"] = json!([
            {"name": "config", "configMap": {"name": map.name()}},
            {"name": "secret", "secret": {"secretName": secret.name()}},
            {"name": "token", "projected": {"sources": token}},
        ]);
        let mount = |name| json!({"name": name, "mountPath": format!("/{name}")});
        spec["containers"][0]["volumeMounts"] = ["config", "secret", "token"].map(mount).into();
    };
    // A fill puts pod number N on node N, modulo the nodes.
    ObjectBodies::edited(fill_settings(shape, ResourceKind::Pods), key, app * shape.nodes + node, edit)
}

/// A small pod for a member's token. Its kubelet sends no request for it.
fn member_pod(member: Member) -> Value {
    json!({"spec": {
        "nodeName": fill::node(member.node), "tolerations": [{"operator": "Exists"}],
        "serviceAccountName": member.program.account(), "automountServiceAccountToken": false,
        "containers": [{"name": "main", "image": "registry.example.com/main:1", "securityContext": restricted_context()}],
    }})
}
