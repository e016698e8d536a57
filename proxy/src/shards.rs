//! Reads windows, snapshots and logs from a mirror's shards.
//!
//! Each shard is read from one replica, a local one if possible, with failover to the others. Reads are all or
//! nothing: if any shard is unavailable the read fails, so a result is never silently incomplete.
//!
//! A proxy stays ready while no node holds a shard, and passes the reads through. Every proxy would lack that
//! shard, so with 503 and a failing readiness probe all proxies would leave the Service, and the writes that
//! they pass through would stop too.

pub(crate) mod item;
mod replicas;
pub(crate) mod snapshot;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::Semaphore;
use weir_core::interest::Interest;
use weir_core::message::{
    CountRequest, InterestEvent, LogRequest, ObjectCount, ShardReadError, SnapshotStart,
};
use weir_core::statement::Statement;
use weir_core::window::Window;
use weir_core::{History, Object, ObjectKey, ResourceVersion, Slot, SlotSet, SourceId};
use weir_shard_node::ShardCell;

use crate::link::Link;
use crate::merge::{NodeIndex, ShardIndex};
use crate::peers::peer::remote::ReplicaStatus;
use item::Transfer;
use snapshot::Snapshot;

/// The snapshots of a mirror that read their first chunks from nodes at one time. Only those show how large its
/// objects are.
const MAX_OPENING: usize = 32;

/// The reads of a mirror that ask a second replica at one time. Further ones wait for their first replica or a turn.
const MAX_HEDGES: usize = 32;

/// The shards of one mirror, which partition the slot space, and the nodes that hold them.
#[derive(Clone, Debug)]
pub struct Shards {
    inner: Arc<Inner>,
    /// If set, the shards count as empty in any other history.
    only_history: Option<History>,
    are_local: bool,
    transfer: Transfer,
}

#[derive(Debug)]
struct Inner {
    slots: Vec<SlotSet>,
    links: ArcSwap<BTreeMap<NodeIndex, Link>>,
    read_locally: AtomicU64,
    read_from_nodes: AtomicU64,
    opening: Semaphore,
    hedges: Semaphore,
}

/// The bytes of the objects that have been read from a mirror's replicas.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadBytes {
    pub(crate) local: u64,
    pub(crate) remote: u64,
}

impl Shards {
    /// Creates the shards, without any nodes yet.
    pub(crate) fn new(slots: Vec<SlotSet>) -> Self {
        let inner = Arc::new(Inner {
            slots,
            links: ArcSwap::default(),
            read_locally: AtomicU64::new(0),
            read_from_nodes: AtomicU64::new(0),
            opening: Semaphore::new(MAX_OPENING),
            hedges: Semaphore::new(MAX_HEDGES),
        });
        Self { inner, only_history: None, are_local: false, transfer: Transfer::Objects }
    }

    /// A view of these shards whose reads fail unless `history` is the latest.
    pub(crate) fn in_history(&self, history: History) -> Self {
        Self { only_history: Some(history), ..self.clone() }
    }

    /// A view of these shards whose snapshots use `transfer`.
    pub(crate) fn with_transfer(&self, transfer: Transfer) -> Self {
        Self { transfer, ..self.clone() }
    }

    /// Creates one shard per local node.
    pub(crate) fn local(cells: Vec<Arc<ShardCell>>) -> Self {
        let shards = Self::new(cells.iter().map(|cell| cell.slots()).collect());
        for (index, cell) in cells.into_iter().enumerate() {
            shards.add(NodeIndex(index), &Link::local(cell));
        }
        Self { are_local: true, ..shards }
    }

    /// Whether this process holds the shards themselves, as opposed to a replica or nothing.
    pub(crate) fn are_local(&self) -> bool {
        self.are_local
    }

    /// Adds a node.
    pub(crate) fn add(&self, node: NodeIndex, link: &Link) {
        self.inner.links.rcu(|links| {
            let mut links = BTreeMap::clone(links);
            links.entry(node).or_insert_with(|| link.clone());
            links
        });
    }

    /// Removes a node.
    pub fn remove(&self, node: NodeIndex) {
        self.inner.links.rcu(|links| {
            let mut links = BTreeMap::clone(links);
            links.remove(&node);
            links
        });
    }

    /// All nodes.
    pub fn links(&self) -> Arc<BTreeMap<NodeIndex, Link>> {
        self.inner.links.load_full()
    }

    /// The link to `node`, if it is known.
    pub(crate) fn link(&self, node: NodeIndex) -> Option<Link> {
        self.inner.links.load().get(&node).cloned()
    }

    /// The slots of each shard.
    pub(crate) fn slots(&self) -> &[SlotSet] {
        &self.inner.slots
    }

    /// Counts the bytes of objects that were read from `link`.
    pub(crate) fn record_read(&self, link: &Link, bytes: usize) {
        let counter = if link.is_local() { &self.inner.read_locally } else { &self.inner.read_from_nodes };
        counter.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// The bytes read so far.
    pub(crate) fn read_bytes(&self) -> ReadBytes {
        ReadBytes {
            local: self.inner.read_locally.load(Ordering::Relaxed),
            remote: self.inner.read_from_nodes.load(Ordering::Relaxed),
        }
    }

    /// The latest history that any node holds. `None` if a shard has no content in it.
    pub fn history(&self) -> Option<History> {
        self.latest_replicas().map(|(history, _)| history)
    }

    /// The oldest history that any node still holds.
    pub(crate) fn oldest_history(&self) -> Option<History> {
        self.inner.links.load().values().filter_map(Link::status).map(|status| status.history).min()
    }

    /// The revisions that all shards can serve in the latest history, if any.
    pub(crate) fn window(&self) -> Option<Window> {
        let (_, statuses) = self.latest_replicas()?;
        let shards = self.inner.slots.iter().map(|slots| {
            statuses.iter().filter(move |status| status.slots.covers(slots)).map(|status| status.window)
        });
        let frontier = shards.clone().map(|windows| windows.map(|window| window.frontier).max()).min()??;
        let mut floor = ResourceVersion::ZERO;
        for windows in shards {
            let lowest_floor = |reached| {
                windows.clone().filter(|window| window.frontier >= reached).map(|window| window.floor).min()
            };
            // A replica that is slightly behind may have the longer log, as a node has beside a local replica.
            floor = floor.max(lowest_floor(lowest_floor(frontier)?)?);
        }
        (floor <= frontier).then_some(Window { floor, frontier })
    }

    /// The upstream connections that delivered the last events of the replicas which have reached `at`.
    pub(crate) fn sources(&self, at: ResourceVersion) -> Vec<SourceId> {
        let has_reached = |status: ReplicaStatus| {
            self.only_history.is_none_or(|only| only == status.history) && status.window.frontier >= at
        };
        self.links()
            .values()
            .filter(|link| link.status().is_some_and(has_reached))
            .map(Link::source)
            .collect()
    }

    /// The latest history, and the replicas in it. `None` unless every shard has one.
    fn latest_replicas(&self) -> Option<(History, SmallVec<ReplicaStatus, 4>)> {
        let mut statuses: SmallVec<ReplicaStatus, 4> =
            self.inner.links.load().values().filter_map(Link::status).collect();
        let history = statuses.iter().map(|status| status.history).max()?;
        if self.only_history.is_some_and(|only| only != history) {
            return None;
        }
        statuses.retain(|status| status.history == history);
        let has_replica = |slots| statuses.iter().any(|status| status.slots.covers(slots));
        self.inner.slots.iter().all(has_replica).then_some((history, statuses))
    }

    /// Opens a snapshot at exactly `at`, starting at `from`. Fails unless all needed shards can serve that
    /// revision.
    pub async fn snapshot(
        &self,
        interest: &Arc<Interest>,
        at: ResourceVersion,
        from: Option<SnapshotStart>,
    ) -> Result<Snapshot, ShardReadError> {
        Snapshot::open(self, interest.clone(), at, from, interest.slots()).await
    }

    /// Opens a snapshot from the first key. With a `slot` known to hold all matches, reads only that slot's
    /// shard.
    pub(crate) async fn snapshot_in(
        &self,
        interest: &Arc<Interest>,
        at: ResourceVersion,
        slot: Option<Slot>,
    ) -> Result<Snapshot, ShardReadError> {
        let slots = slot.map_or(SlotSet::ALL, |slot| SlotSet::run(slot, slot));
        Snapshot::open(self, interest.clone(), at, None, interest.slots().intersection(&slots)).await
    }

    /// One object as it was at `at`.
    pub async fn get(
        &self,
        key: &ObjectKey,
        at: ResourceVersion,
    ) -> Result<Option<Arc<Object>>, ShardReadError> {
        let history = self.history().ok_or(ShardReadError::Empty)?;
        let get = |link: Link, slots| async move {
            let found = link.get_object(history, slots, key, at).await?;
            self.record_read(&link, found.as_ref().map_or(0, |object| object.bytes().len()));
            Ok::<_, ShardReadError>(found)
        };
        let read_shard = |slots| self.read_any(slots, at..=at, move |link| get(link, slots));
        let found = try_join_all(self.inner.slots.iter().map(read_shard)).await?;
        Ok(found.into_iter().flatten().next())
    }

    /// Counts an interest's objects at `at`, starting at `from`. Each shard stops counting at `limit`.
    pub(crate) async fn count_from(
        &self,
        interest: &Arc<Interest>,
        at: ResourceVersion,
        from: Option<&SnapshotStart>,
        limit: usize,
    ) -> Result<ObjectCount, ShardReadError> {
        let history = self.history().ok_or(ShardReadError::Empty)?;
        let count = |link: Link, slots: SlotSet| {
            let interest = interest.clone();
            let request = CountRequest { history, interest, slots, at, from: from.cloned(), at_most: limit };
            async move { link.count(request).await }
        };
        let read_shard = |slots| self.read_any(slots, at..=at, move |link| count(link, *slots));
        Ok(try_join_all(self.inner.slots.iter().map(read_shard)).await?.into_iter().sum())
    }

    /// Reads a shard's log from any of its replicas.
    pub(crate) async fn log(
        &self,
        shard: ShardIndex,
        request: &LogRequest,
    ) -> Result<Statement<InterestEvent>, ShardReadError> {
        let slots = &self.inner.slots[shard.0];
        let without_progress = &Mutex::new(None);
        let read = |link: Link| async move {
            let log = link.log(request).await?;
            // A stalled replica responds at once, which must not cancel the read from one that has events.
            if log.to() <= request.after && request.after < request.to {
                *without_progress.lock() = Some(log);
                return Err(ShardReadError::Empty);
            }
            self.record_read(&link, log.events().iter().map(|event| event.object.bytes().len()).sum());
            Ok::<_, ShardReadError>(log)
        };
        let result = self.read_any(slots, request.after..=request.to, read).await;
        result.or_else(|error| without_progress.lock().take().ok_or(error))
    }
}
