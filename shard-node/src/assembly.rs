//! Assembles a mirror that has a feed of its own, as in `weir serve`: its stores, the tasks that fill them, and
//! their memory footprint. The owner decides when it starts and stops.

use std::sync::Arc;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use weir_core::{MirrorId, SlotSet, WindowBounds};
use weir_daemon::Lifecycle;
use weir_upstream::Upstream;

use crate::feed::freshness::tick::TickNamespace;
use crate::feed::handle::FeedHandle;
use crate::feed::metrics::FeedMetrics;
use crate::feed::ring::SubscriberId;
use crate::feed_registry::RunningFeed;
use crate::feed_registry::starting::DiscoveryError;
use crate::follower::local;
use crate::memory::Footprint;
use crate::memory::rings::CountedRing;
use crate::shard::cell::ShardCell;

/// The stores and tasks of one mirror in this process. The tasks stop together.
#[derive(Debug)]
pub struct Assembly {
    id: MirrorId,
    cells: Vec<Arc<ShardCell>>,
    /// The epoch of the stores' clock.
    epoch: Instant,
    own_feed: Option<Arc<FeedHandle>>,
    lifecycle: Lifecycle,
    stop: CancellationToken,
}

impl Assembly {
    /// Creates an empty store for each of `shards`. Cancelling `stop` stops the mirror's tasks.
    pub fn new(
        id: MirrorId,
        shards: &[SlotSet],
        bounds: WindowBounds,
        epoch: Instant,
        lifecycle: Lifecycle,
        stop: CancellationToken,
    ) -> Self {
        let cells = shards.iter().map(|slots| Arc::new(ShardCell::new(*slots, bounds))).collect();
        Self { id, cells, epoch, own_feed: None, lifecycle, stop }
    }

    /// Discovers the resource, then spawns a feed and one subscriber per store. The stores share the feed's
    /// objects. The mirror stops when upstream no longer serves the resource.
    pub async fn start_feed(
        &mut self,
        upstream: &Upstream,
        metrics: &FeedMetrics,
        tick: Option<&TickNamespace>,
    ) -> Result<RunningFeed, DiscoveryError> {
        let id = &self.id;
        let (feed, reflector) = RunningFeed::discover(upstream, id, metrics, tick).await?;
        for (index, cell) in (0..).zip(&self.cells) {
            let subscriber = local::run(feed.handle.clone(), cell.clone(), SubscriberId(index), self.epoch);
            self.spawn(format!("shard {index} of {id}"), subscriber);
        }
        self.spawn(format!("feed of {id}"), reflector.run());
        self.own_feed = Some(feed.handle.clone());
        Ok(feed)
    }

    /// Spawns a task that the mirror cannot do without: each stops when the other does.
    pub fn spawn(&self, name: String, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.lifecycle.spawn(name, async move {
            stop.run_until_cancelled(task).await;
            stop.cancel();
        });
    }

    /// The stores, in the order of their shards.
    pub fn cells(&self) -> &[Arc<ShardCell>] {
        &self.cells
    }

    /// The mirror's bytes that count against the memory limit.
    pub fn footprint(&self) -> Footprint {
        let mut footprint = Footprint::new(self.id.clone());
        self.cells.iter().for_each(|cell| footprint.add_shard(cell));
        let Some(feed) = &self.own_feed else { return footprint };
        footprint.set_ring(CountedRing::private(feed));
        // The feed's ring shares the objects of finished pages with the stores.
        footprint.add_loading(feed.unfinished_page_bytes());
        let slots = self.cells.iter().map(|cell| cell.slots().len()).sum();
        footprint.set_expected(feed.expected_list_bytes(slots));
        footprint
    }
}
