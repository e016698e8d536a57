//! Describes the mirrors and shards of each kind of process.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use tokio::runtime::Handle;
use weir_core::message::ObjectCount;
use weir_core::{GroupResource, MirrorId, SlotSet};
use weir_proxy::{Backing, Mirrors, Peers};
use weir_shard_node::{Host, MemoryHolder};

use crate::report::status::{LocalReplica, Mirror, Node, Shard};
use crate::report::text::Text;

/// For each loaded mirror of a proxy, the objects in each shard. `None` if a shard's node has not responded.
type Totals = BTreeMap<MirrorId, Option<Vec<ObjectCount>>>;

/// The owner of a process's mirrors.
pub(crate) enum MirrorOwner {
    /// `weir serve` or `weir proxy`.
    Proxy(Arc<Mirrors>, Backing),
    /// `weir shard`, which holds shard `index` of `count`.
    Node { host: Arc<Host>, index: usize, count: usize },
}

impl MirrorOwner {
    /// Empty unless the shards are in other processes. It waits for those, so it needs a blocking thread.
    pub(super) fn totals_on_nodes(&self) -> Totals {
        let Self::Proxy(mirrors, Backing::Nodes(_)) = self else { return Totals::new() };
        Handle::current().block_on(mirrors.totals_on_nodes())
    }

    pub(super) fn mirrors(&self, totals: &Totals) -> Vec<Mirror> {
        let mirrors = match self {
            Self::Proxy(mirrors, _) => mirrors.status(),
            Self::Node { host, .. } => host.status(),
        };
        let mirrors = mirrors.iter().map(|mirror| {
            let total: Option<ObjectCount> =
                totals.get(&mirror.id).and_then(|shards| Some(shards.as_ref()?.iter().copied().sum()));
            Mirror {
                resource: mirror.resource().into(),
                version: mirror.version().into(),
                encoding: mirror.encoding().into(),
                state: mirror.phase.label().into(),
                objects: mirror.objects.or(total.map(|total| total.objects)).map(|objects| objects as u64),
                bytes: mirror.bytes.map(|bytes| bytes as u64),
                encoded_bytes: total.map(|total| total.list_bytes),
                seconds_since_contact: mirror.since_contact.map(|time| time.as_millis() as f64 / 1e3),
            }
        });
        mirrors.collect()
    }

    /// `None` without a mirror of nodes, and in a shard node. It needs a blocking thread.
    pub(super) fn cluster_nodes(&self) -> Option<usize> {
        let Self::Proxy(mirrors, _) = self else { return None };
        Handle::current().block_on(mirrors.object_count(&GroupResource::parse("nodes")))
    }

    pub(super) fn local_replicas(&self) -> Vec<LocalReplica> {
        let Self::Proxy(mirrors, _) = self else { return Vec::new() };
        let replicas = mirrors.replica_status().into_iter().filter_map(|report| {
            Some(LocalReplica {
                resource: report.mirror.resource().into(),
                version: report.mirror.version().into(),
                encoding: report.mirror.encoding().into(),
                bytes: report.local_bytes? as u64,
            })
        });
        replicas.collect()
    }

    pub(super) fn shards(&self, totals: &Totals) -> Vec<Shard> {
        match self {
            Self::Proxy(mirrors, Backing::Local { shards, .. }) => {
                local_shards(&**mirrors, 0..*shards, *shards)
            }
            Self::Proxy(_, Backing::Nodes(peers)) => remote_shards(peers, totals),
            Self::Node { host, index, count } => local_shards(&**host, [*index], *count),
        }
    }

    pub(super) fn nodes(&self) -> Vec<Node> {
        let Self::Proxy(_, Backing::Nodes(peers)) = self else { return Vec::new() };
        let nodes = peers.all().into_iter().filter_map(|peer| {
            Some(Node {
                address: peer.address().as_str().into(),
                seconds_since_connect: peer.session_age()?.as_secs(),
                reconnects: peer.sessions_lost(),
            })
        });
        nodes.collect()
    }

    pub(super) fn unreachable_nodes(&self) -> Vec<Text> {
        let Self::Proxy(_, Backing::Nodes(peers)) = self else { return Vec::new() };
        peers.all().iter().filter(|peer| !peer.is_up()).map(|peer| peer.address().as_str().into()).collect()
    }
}

fn local_shards(
    holder: &dyn MemoryHolder,
    indexes: impl IntoIterator<Item = usize>,
    count: usize,
) -> Vec<Shard> {
    let mut stats: HashMap<SlotSet, Vec<_>> = HashMap::new();
    for cell in holder.cells() {
        stats.entry(cell.slots()).or_default().push(cell.stats());
    }
    let shards = indexes.into_iter().map(|index| {
        let stores = stats.remove(&SlotSet::of_shard(index, count)).unwrap_or_default();
        Shard {
            index,
            count,
            state: "local".into(),
            nodes: Vec::new(),
            objects: Some(stores.iter().map(|store| store.live_objects as u64).sum()),
            bytes: Some(stores.iter().map(|store| store.accounted() as u64).sum()),
            encoded_bytes: None,
        }
    });
    shards.collect()
}

fn remote_shards(peers: &Peers, totals: &Totals) -> Vec<Shard> {
    let count = peers.shards();
    let nodes = peers.all();
    let shards = (0..count).map(|index| {
        let slots = SlotSet::of_shard(index, count);
        let holders = nodes.iter().filter(|node| node.slots().is_some_and(|held| held.covers(&slots)));
        let holders: Vec<Text> = holders.map(|node| node.address().as_str().into()).collect();
        let state = if holders.is_empty() { "unavailable" } else { "available" };
        let total: Option<ObjectCount> =
            totals.values().map(|shards| shards.as_ref()?.get(index).copied()).sum();
        Shard {
            index,
            count,
            state: state.into(),
            nodes: holders,
            objects: total.map(|total| total.objects as u64),
            bytes: None,
            encoded_bytes: total.map(|total| total.list_bytes),
        }
    });
    shards.collect()
}
