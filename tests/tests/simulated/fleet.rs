//! The in-process fleet: the shards run inside the proxy. The `nodes` target replaces this module to run the
//! same scenarios over shard nodes.

use std::sync::Arc;

use weir_daemon::Lifecycle;
use weir_proxy::mirror::registry::{Backing, Mirrors};
use weir_upstream::UpstreamOptions;

use crate::world::Settings;

/// The feeds keep the test's time.
pub(crate) type FeedInstant = tokio::time::Instant;

/// A fleet without nodes.
pub(crate) struct Fleet;

/// This fleet has no options.
#[derive(Default)]
pub(crate) struct FleetOptions;

impl Fleet {
    /// Returns the local backing for these settings.
    pub(crate) async fn start(settings: &Settings, _: &UpstreamOptions, _: &Lifecycle) -> (Self, Backing) {
        let FleetOptions = settings.fleet;
        (Self, Backing::Local { shards: settings.shards, bounds: settings.bounds, tick: settings.tick() })
    }

    /// Starts the configured mirrors, and waits until they are ready.
    pub(crate) async fn start_mirrors(&self, mirrors: Mirrors, _: &Lifecycle) -> Arc<Mirrors> {
        let mirrors = Arc::new(mirrors);
        mirrors.start_configured().await.unwrap();
        mirrors
    }

    /// Local shards need no connections.
    pub(crate) fn kept_connections(&self) -> usize {
        0
    }

    /// Does nothing: the world's lifecycle owns all tasks.
    pub(crate) fn check(&self) {}
}
