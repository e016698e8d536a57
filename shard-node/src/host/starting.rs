//! Shard node startup: loads the configured mirrors and those that replicas have.
//!
//! The node is ready when all of them have content or are refused. A rollout or an eviction stops the replica once this node
//! is ready, and a mirror that is not copied by then is lost. So the node waits for as long as a replica has such a mirror.
//! A configured resource that weir may not read delays readiness only for a bounded time. A preloaded custom resource without
//! a definition does not delay it: the proxies wait for the definition, and their request then starts the mirror here.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use weir_core::mirror::Representation;
use weir_core::policy::NamedResource;
use weir_core::{GroupVersionResource, MirrorId};
use weir_daemon::Retried;
use weir_proto::session::UnmirroredReason;

use super::Host;
use crate::feed_registry::FeedStartError;
use crate::feed_registry::configured::{self, StartupRetries};
use crate::peers::WindowRequestError;
use crate::refusal::Refusal;

/// How long startup waits for the members' names, and for a node that hangs and may be a replica.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it waits for the copies before it asks whether the replicas still have the mirrors.
const COPY_INTERVAL: Duration = Duration::from_secs(120);

/// A starting node either waits for a configured resource that upstream does not serve, or skips it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfAbsent {
    Wait,
    Skip,
}

impl Host {
    /// Starts the initial mirrors and the polling of other nodes, and returns when the node is ready. Must be
    /// called inside a Tokio runtime.
    pub async fn start(self: &Arc<Self>) {
        let nodes = self.nodes.clone();
        let stop = self.lifecycle.token().clone();
        self.lifecycle.spawn_critical("other nodes", async move {
            // The lifecycle notices if this task exits before shutdown.
            let _ = stop.run_until_cancelled(nodes.run()).await;
        });
        let named =
            self.policy.named.iter().map(|named| self.load(named, Representation::JSON, IfAbsent::Wait));
        let preloads = self.policy.preloads.iter().map(|preload| {
            let if_absent = if preload.may_be_undefined() { IfAbsent::Skip } else { IfAbsent::Wait };
            self.load(&preload.named, preload.representation, if_absent)
        });
        tokio::join!(join_all(named.chain(preloads)), self.start_warm());
    }

    /// Starts a configured mirror, and waits until it has content, is abandoned at the memory limit, or is
    /// forbidden twice in a row.
    async fn load(
        self: &Arc<Self>,
        named: &NamedResource,
        representation: Representation,
        if_absent: IfAbsent,
    ) {
        let Some(resource) = self.version_to_load(named, if_absent).await else { return };
        let id = resource.mirrored_as(representation);
        let mut was_forbidden = false;
        loop {
            let entry = self.get_or_start(&id);
            let settled = self.lifecycle.token().run_until_cancelled(entry.until_settled());
            let is_settled = entry.run(None, settled).await.is_some();
            let is_forbidden = match self.refusal(&id) {
                _ if self.lifecycle.is_stopping() => return,
                Some(Refusal::ByFeeds(UnmirroredReason::NotEncoded)) => {
                    warn!(resource = %id, "not mirrored: the apiserver lacks this encoding; preload it as json");
                    return;
                }
                Some(Refusal::ByFeeds(UnmirroredReason::NotServed)) if if_absent == IfAbsent::Skip => return,
                Some(Refusal::ByFeeds(reason)) => reason == UnmirroredReason::Forbidden,
                None if !is_settled => false,
                None => return Retried::MirrorStart.succeeded(&id),
                Some(Refusal::MemoryLimit | Refusal::Excluded) => return,
            };
            if is_forbidden && was_forbidden {
                let error = FeedStartError::Unmirrored(UnmirroredReason::Forbidden);
                return configured::warn_of_forbidden(&named.resource, &error);
            }
            Retried::MirrorStart.failed(&id, &std::io::Error::other("the feeds refuse the resource"));
            was_forbidden = is_forbidden;
            // A refusal is evicted after a few seconds, and upstream may serve the resource by then.
            self.until_ended(&entry).await;
        }
    }

    /// Starts the mirrors that replicas have, and waits until they are copied.
    async fn start_warm(self: &Arc<Self>) {
        loop {
            let Ok(mirrors) = timeout(DISCOVERY_TIMEOUT, self.mirrors_of_replicas()).await else {
                return warn!("timed out finding the replicas");
            };
            info!(mirrors = mirrors.len(), "copying the mirrors of replicas");
            let entries: Vec<_> = mirrors.iter().map(|mirror| self.get_or_start(mirror)).collect();
            let copies = join_all(entries.iter().map(|entry| entry.run(None, entry.until_settled())));
            if timeout(COPY_INTERVAL, self.lifecycle.token().run_until_cancelled(copies)).await.is_ok() {
                return;
            }
            warn!(
                "the mirrors of replicas are not copied yet; the node stays unready while a replica has them"
            );
        }
    }

    /// The mirrors that replicas have loaded. While there are none, a node that is late is asked again.
    async fn mirrors_of_replicas(&self) -> BTreeSet<MirrorId> {
        self.nodes.wait_for_members().await;
        loop {
            let others = self.nodes.others();
            let responses = join_all(others.iter().map(|address| self.nodes.windows(address, &[]))).await;
            let is_any_late =
                responses.iter().any(|response| matches!(response, Err(WindowRequestError::Late)));
            let replicas =
                responses.into_iter().flatten().filter(|windows| windows.slots.covers(&self.slots));
            let loaded =
                replicas.flat_map(|windows| windows.mirrors).filter(|mirror| mirror.window.is_some());
            let mirrors: BTreeSet<_> =
                loaded.map(|loaded| loaded.mirror).filter(|id| self.policy.allows(&id.resource)).collect();
            if !mirrors.is_empty() || !is_any_late {
                return mirrors;
            }
        }
    }

    /// Discovers the version of a configured resource. `None` if weir may not discover it, or skips it.
    async fn version_to_load(
        &self,
        named: &NamedResource,
        if_absent: IfAbsent,
    ) -> Option<GroupVersionResource> {
        let mut retries = StartupRetries::default();
        let attempt = || configured::version_to_load(self.feeds.upstream(), named);
        loop {
            match retries.run(&named.resource, attempt).await {
                Ok(resource) => return Some(resource),
                Err(error) if error.is_forbidden() => {
                    configured::warn_of_forbidden(&named.resource, &error);
                    return None;
                }
                Err(error) if error.is_absent() && if_absent == IfAbsent::Skip => return None,
                Err(error) => retries.warn_of_retry(&named.resource, &error),
            }
            sleep(configured::RETRY_INTERVAL).await;
        }
    }
}
