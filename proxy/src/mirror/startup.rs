//! Loads the mirrors that a process needs before it is ready: those of `--preload`, and those of its siblings.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tracing::{info, warn};
use weir_core::MirrorId;
use weir_core::policy::Preload;
use weir_daemon::backoff::Backoff;

use super::registry::{MirrorState, Mirrors, StartError};
use crate::pass::Refusal;

/// The mirrors of siblings that load at a time. Each is a whole list at the apiserver, and no client waits for it.
const MAX_CONCURRENT_LOADS: usize = 8;
/// The interval at which a proxy that starts looks whether every shard has a node.
const SHARD_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Whether a preload still waits for its CustomResourceDefinition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Definition {
    Awaited,
    /// The mirror has loaded, or is refused for another reason.
    Settled,
}

impl Mirrors {
    /// Like [`Mirrors::start_configured`], for the preloads. It does not wait for a custom resource without a definition,
    /// whose mirror loads once it has one.
    pub async fn load_preloads(self: &Arc<Self>) -> Result<(), StartError> {
        let loads = self.options.policy.preloads.iter().map(|preload| async move {
            if self.load_preload(preload).await? == Definition::Awaited {
                let name = format!("preload of {}", preload.named.resource);
                self.lifecycle.spawn_until_shutdown(name, self.clone().load_once_defined(preload.clone()));
            }
            Ok(())
        });
        try_join_all(loads).await.map(drop)
    }

    async fn load_preload(self: &Arc<Self>, preload: &Preload) -> Result<Definition, StartError> {
        // Shard nodes remember a refusal for some seconds, and their apiserver may learn of a definition later than this one.
        let is_unknown_to_nodes =
            |id: &MirrorId| self.is_refused(id) && self.refusal(id) == Some(Refusal::Absent);
        match self.load(std::slice::from_ref(&preload.named), preload.representation).await {
            Ok(ids) if preload.may_be_undefined() && ids.iter().any(is_unknown_to_nodes) => {
                Ok(Definition::Awaited)
            }
            Err(error) if preload.may_be_undefined() && error.refusal() == Refusal::Absent => {
                Ok(Definition::Awaited)
            }
            result => result.map(|_| Definition::Settled),
        }
    }

    /// Polls discovery, since a watch of the definitions would need a further permission. A definition may never come, so the
    /// polls become rare. No client waits for them: a read starts the mirror too, also after a later deletion of the definition.
    async fn load_once_defined(self: Arc<Self>, preload: Preload) {
        let resource = &preload.named.resource;
        info!(%resource, "waiting for the definition of a preloaded resource");
        let mut backoff = Backoff::costly();
        loop {
            sleep(backoff.next_delay()).await;
            // Unlike this discovery, a load would repeat its own every second in an outage.
            let found = Box::pin(self.discover(&preload.named, preload.representation)).await;
            if found.is_err_and(|error| error.is_absent() || !(error.is_definitive() || error.is_forbidden()))
            {
                continue;
            }
            match Box::pin(self.load_preload(&preload)).await {
                Ok(Definition::Settled) => return,
                Ok(Definition::Awaited) => {}
                Err(error) => {
                    return warn!(%resource, error = &error as &dyn std::error::Error, "not mirrored");
                }
            }
        }
    }

    /// Starts those of the mirrors that a request could start, and waits until each has loaded, is refused or
    /// is stale. They stop when they are idle. The caller sets the timeout.
    pub async fn load_on_demand(self: &Arc<Self>, ids: &[MirrorId]) {
        let permits = &Semaphore::new(MAX_CONCURRENT_LOADS);
        let loads = ids.iter().filter(|id| self.allows(&id.resource)).map(|id| async move {
            let _permit = permits.acquire().await;
            // A proxy can start before its shard nodes. The mirror would then be stale before it could
            // begin to load.
            while self.has_unavailable_shard() {
                sleep(SHARD_POLL_INTERVAL).await;
            }
            let (mut state, in_use) = self.acquire(id).await;
            tokio::select! {
                () = MirrorState::loaded(&mut state) => {}
                () = self.until_stale(id) => {}
            }
            // Kept until the last has loaded, so that the idle timeout begins when clients can come.
            in_use
        });
        join_all(loads).await;
    }
}
