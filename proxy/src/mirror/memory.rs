//! Exposes a proxy's mirrors to the memory limiter.
//!
//! With local shards the stores count, and hubs share their objects. With shard nodes the hubs and the local
//! replicas count, and the replicas are dropped in place of unused mirrors. Compressed segments count in both cases.

use std::sync::Arc;

use weir_core::MirrorId;
use weir_shard_node::{Assembly, Footprint, MemoryHolder, ShardCell};

use super::registry::{Backing, Entry, Mirrors};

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
        hubs + replicas + self.segment_cache().bytes()
    }

    fn drop_cached_responses(&self) -> usize {
        // With local shards the hubs do not count, but they would keep the objects of trimmed windows alive.
        let hubs: usize = self.ready().iter().map(|mirror| mirror.fanout().shed()).sum();
        if hubs > 0 && matches!(self.backing, Backing::Nodes(_)) {
            return hubs;
        }

        match self.segment_cache().shrink() {
            0 => self.segment_cache().clear(),
            freed => freed,
        }
    }

    fn end_idle(&self, wanted: usize) -> usize {
        if let Some(replicas) = &self.local_replicas {
            return replicas.free(wanted);
        }
        self.running.end_idle(wanted, |entry| {
            let assembly = entry.assembly.get()?;
            let is_wanted = self.is_pinned(&entry.id) || self.readers.is_polled(&entry.id);
            (!is_wanted && entry.ready().is_some()).then(|| assembly.footprint().stored())
        })
    }

    fn footprints(&self) -> Vec<Footprint> {
        let footprint = |entry: &Arc<Entry>| {
            let assembly = entry.assembly.get()?;
            Some(assembly.footprint().with_demand(self.readers.of(&entry.id), &self.options.policy))
        };
        self.running.all().iter().filter_map(footprint).collect()
    }

    fn abandon(&self, id: &MirrorId) {
        self.running.abandon(id);
    }

    fn reload(&self, id: &MirrorId) {
        self.running.end(id);
    }
}

impl Mirrors {
    /// The local mirrors that are loading or loaded. One that is ending is left out immediately, so that no
    /// other mirror is abandoned for the memory that it is about to free.
    fn assemblies(&self) -> Vec<Arc<Assembly>> {
        self.running.all().iter().filter_map(|entry| entry.assembly.get().cloned()).collect()
    }
}
