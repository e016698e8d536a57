//! Shard node startup: loads the configured mirrors and those that replicas have.
//!
//! The node is ready when all of them have content. A replica that cannot be copied, or a replica's mirror
//! that upstream no longer serves, delays readiness only for a bounded time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use weir_core::mirror::MirrorEncoding;
use weir_core::{GroupResource, GroupVersionResource};

use super::Host;
use crate::feed_registry::starting;

/// How long startup waits for the replicas' mirrors.
const REPLICAS_LIMIT: Duration = Duration::from_secs(10);

/// The retry interval for discovering a resource's preferred version.
const ASK_AGAIN: Duration = Duration::from_secs(1);

impl Host {
    /// Starts the initial mirrors and the polling of other nodes, and returns when the node is ready. Must be
    /// called inside a Tokio runtime.
    pub async fn start(self: &Arc<Self>) {
        let (nodes, stop) = (self.nodes.clone(), self.lifecycle.token().clone());
        self.lifecycle.spawn_critical("other nodes", async move {
            // The lifecycle notices if this task exits before shutdown.
            let _ = stop.run_until_cancelled(nodes.run()).await;
        });
        tokio::join!(self.start_configured(), async {
            if timeout(REPLICAS_LIMIT, self.start_warm()).await.is_err() {
                warn!("not all that replicas have could be copied in time");
            }
        });
    }

    /// Starts the configured mirrors, and waits until each has content or is abandoned at the memory limit.
    async fn start_configured(self: &Arc<Self>) {
        let named = &self.policy.named;
        futures_util::future::join_all(named.iter().map(|named| async move {
            let id = self.preferred(named).await.mirrored_as(MirrorEncoding::JSON);
            let mut has_content = self.enter(&id).watch();
            while has_content.wait_for(|has_content| *has_content).await.is_err() && !self.is_abandoned(&id) {
                // The mirror was refused and evicted; upstream may serve the resource later.
                has_content = self.enter(&id).watch();
            }
        }))
        .await;
    }

    /// Starts the mirrors that replicas have, and waits until they are copied.
    async fn start_warm(self: &Arc<Self>) {
        self.nodes.known().await;
        let mut mirrors = BTreeSet::new();
        for (_, windows) in self.nodes.all_windows(&[]).await {
            if windows.slots.covers(&self.slots) {
                let held = windows.mirrors.into_iter().filter(|one| one.window.is_some());
                mirrors
                    .extend(held.map(|one| one.mirror).filter(|mirror| self.policy.allows(&mirror.resource)));
            }
        }
        info!(mirrors = mirrors.len(), "replicas have mirrors");
        let entries: Vec<_> = mirrors.iter().map(|mirror| self.enter(mirror)).collect();
        futures_util::future::join_all(entries.iter().map(super::Entry::settled)).await;
    }

    /// Discovers the preferred version of a resource, retrying until it succeeds.
    async fn preferred(&self, named: &GroupResource) -> GroupVersionResource {
        if named.group.is_empty() {
            return GroupVersionResource::new("", "v1", &named.resource);
        }
        loop {
            match starting::preferred(self.feeds.upstream(), named).await {
                Ok(resource) => return resource,
                Err(error) => {
                    let error: &dyn std::error::Error = &error;
                    warn!(resource = %named, error, "version not known yet");
                }
            }
            sleep(ASK_AGAIN).await;
        }
    }
}
