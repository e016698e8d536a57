//! Exposes a shard node's mirrors to the memory limiter. A mirror without sessions counts as unused.

use std::collections::HashMap;
use std::sync::Arc;

use weir_core::MirrorId;
use weir_proto::session::Unmirrored;

use super::{Entry, Host};
use crate::memory::{Footprint, MemoryHolder};
use crate::shard::cell::NodeCell;

// === impl Host ===

impl Host {
    /// Whether the mirror was abandoned at the memory limit and may not load again yet.
    pub(super) fn is_abandoned(&self, id: &MirrorId) -> bool {
        self.abandoned.retry_at(id).is_some()
    }

    /// Why a mirror that sessions carried is no longer hosted.
    pub(crate) fn end_reason(&self, id: &MirrorId) -> Unmirrored {
        if self.is_abandoned(id) {
            return Unmirrored::Forbidden;
        }
        let entry = self.mirrors.lock().entries.get(id).cloned();
        entry.and_then(|entry| entry.hosted()?.err()).unwrap_or(Unmirrored::NotServed)
    }
}

impl MemoryHolder for Host {
    fn cells(&self) -> Vec<Arc<NodeCell>> {
        self.mirrors.lock().entries.values().map(|entry| entry.cell.clone()).collect()
    }

    fn other_bytes(&self) -> usize {
        0
    }

    fn drop_answers(&self) -> usize {
        self.feeds.listing().iter().map(|feed| feed.handle.drop_read_chunks()).sum()
    }

    fn end_idle(&self, wanted: usize) -> usize {
        let is_unused = |entry: &Entry| entry.cell.sessions() == 0;
        let mirrors = self.mirrors.lock();
        let unused = mirrors.entries.iter().filter(|(id, entry)| is_unused(entry) && !self.is_kept(id));
        let mut unused: Vec<_> = unused.map(|(id, entry)| (entry.used, entry.number, id.clone())).collect();
        drop(mirrors);
        unused.sort();
        let mut freed = 0;
        for (_, number, id) in unused {
            if freed >= wanted {
                break;
            }
            let mut bytes = 0;
            // A session may have attached meanwhile.
            let is_meant = |entry: &mut Entry| {
                bytes = entry.cell.holdings().accounted();
                entry.number == number && is_unused(entry) && bytes > 0
            };
            if self.end_where(&id, is_meant) {
                freed += bytes;
            }
        }
        freed
    }

    fn footprints(&self) -> Vec<Footprint> {
        let entries = self.mirrors.lock().entries.clone();
        let mut footprints = HashMap::new();
        for (id, entry) in entries {
            footprints.entry(id.clone()).or_insert_with(|| Footprint::new(id)).add_shard(&entry.cell);
        }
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
