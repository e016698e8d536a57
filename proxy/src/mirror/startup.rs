//! Loads the mirrors that a process needs before it is ready: those of `--preload`, and those of its siblings.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use tokio::sync::Semaphore;
use tokio::time::sleep;
use weir_core::MirrorId;

use super::registry::{MirrorState, Mirrors, StartError};

/// The mirrors of siblings that load at a time. Each is a whole list at the apiserver, and no client waits for it.
const MAX_CONCURRENT_LOADS: usize = 8;
/// The interval at which a proxy that starts looks whether every shard has a node.
const SHARD_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Mirrors {
    /// Like [`Mirrors::start_configured`], for the preloads.
    pub async fn load_preloads(self: &Arc<Self>) -> Result<(), StartError> {
        let preloads = self.options.policy.preloads.iter();
        let loads =
            preloads.map(|preload| self.load(std::slice::from_ref(&preload.named), preload.representation));
        try_join_all(loads).await.map(drop)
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
