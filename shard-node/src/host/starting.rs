//! Shard node startup: loads the configured mirrors and those that replicas have.
//!
//! The node is ready when all of them have content. A replica that cannot be copied, or a replica's mirror
//! that upstream no longer serves, delays readiness only for a bounded time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use weir_core::mirror::MirrorEncoding;
use weir_core::{GroupResource, GroupVersionResource};

use super::Host;
use crate::feed_registry::starting;

/// How long startup waits for the replicas' mirrors.
const WARM_START_TIMEOUT: Duration = Duration::from_secs(10);

/// The retry interval for discovering a resource's preferred version.
const DISCOVERY_RETRY_INTERVAL: Duration = Duration::from_secs(1);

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
        tokio::join!(self.start_configured(), async {
            if timeout(WARM_START_TIMEOUT, self.start_warm()).await.is_err() {
                warn!("timed out copying the mirrors of replicas");
            }
        });
    }

    /// Starts the configured mirrors, and waits until each has content or is abandoned at the memory limit.
    async fn start_configured(self: &Arc<Self>) {
        join_all(self.policy.named.iter().map(|resource| async move {
            let id = self.preferred_version(resource).await.mirrored_as(MirrorEncoding::JSON);
            loop {
                let mut has_content = self.get_or_start(&id).follower.has_content.subscribe();
                // The channel closes when a refusal is evicted; upstream may serve the resource later.
                if has_content.wait_for(|has_content| *has_content).await.is_ok() || self.is_abandoned(&id) {
                    break;
                }
            }
        }))
        .await;
    }

    /// Starts the mirrors that replicas have, and waits until they are copied.
    async fn start_warm(self: &Arc<Self>) {
        self.nodes.wait_for_members().await;
        let mut mirrors = BTreeSet::new();
        for (_, windows) in self.nodes.all_windows(&[]).await {
            if windows.slots.covers(&self.slots) {
                let loaded = windows.mirrors.into_iter().filter(|mirror| mirror.window.is_some());
                mirrors
                    .extend(loaded.map(|loaded| loaded.mirror).filter(|id| self.policy.allows(&id.resource)));
            }
        }
        info!(mirrors = mirrors.len(), "copying the mirrors of replicas");
        let entries: Vec<_> = mirrors.iter().map(|mirror| self.get_or_start(mirror)).collect();
        join_all(entries.iter().map(super::Entry::until_settled)).await;
    }

    /// Discovers the preferred version of a resource, retrying until it succeeds.
    async fn preferred_version(&self, resource: &GroupResource) -> GroupVersionResource {
        if resource.group.is_empty() {
            return GroupVersionResource::new("", "v1", &resource.resource);
        }
        loop {
            match starting::preferred(self.feeds.upstream(), resource).await {
                Ok(preferred) => return preferred,
                Err(error) => {
                    let error: &dyn std::error::Error = &error;
                    warn!(%resource, error, "cannot discover the preferred version, retrying");
                }
            }
            sleep(DISCOVERY_RETRY_INTERVAL).await;
        }
    }
}
