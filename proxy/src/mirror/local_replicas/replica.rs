//! One local replica: it is copied, serves beside the shard nodes, and hands its readers back to them.
//!
//! A replica is one ordinary store for each shard, because a list reads each shard separately, and would scan
//! a single store of all objects once for each shard. It runs no feed, no shard node copies it, and no other
//! process knows of it.
//!
//! 1. Each store copies the newest snapshot of a node that holds its shard, without the node's log.
//! 2. The stores get all later changes from the mirror's feed, through one passive subscription.
//! 3. Lists and gets try the replica first, and watches move to it. Its log is short, so a read of an older
//!    revision goes to the nodes. So does a read of a revision that the nodes have reached before the
//!    replica.
//! 4. When the replica is dropped, it stops following the feed, and waits briefly for the nodes to reach its
//!    newest revision. Open watches and lists then continue at the nodes.
//!
//! A replica is dropped when the selection no longer chooses it, when the proxy is at its memory limit, when
//! its subscription ends or is silent while a node is ahead, and when it stays behind the nodes. After a
//! restore of etcd it stops serving at once, without step 4.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::info;
use weir_core::{History, ResourceVersion, SlotSet, WindowBounds};
use weir_daemon::{Lag, Retried, aligned_interval};
use weir_shard_node::{PassiveError, PassiveFollower, PeerNodes, ShardCell};

use crate::link::Link;
use crate::mirror::Mirror;

/// How long a replica that has stopped following waits for the nodes to reach its frontier.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);
const HANDOVER_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A replica is dropped once it lacks a revision that the nodes had so many seconds ago, as when they have left its
/// feed for a slow link. Clients have left it after one.
const MAX_LAG_SECONDS: u32 = 10;

/// A store for each shard of one mirror.
#[derive(Debug)]
pub(super) struct Replica {
    mirror: Arc<Mirror>,
    cells: Vec<Arc<ShardCell>>,
    /// The bytes that are reserved until every store is loaded.
    estimate: usize,
    stop: CancellationToken,
}

impl Replica {
    pub(super) fn new(mirror: Arc<Mirror>, bounds: WindowBounds, estimate: usize) -> Self {
        let cells = mirror.shards().slots().iter().map(|slots| Arc::new(ShardCell::new(*slots, bounds)));
        Self { cells: cells.collect(), mirror, estimate, stop: CancellationToken::new() }
    }

    pub(super) fn mirror(&self) -> &Arc<Mirror> {
        &self.mirror
    }

    /// The accounted bytes of the stores, or the estimate while they are being copied.
    pub(super) fn bytes(&self) -> usize {
        let stored = |cell: &Arc<ShardCell>| cell.window().map(|_| cell.stats().accounted());
        self.cells.iter().map(stored).sum::<Option<usize>>().unwrap_or(self.estimate)
    }

    /// Makes [`Self::run`] hand over and return.
    pub(super) fn stop(&self) {
        self.stop.cancel();
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Loads and serves until it is stopped or cannot continue, and then frees the stores.
    pub(super) async fn run(&self, nodes: &PeerNodes) -> Result<(), PassiveError> {
        let result = self.stop.run_until_cancelled(Box::pin(self.serve(nodes))).await;
        self.wait_for_nodes().await;
        self.mirror.fanout().remove_local_replica();
        let cells = self.cells.clone();
        // Freeing a large store would stall the clients of a worker thread. This fails only at shutdown.
        let _ = tokio::task::spawn_blocking(move || cells.iter().for_each(|cell| cell.discard())).await;
        result.unwrap_or(Ok(()))
    }

    /// Returns `Ok` if upstream was restored.
    async fn serve(&self, nodes: &PeerNodes) -> Result<(), PassiveError> {
        let follower = PassiveFollower::start(nodes, self.mirror.spec(), &self.cells).await?;
        let mut restored = self.mirror.fanout().restored();
        let stores: Vec<Link> = self.cells.iter().cloned().map(Link::local).collect();
        if !self.mirror.fanout().add_local_replica(&stores, follower.history()) {
            return Ok(());
        }
        let bytes = self.bytes();
        info!(resource = %self.mirror.spec().id, bytes, "local replica serves");
        Retried::LocalReplica.succeeded(&self.mirror.spec().id);
        let is_behind = |cell: &ShardCell| position(cell) < self.furthest_node(&cell.slots());
        tokio::select! {
            error = follower.run(is_behind) => Err(error),
            () = self.until_left_behind() => Err(PassiveError::Silent),
            _ = restored.changed() => Ok(()),
        }
    }

    async fn until_left_behind(&self) {
        // One subscription advances all stores.
        let cell = &self.cells[0];
        let mut lag = Lag::default();
        let mut seconds = aligned_interval(Duration::from_secs(1));
        while lag.step(position(cell), self.furthest_node(&cell.slots())) < MAX_LAG_SECONDS {
            seconds.tick().await;
        }
    }

    /// Waits until the nodes have every revision that the replica may have served, so that open lists continue
    /// there.
    async fn wait_for_nodes(&self) {
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        while self.mirror.fanout().has_local_replica() && self.is_ahead() && Instant::now() < deadline {
            sleep(HANDOVER_POLL_INTERVAL).await;
        }
    }

    fn is_ahead(&self) -> bool {
        self.cells.iter().any(|cell| position(cell) > self.furthest_node(&cell.slots()))
    }

    /// The position of the furthest shard node that holds `slots`.
    fn furthest_node(&self, slots: &SlotSet) -> Option<(History, ResourceVersion)> {
        let links = self.mirror.shards().links();
        let nodes = links.values().filter(|link| !link.is_local()).filter_map(Link::status);
        let holders = nodes.filter(|status| status.slots.covers(slots));
        holders.map(|status| (status.history, status.window.frontier)).max()
    }
}

fn position(cell: &ShardCell) -> Option<(History, ResourceVersion)> {
    cell.history_and_window().map(|(history, window)| (history, window.frontier))
}
