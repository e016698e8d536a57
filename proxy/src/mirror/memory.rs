//! Exposes a proxy's mirrors to the memory limiter.
//!
//! With local shards the stores count, and hubs share their objects. With shard nodes the hubs and the local
//! replicas count, and the replicas are dropped in place of unused mirrors. Cached list bodies count in both cases.

use std::sync::Arc;

use weir_core::MirrorId;
use weir_shard_node::assembly::Assembly;
use weir_shard_node::memory::{Footprint, MemoryHolder, free_until};
use weir_shard_node::shard::cell::ShardCell;

use super::registry::{Backing, Mirrors};

impl MemoryHolder for Mirrors {
    fn cells(&self) -> Vec<Arc<ShardCell>> {
        self.assemblies().iter().flat_map(|assembly| assembly.cells()).cloned().collect()
    }

    fn other_bytes(&self) -> usize {
        let hubs = match &self.backing {
            Backing::Local { .. } => 0,
            Backing::Nodes(_) => self.ready().iter().map(|mirror| mirror.fanout().bytes()).sum(),
        };
        let replicas = self.local_replicas.as_ref().map_or(0, |replicas| replicas.bytes());
        hubs + replicas + self.body_cache().bytes()
    }

    fn drop_answers(&self) -> usize {
        self.body_cache().drop_all()
    }

    fn end_idle(&self, wanted: usize) -> usize {
        if let Some(replicas) = &self.local_replicas {
            return replicas.free(wanted);
        }
        let mut idle = self.entries();
        idle.retain(|entry| !self.is_pinned(&entry.id) && entry.usage.idle_since().is_some());
        idle.retain(|entry| entry.ready().is_some());
        idle.sort_by_cached_key(|entry| entry.usage.idle_since());
        free_until(wanted, idle, |entry| {
            let bytes = entry.assembly.get().map_or(0, |assembly| assembly.footprint().stored());
            // A request may have started using the mirror meanwhile.
            if bytes > 0 && entry.usage.end_if_unused() { bytes } else { 0 }
        })
    }

    fn footprints(&self) -> Vec<Footprint> {
        self.assemblies().iter().map(|assembly| assembly.footprint()).collect()
    }

    fn abandon(&self, id: &MirrorId) {
        self.abandoned.record(id);
        if let Some(entry) = self.entries().iter().find(|entry| entry.id == *id) {
            entry.usage.end();
        }
    }
}

impl Mirrors {
    /// The local mirrors that are loading or loaded. One that is ending is left out immediately, so that no
    /// other mirror is abandoned for the memory that it is about to free.
    fn assemblies(&self) -> Vec<Arc<Assembly>> {
        let running = self.entries().into_iter().filter(|entry| !entry.usage.has_ended());
        running.filter_map(|entry| entry.assembly.get().cloned()).collect()
    }
}
