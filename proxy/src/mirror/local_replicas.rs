//! Keeps a local replica of the mirrors that a proxy serves most, within a memory budget.
//!
//! A local replica is a proxy's own copy of a whole mirror. Without it, each listed object is sent by a shard
//! node, received by the proxy, and sent again to the client. With it, the code that `weir serve` uses serves
//! the list without a call to a node. A cache of responses would help neither watches nor selectors that
//! differ by client. The price is that each proxy receives every event of the mirror, and copies the mirror
//! again whenever its feed moves to another node.
//!
//! Once a second the mirrors are ranked by `selection`, and each `replica` is started and stopped
//! accordingly. A replica does not count as a user of its mirror, and stops when the mirror ends. A dropped
//! replica is never repaired. The mirror may be copied again after a backoff, which is much longer if the
//! replica was dropped for lack of memory.
//!
//! Proofs and the liveness rule apply to a local replica as they do to a shard node. While a shard has no
//! node, reads pass through although the local replica holds that shard. The periodic consistency check reads
//! its sample of objects from the local replica.

mod replica;
mod selection;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;
use weir_core::interest::Interest;
use weir_core::{MirrorId, WindowBounds};
use weir_daemon::backoff::Backoff;
use weir_daemon::{Lifecycle, Retried};
use weir_peer::Dialer;
use weir_peer::members::Members;
use weir_shard_node::{AbandonedMirrors, PeerNodes, estimated_bytes, free_until};

use self::replica::Replica;
use self::selection::{Candidate, Choice, LOG_PERCENT};
use super::Mirror;

const SELECTION_INTERVAL: Duration = Duration::from_secs(1);
/// How long the estimated size of a mirror is used for ranking. A copy starts only from a new estimate.
const ESTIMATE_TTL: Duration = Duration::from_secs(30);
/// The timeout of the counts for an estimate, during which no replica is dropped.
const ESTIMATE_TIMEOUT: Duration = Duration::from_secs(2);
/// The log that a small replica may keep, whatever its size.
const FREE_LOG_BYTES: usize = 4 << 20;

/// The configuration of a proxy's local replicas.
#[derive(Debug)]
pub struct LocalReplicaOptions {
    budget: usize,
    /// The bounds of the shard nodes' windows. No replica exceeds them.
    pub bounds: WindowBounds,
    nodes: PeerNodes,
}

/// The local replicas of a proxy.
#[derive(Debug)]
pub(super) struct LocalReplicas {
    options: LocalReplicaOptions,
    lifecycle: Lifecycle,
    mirrors: Mutex<HashMap<MirrorId, Tracked>>,
    /// The mirrors that lost their replica for lack of memory.
    postponed: AbandonedMirrors,
}

/// The use and the replica of one ready mirror.
#[derive(Debug)]
struct Tracked {
    mirror: Arc<Mirror>,
    /// The bytes read from the mirror up to the last round.
    counted: u64,
    /// Those bytes, weighted by their age.
    served: f64,
    estimate: Option<Estimate>,
    /// The replica, from the start of its copy until its memory is free.
    replica: Option<Arc<Replica>>,
    backoff: Backoff,
    not_before: Instant,
}

/// The expected size of a replica.
#[derive(Clone, Copy, Debug)]
struct Estimate {
    bytes: usize,
    at: Instant,
}

impl LocalReplicaOptions {
    /// Allows replicas of `budget` bytes in total, which are copied from `members`. With 0 there are none.
    pub fn new(budget: usize, members: Members, dialer: Dialer) -> Self {
        let bounds = WindowBounds::per_shard(members.shards());
        Self { budget, bounds, nodes: PeerNodes::of_proxy(members, dialer) }
    }

    /// The bounds of one of `shards` local stores. Its log is short, because the nodes serve older revisions.
    fn store_bounds(&self, shards: usize) -> WindowBounds {
        WindowBounds {
            min_age: Duration::ZERO,
            max_percent_of_live: self.bounds.max_percent_of_live.min(LOG_PERCENT),
            free_bytes: self.bounds.free_bytes.min(FREE_LOG_BYTES / shards.max(1)),
            ..self.bounds
        }
    }
}

impl LocalReplicas {
    /// `None` if the budget is 0.
    pub(super) fn new(options: LocalReplicaOptions, lifecycle: Lifecycle) -> Option<Self> {
        (options.budget > 0).then(|| Self {
            options,
            lifecycle,
            mirrors: Mutex::default(),
            postponed: AbandonedMirrors::default(),
        })
    }

    /// Selects among the `ready` mirrors periodically. Runs until dropped.
    pub(super) async fn run(self: Arc<Self>, ready: impl Fn() -> Vec<Arc<Mirror>>) {
        let mut last_round = Instant::now();
        loop {
            sleep(SELECTION_INTERVAL).await;
            let round = Instant::now();
            self.track(ready(), round - last_round);
            self.estimate().await;
            self.select(round);
            last_round = round;
        }
    }

    /// The bytes of a mirror's replica, if it has one.
    pub(super) fn bytes_of(&self, id: &MirrorId) -> Option<usize> {
        let replica = self.mirrors.lock().get(id)?.replica.clone()?;
        replica.mirror().fanout().has_local_replica().then(|| replica.bytes())
    }

    /// Whether a mirror waits for the backoff after a lack of memory.
    pub(super) fn is_postponed(&self, id: &MirrorId) -> bool {
        self.postponed.retry_at(id).is_some()
    }

    /// The bytes that count against the memory limit. A replica that is stopping is left out, so that nothing
    /// else is given up for the memory that it is about to free.
    pub(super) fn bytes(&self) -> usize {
        self.running().iter().map(|replica| replica.bytes()).sum()
    }

    /// Drops replicas, the largest first, until `wanted` bytes are freed. Returns the bytes freed.
    pub(super) fn free(&self, wanted: usize) -> usize {
        let mut replicas = self.running();
        replicas.sort_by_cached_key(|replica| std::cmp::Reverse(replica.bytes()));
        free_until(wanted, replicas, |replica| {
            let bytes = replica.bytes();
            self.evict(&replica, "the memory limit is reached");
            bytes
        })
    }

    fn running(&self) -> Vec<Arc<Replica>> {
        let mirrors = self.mirrors.lock();
        let replicas = mirrors.values().filter_map(|tracked| tracked.replica.clone());
        replicas.filter(|replica| !replica.is_stopping()).collect()
    }

    /// Adds the bytes served since the last round, and forgets the mirrors that have ended.
    fn track(&self, ready: Vec<Arc<Mirror>>, elapsed: Duration) {
        let mut mirrors = self.mirrors.lock();
        let mut previous = std::mem::take(&mut *mirrors);
        for mirror in ready {
            let id = mirror.spec().id.clone();
            let is_known = previous.get(&id).is_some_and(|known| Arc::ptr_eq(&known.mirror, &mirror));
            let known = if is_known { previous.remove(&id) } else { None };
            let mut tracked = known.unwrap_or_else(|| Tracked::new(mirror));
            tracked.count(elapsed);
            mirrors.insert(id, tracked);
        }
        previous.into_values().filter_map(|ended| ended.replica).for_each(|replica| replica.stop());
    }

    /// Asks the nodes for the size of each mirror that could get a replica.
    async fn estimate(&self) {
        let mut counts = Vec::new();
        for tracked in self.mirrors.lock().values_mut() {
            tracked.estimate.take_if(|estimate| estimate.at.elapsed() >= ESTIMATE_TTL);
            if tracked.estimate.is_none() && self.may_start(tracked) {
                counts.push(self.estimate_one(tracked.mirror.clone()));
            }
        }
        // A mirror without an estimate is no candidate in this round.
        let _ = timeout(ESTIMATE_TIMEOUT, join_all(counts)).await;
    }

    async fn estimate_one(&self, mirror: Arc<Mirror>) {
        let Some(window) = mirror.window() else { return };
        let everything = Arc::new(Interest::everything());
        let Ok(count) = mirror.shards().count_from(&everything, window.frontier, None, usize::MAX).await
        else {
            return;
        };
        if let Some(tracked) = self.mirrors.lock().get_mut(&mirror.spec().id) {
            tracked.estimate = Some(Estimate { bytes: estimated_bytes(count), at: Instant::now() });
        }
    }

    fn may_start(&self, tracked: &Tracked) -> bool {
        tracked.replica.is_none()
            && tracked.served >= 1.0
            && tracked.not_before <= Instant::now()
            && !self.is_postponed(&tracked.mirror.spec().id)
    }

    fn candidate(&self, tracked: &Tracked) -> Option<Candidate> {
        let bytes = match &tracked.replica {
            Some(replica) => (!replica.is_stopping()).then(|| replica.bytes())?,
            None => tracked.estimate.filter(|_| self.may_start(tracked))?.bytes,
        };
        Some(Candidate { served: tracked.served, bytes, has_replica: tracked.replica.is_some() })
    }

    /// Stops the replicas that are not chosen, and starts the chosen ones once that memory is free.
    fn select(self: &Arc<Self>, round: Instant) {
        let mut mirrors = self.mirrors.lock();
        let candidates =
            mirrors.iter().filter_map(|(id, tracked)| Some((id.clone(), self.candidate(tracked)?)));
        let (ids, candidates): (Vec<MirrorId>, Vec<Candidate>) = candidates.unzip();
        let mut chosen = Vec::new();
        for (id, choice) in ids.into_iter().zip(selection::choose(&candidates, self.options.budget)) {
            match (mirrors.get(&id).and_then(|tracked| tracked.replica.as_ref()), choice) {
                (None, Choice::Replicate) => chosen.push(id),
                (Some(replica), Choice::NoRoom) => {
                    self.evict(replica, "it does not fit in --local-replica-memory");
                }
                (Some(replica), Choice::TooCold) => {
                    info!(resource = %id, reason = "it is hardly read", "dropping the local replica");
                    replica.stop();
                }
                (Some(_), Choice::Replicate) | (None, Choice::NoRoom | Choice::TooCold) => {}
            }
        }
        let is_freeing =
            mirrors.values().flat_map(|tracked| &tracked.replica).any(|replica| replica.is_stopping());
        for id in chosen {
            let Some(tracked) = mirrors.get_mut(&id) else { continue };
            // Otherwise the next round estimates again, and then starts it.
            if let Some(estimate) =
                tracked.estimate.take().filter(|estimate| estimate.at >= round && !is_freeing)
            {
                tracked.replica = Some(self.start(&tracked.mirror, estimate.bytes));
            }
        }
    }

    fn start(self: &Arc<Self>, mirror: &Arc<Mirror>, estimate: usize) -> Arc<Replica> {
        let bounds = self.options.store_bounds(mirror.shards().slots().len());
        let replica = Arc::new(Replica::new(mirror.clone(), bounds, estimate));
        let replicas = self.clone();
        let running = replica.clone();
        self.lifecycle.spawn_until_shutdown(format!("local replica of {}", mirror.spec().id), async move {
            let started = Instant::now();
            let result = running.run(&replicas.options.nodes).await;
            if let Err(error) = &result {
                let id = &running.mirror().spec().id;
                Retried::LocalReplica.failed_with_delay(id, error, Backoff::costly().max_delay());
                let error: &dyn std::error::Error = error;
                info!(resource = %id, error, "no local replica; reading from the shard nodes");
            }
            replicas.on_ended(running.mirror(), started.elapsed());
        });
        replica
    }

    /// Drops a replica for lack of memory. Its mirror waits for a backoff, so that copies do not alternate.
    fn evict(&self, replica: &Replica, reason: &'static str) {
        let id = &replica.mirror().spec().id;
        let bytes = replica.bytes();
        info!(resource = %id, bytes, reason, "dropping the local replica");
        self.postponed.record(id);
        replica.stop();
    }

    fn on_ended(&self, mirror: &Arc<Mirror>, lifetime: Duration) {
        let mut mirrors = self.mirrors.lock();
        let tracked =
            mirrors.get_mut(&mirror.spec().id).filter(|tracked| Arc::ptr_eq(&tracked.mirror, mirror));
        let Some(tracked) = tracked else { return };
        if lifetime >= tracked.backoff.max_delay() {
            tracked.backoff.reset();
        }
        tracked.not_before = Instant::now() + tracked.backoff.next_delay();
        tracked.replica = None;
    }
}

impl Tracked {
    fn new(mirror: Arc<Mirror>) -> Self {
        Self {
            mirror,
            counted: 0,
            served: 0.0,
            estimate: None,
            replica: None,
            backoff: Backoff::costly(),
            not_before: Instant::now(),
        }
    }

    fn count(&mut self, elapsed: Duration) {
        let read = self.mirror.shards().read_bytes();
        let total = read.local + read.remote;
        let new = total - std::mem::replace(&mut self.counted, total);
        self.served = selection::decayed(self.served, elapsed) + new as f64;
    }
}
