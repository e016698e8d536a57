//! Exposes a shard node's mirrors to the memory limiter. A mirror without sessions counts as unused.

use std::collections::HashMap;
use std::sync::Arc;

use weir_core::MirrorId;

use super::{Entry, Host};
use crate::memory::{Footprint, MemoryHolder, free_until};
use crate::shard::cell::ShardCell;

impl MemoryHolder for Host {
    fn cells(&self) -> Vec<Arc<ShardCell>> {
        self.mirrors.lock().entries.values().map(|entry| entry.cell().clone()).collect()
    }

    fn other_bytes(&self) -> usize {
        0
    }

    fn drop_answers(&self) -> usize {
        self.feeds.listing().iter().map(|feed| feed.handle.drop_read_chunks()).sum()
    }

    fn end_idle(&self, wanted: usize) -> usize {
        let is_unused = |entry: &Entry| entry.cell().sessions() == 0;
        let mirrors = self.mirrors.lock();
        let unused = mirrors.entries.iter().filter(|(id, entry)| is_unused(entry) && !self.policy.pins(id));
        let mut unused: Vec<_> =
            unused.map(|(id, entry)| (entry.last_used, entry.number, id.clone())).collect();
        drop(mirrors);
        unused.sort();
        free_until(wanted, unused, |(_, number, id)| {
            let mut bytes = 0;
            // A session may have attached meanwhile.
            let has_ended = self.end_if(&id, |entry| {
                bytes = entry.assembly.footprint().stored();
                entry.number == number && is_unused(entry) && bytes > 0
            });
            if has_ended { bytes } else { 0 }
        })
    }

    fn footprints(&self) -> Vec<Footprint> {
        let entries = self.mirrors.lock().entries.clone();
        let mut footprints: HashMap<_, _> =
            entries.into_iter().map(|(id, entry)| (id, entry.assembly.footprint())).collect();
        for feed in self.feeds.listing() {
            let id = &feed.spec.id;
            let footprint = footprints.entry(id.clone()).or_insert_with(|| Footprint::new(id.clone()));
            footprint.add_loading(feed.handle.list_bytes());
        }
        footprints.into_values().collect()
    }

    fn abandon(&self, id: &MirrorId) {
        self.abandoned.record(id);
        self.feeds.abandon_if_listing(id);
        self.end(id);
    }
}
