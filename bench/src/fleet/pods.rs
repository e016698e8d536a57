//! A pod that starts and ends. Its kubelet sends its own requests. The kubeconfig's user stands in for the controllers: it
//! creates the pod, changes its endpoint slice twice, and asks for its deletion.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use serde_json::json;
use tokio::time::{Instant, sleep};
use weir_core::ObjectKey;

use super::members::Collections;
use super::objects::{self, ENDPOINTS};
use crate::client::ApiRequest;
use crate::collection::{DUE_ANNOTATION, ResourceKind};
use crate::decode::DecodedObject;
use crate::node::{Kubelet, Pod};
use crate::resources::PASSING_POD;
use crate::run::Outcome;
use crate::watchers::WatchHandle;
use crate::writer::{Clock, Writer};

/// The pauses in a pod's life, with one to spare for its requests.
const PAUSES: u32 = 6;

pub(super) struct PodLife {
    pub(super) collections: Arc<Collections>,
    pub(super) kubelet: Kubelet,
    pub(super) app: usize,
    /// The time between two steps.
    pub(super) pause: Duration,
}

impl PodLife {
    pub(super) fn duration(pause: Duration) -> Duration {
        PAUSES * pause
    }

    /// Returns whether the pod has been created and deleted.
    pub(super) async fn run(self) -> bool {
        let shape = self.collections.shape;
        let node = self.kubelet.node;
        let key = ObjectKey::new(
            &shape.namespace_of(self.app),
            &format!("{PASSING_POD}{:016x}", rand::random::<u64>()),
        );
        let bodies = objects::app_pod(shape, &key, node, self.app);
        let creation = ApiRequest::create(ResourceKind::Pods.collection(key.namespace()), bodies.object);
        let Some(created) = self.write(&self.kubelet.pods, &creation).await else { return false };
        sleep(self.pause).await;

        // A kubelet has one watch of an object, however many pods mount it.
        let watched = shape.mounts(&shape.apps_on(node));
        let mut mounts = shape.mounts(&[self.app]);
        mounts.retain(|mount| !watched.contains(mount));
        let watches = self.collections.watch_mounts(&self.kubelet, &mounts, Instant::now(), None);
        let life = Box::pin(self.live(created.into(), bodies.status.unwrap_or_default()));
        let (watchers, pod) = join(watches, life).await;
        WatchHandle::finish_all(watchers).await;
        self.kubelet.delete(&pod).await
    }

    /// The steps from the kubelet's first sight of the pod until its containers have stopped.
    async fn live(&self, mut pod: Pod, running: Bytes) -> Pod {
        let kubelet = &self.kubelet;
        let key = pod.key.clone();
        kubelet.request_token(&pod).await;
        kubelet.update_status(&mut pod, message("creating")).await;
        sleep(self.pause).await;

        let events = async {
            for reason in ["Pulled", "Created", "Started"] {
                kubelet.record_event("Pod", &key, reason).await;
            }
        };
        join(kubelet.update_status(&mut pod, running), events).await;
        self.change_slice(ENDPOINTS + 1).await;
        sleep(self.pause).await;

        if let Some(terminating) =
            self.write(&kubelet.pods, &ApiRequest::delete(ResourceKind::Pods.object(&key))).await
        {
            pod.rv = terminating.rv;
        }
        self.change_slice(ENDPOINTS).await;
        kubelet.record_event("Pod", &key, "Killing").await;
        for step in ["stopping", "stopped"] {
            sleep(self.pause).await;
            kubelet.update_status(&mut pod, message(step)).await;
        }
        pod
    }

    async fn change_slice(&self, endpoints: usize) {
        let shape = self.collections.shape;
        let slices = &self.collections.of_agents.slices;
        let number = self.app % shape.services;
        let due = Clock::now();
        let patch = json!({
            "metadata": {"annotations": {DUE_ANNOTATION: due.to_string()}},
            "endpoints": objects::endpoints(shape, number, endpoints),
        });
        self.write(
            slices,
            &ApiRequest::patch(slices.object_path(&shape.service_key(number)), patch.to_string()),
        )
        .await;
    }

    /// Sends a controller's write, and counts it.
    async fn write(&self, collection: &Writer, request: &ApiRequest) -> Option<DecodedObject> {
        let since = Instant::now();
        let written = Box::pin(collection.send(request)).await;
        let mut stats = self.kubelet.client.supervisor.stats.lock();
        match &written {
            Ok(_) => stats.writes.record(Outcome::answered(since, 0, 0)),
            Err(error) => stats.writes.record_failure(error),
        }
        written.ok()
    }
}

fn message(text: &str) -> Bytes {
    json!({"status": {"message": text}}).to_string().into()
}
