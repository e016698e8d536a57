//! A kubelet's requests beyond its informers: at its start, as its heartbeat, and for each of its pods.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use serde_json::json;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use weir_core::{ObjectKey, ResourceVersion};

use super::client::NodeClient;
use super::informers::mounted_object;
use crate::client::ApiRequest;
use crate::collection::{MANAGED_BY, MANAGER, ResourceKind};
use crate::decode::DecodedObject;
use crate::fill;
use crate::resources::{LEASES, NODE_LEASE_NAMESPACE};
use crate::run::Outcome;
use crate::watchers::{Stagger, WatchHandle};
use crate::writer::{Clock, Patch, Writer};

const LEASE_INTERVAL: Duration = Duration::from_secs(10);
/// Renewals of the lease for each report of the Node's status.
const RENEWALS_PER_STATUS: usize = 30;
/// A starting kubelet gets its Node three times. The others stand for two gets of its CSINode.
const NODE_GETS: usize = 5;
/// The events of a starting node, with that of its kube-proxy.
const START_EVENTS: usize = 8;

/// The kubelet of one node.
#[derive(Clone)]
pub(crate) struct Kubelet {
    pub(crate) client: NodeClient,
    pub(crate) node: usize,
    pub(crate) nodes: Writer,
    pub(crate) pods: Writer,
}

/// A pod, as far as its kubelet knows it.
#[derive(Clone)]
pub(crate) struct Pod {
    pub(crate) key: ObjectKey,
    pub(crate) uid: String,
    pub(crate) rv: ResourceVersion,
}

/// A config map or a Secret that a pod mounts.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Mount {
    pub(crate) kind: ResourceKind,
    pub(crate) key: ObjectKey,
    pub(crate) is_immutable: bool,
}

impl From<DecodedObject> for Pod {
    fn from(DecodedObject { key, uid, rv, .. }: DecodedObject) -> Self {
        Self { key, uid, rv }
    }
}

impl Kubelet {
    /// Registers the node, whose Node and lease exist already.
    pub(crate) async fn register(&self) {
        let node = self.node_key();
        let known = self.nodes.with_expected(|expected| expected.last_version(&node));
        for _ in 0..NODE_GETS {
            self.client.get(&self.nodes.object_path(&node), &node, known).await;
        }
        self.report_status().await;
        let lease = self.lease_key();
        self.client.get(&LEASES.object(&lease), &lease, ResourceVersion::ZERO).await;
        self.renew_lease().await;
        for _ in 0..START_EVENTS {
            self.record_event("Node", &ObjectKey::new(&fill::namespace(0), node.name()), "Starting").await;
        }
    }

    /// Renews the lease and reports the Node's status. The nodes are out of step, as in an old cluster.
    pub(crate) async fn heartbeat(self) -> Infallible {
        const STRIDE: usize = 37; // coprime to 100
        let first = LEASE_INTERVAL / 100 * (100 - self.node * STRIDE % 100) as u32;
        let mut renewals = interval_at(Instant::now() + first, LEASE_INTERVAL);
        renewals.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut count = self.node;
        loop {
            renewals.tick().await;
            self.renew_lease().await;
            count += 1;
            if count.is_multiple_of(RENEWALS_PER_STATUS) {
                self.report_status().await;
            }
        }
    }

    async fn renew_lease(&self) {
        let lease = self.lease_key();
        let now = Clock::now();
        self.client.write_unwatched(Patch::Renewal.request(&LEASES.object(&lease), now, now), &lease).await;
    }

    async fn report_status(&self) {
        // Without a due time, its events do not count as deliveries.
        let request = Patch::NodeStatus.request(&self.nodes.object_path(&self.node_key()), rand::random(), 0);
        self.client.change(&self.nodes, &request).await;
    }

    /// Reads a mounted object of `collection`, and returns its watch. That of an immutable object has ended.
    pub(crate) async fn watch_mount(
        &self,
        collection: &Writer,
        mount: &Mount,
        since: Instant,
        stagger: Option<&Stagger>,
    ) -> Option<WatchHandle> {
        let spec = mounted_object(&self.client.reader, collection, mount.key.clone());
        let watch = self
            .client
            .supervisor
            .start(spec.staggered(stagger.filter(|_| !mount.is_immutable)), since)
            .await;
        if !mount.is_immutable {
            return Some(watch);
        }
        WatchHandle::finish_all(vec![watch]).await;
        None
    }

    /// Takes over pods that are running. Their status is current, so it is only read.
    pub(crate) async fn adopt(&self, pods: &[Pod]) {
        let gets = async {
            for pod in pods {
                self.get_pod(pod).await;
            }
        };
        join(gets, join_all(pods.iter().map(|pod| self.request_token(pod)))).await;
    }

    /// Requests the token that a pod mounts.
    pub(crate) async fn request_token(&self, pod: &Pod) {
        let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": pod.key.name(), "uid": pod.uid});
        let spec = json!({"spec": {"boundObjectRef": bound, "expirationSeconds": 3_607}});
        let path = format!("/api/v1/namespaces/{}/serviceaccounts/default/token", pod.key.namespace());
        self.client.request_token(&ApiRequest::create(path, spec.to_string())).await;
    }

    /// Gets a pod, and patches its status. The get's latency counts as that of a read.
    pub(crate) async fn update_status(&self, pod: &mut Pod, patch: Bytes) {
        if let Some(outcome) = self.get_pod(pod).await {
            self.client.supervisor.stats.lock().reads.record(outcome);
        }
        let request = ApiRequest::patch(self.pods.object_path(&pod.key) + "/status", patch);
        pod.rv = self.client.change(&self.pods, &request).await.unwrap_or(pod.rv);
    }

    /// Confirms that a pod has terminated. Returns whether it is gone.
    pub(crate) async fn delete(&self, pod: &Pod) -> bool {
        let request = ApiRequest::delete(self.pods.object_path(&pod.key) + "?gracePeriodSeconds=0");
        self.client.change(&self.pods, &request).await.is_some()
    }

    /// Creates an event in the namespace of `key`.
    pub(crate) async fn record_event(&self, kind: &str, key: &ObjectKey, reason: &str) {
        let event = json!({
            "metadata": {"generateName": format!("{}.", key.name()), "labels": {MANAGED_BY: MANAGER}},
            "involvedObject": {"kind": kind, "namespace": key.namespace(), "name": key.name()},
            "reason": reason, "message": "simulated by weir bench", "type": "Normal", "count": 1,
            "source": {"component": "kubelet", "host": fill::node(self.node)},
        });
        let path = format!("/api/v1/namespaces/{}/events", key.namespace());
        self.client.write_unwatched(ApiRequest::create(path, event.to_string()), key).await;
    }

    async fn get_pod(&self, pod: &Pod) -> Option<Outcome> {
        self.client.get(&self.pods.object_path(&pod.key), &pod.key, pod.rv).await
    }

    fn node_key(&self) -> ObjectKey {
        ObjectKey::new("", &fill::node(self.node))
    }

    fn lease_key(&self) -> ObjectKey {
        ObjectKey::new(NODE_LEASE_NAMESPACE, &fill::node(self.node))
    }
}
