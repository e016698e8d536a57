//! A pod that starts and ends. Its kubelet watches one more config map and Secret, and gets it before each status update.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use serde_json::json;
use tokio::time::{Instant, sleep};
use weir_core::{ObjectKey, ResourceVersion};

use super::layout::{MEMBERS_PER_NODE, MOUNTS, Member, node_namespace};
use super::members::Collections;
use super::objects;
use crate::load::check::Violation;
use crate::load::client::retry::CLIENT_GO_RETRIES;
use crate::load::client::{ApiRequest, LoadClient, RequestError, media_types};
use crate::load::collection::ResourceKind;
use crate::load::decode::DecodedItem;
use crate::load::fill::resources::PASSING_POD;
use crate::load::run::{Outcome, ReadError, RunError};
use crate::load::watchers::{Supervisor, WatchHandle, WatchStyle, watch_timeout};

const STATUS_UPDATES: u32 = 5;

pub(super) struct PodLife {
    pub(super) supervisor: Arc<Supervisor>,
    pub(super) collections: Collections,
    pub(super) kubelet: LoadClient,
    pub(super) node: usize,
    /// The time after each write.
    pub(super) pause: Duration,
}

impl PodLife {
    pub(super) fn duration(pause: Duration) -> Duration {
        (STATUS_UPDATES + 1) * pause
    }

    /// Returns whether the pod went through all its steps.
    pub(super) async fn run(self) -> Result<bool, RunError> {
        let key = ObjectKey::new(
            &node_namespace(self.node),
            &format!("{PASSING_POD}{:016x}", rand::random::<u64>()),
        );
        let path = ResourceKind::Pods.object(&key);
        let Err(error) = self.live(&key, &path).await else { return Ok(true) };
        let failure = error.into_failure(&self.supervisor.endpoint, &path)?;
        self.supervisor.stats.lock().writes.record_failure(&failure);
        Ok(false)
    }

    async fn live(&self, key: &ObjectKey, path: &str) -> Result<(), ReadError> {
        let kubelet = Member::nth(self.node * MEMBERS_PER_NODE);
        let created = self.write(objects::pod(key, kubelet, MOUNTS..MOUNTS + 1)).await?;
        sleep(self.pause).await;
        let style = WatchStyle::ClientGo { first_timeout: watch_timeout() };
        let mounts = self.collections.mount_watches(&self.kubelet, self.node, MOUNTS);
        let starts = join_all(mounts.map(|watch| self.supervisor.start(watch, style, Instant::now())));
        let (watchers, updated) = join(starts, self.update(key, path, created)).await;
        WatchHandle::finish_all(watchers).await;
        let deleted = self.write(ApiRequest::delete(format!("{path}?gracePeriodSeconds=0"))).await;
        updated.and(deleted.map(drop).map_err(Into::into))
    }

    async fn update(&self, key: &ObjectKey, path: &str, mut known: ResourceVersion) -> Result<(), ReadError> {
        for update in 0..STATUS_UPDATES {
            match self.get(path).await? {
                pod if pod.key != *key => return Err(Violation::OutOfScope { key: pod.key }.into()),
                pod if pod.rv < known => return Err(Violation::Stale { at: pod.rv, known }.into()),
                _ => {}
            }
            let patch = json!({"status": {"message": format!("update {update}")}});
            known = self.write(ApiRequest::patch(format!("{path}/status"), patch.to_string())).await?;
            sleep(self.pause).await;
        }
        Ok(())
    }

    async fn get(&self, path: &str) -> Result<DecodedItem, ReadError> {
        let since = Instant::now();
        let request = ApiRequest { accept: media_types::PROTOBUF_OR_JSON, ..ApiRequest::get(path) };
        let on_retry = |error: &RequestError| self.supervisor.stats.lock().record_retry(error);
        let response = self.kubelet.send_patiently(&request, CLIENT_GO_RETRIES, on_retry).await?;
        let (body, wire_bytes) = response.body.read_to_end().await?;
        let mut stats = self.supervisor.stats.lock();
        stats.reads.record(Outcome::answered(since, body.len() as u64, wire_bytes));
        stats.sources.record(&response.answered_by);
        stats.checked += 1;
        Ok(DecodedItem::parse_any(&body)?)
    }

    async fn write(&self, request: ApiRequest) -> Result<ResourceVersion, RequestError> {
        let since = Instant::now();
        let rv = self.collections.pods.write_transient(&request).await?;
        self.supervisor.stats.lock().writes.record(Outcome::answered(since, 0, 0));
        Ok(rv)
    }
}
