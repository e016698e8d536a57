//! The mirrors of a proxy as the memory limit sees them.
//!
//! With local shards the stores count, and hubs share their objects. Over shard nodes the hubs count. List
//! bodies that are cached for several clients count in both cases.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::time::Instant;
use weir_core::MirrorId;
use weir_shard_node::memory::{AbandonedMirrors, Footprint, MemoryHolder};
use weir_shard_node::shard::cell::NodeCell;

use super::Mirror;
use super::feed::Feed;
use super::registry::{Backing, Entry, MirrorState, Mirrors};
use crate::link::Link;

/// The state that the memory limit keeps about a proxy's mirrors.
#[derive(Debug, Default)]
pub(super) struct MirrorMemory {
    /// The latest mirror of each resource. The registry does not have a mirror until it has loaded.
    started: Mutex<HashMap<MirrorId, Weak<Mirror>>>,
    abandoned: AbandonedMirrors,
}

// === impl MirrorMemory ===

impl MirrorMemory {
    /// Counts a mirror against the limit from before its first list.
    pub(super) fn track(&self, mirror: &Arc<Mirror>) {
        let mut started = self.started.lock();
        started.retain(|_, mirror| mirror.strong_count() > 0);
        started.insert(mirror.spec().id.clone(), Arc::downgrade(mirror));
    }

    /// When an abandoned mirror may load again; `None` if it may load now.
    pub(super) fn retry_at(&self, id: &MirrorId) -> Option<Instant> {
        self.abandoned.retry_at(id)
    }
}

// === impl Mirrors ===

impl MemoryHolder for Mirrors {
    fn cells(&self) -> Vec<Arc<NodeCell>> {
        self.running().iter().flat_map(|mirror| cells(mirror)).collect()
    }

    fn other_bytes(&self) -> usize {
        let hubs = match &self.backing {
            Backing::Local { .. } => 0,
            Backing::Nodes(_) => self.ready().iter().map(|mirror| mirror.fanout().bytes()).sum(),
        };
        hubs + self.bodies.bytes()
    }

    fn drop_answers(&self) -> usize {
        self.bodies.drop_all()
    }

    fn end_idle(&self, wanted: usize) -> usize {
        let mut idle: Vec<_> =
            self.entries().into_iter().filter_map(|entry| self.unused_bytes(entry)).collect();
        idle.sort_by_key(|(entry, _)| entry.usage.idle_since());
        let mut freed = 0;
        for (entry, bytes) in idle {
            if freed >= wanted {
                break;
            }
            // A request may have started using it since.
            if entry.usage.end_if_unused() {
                freed += bytes;
            }
        }
        freed
    }

    fn footprints(&self) -> Vec<Footprint> {
        match &self.backing {
            Backing::Local { .. } => self.running().iter().map(|mirror| footprint(mirror)).collect(),
            Backing::Nodes(_) => Vec::new(),
        }
    }

    fn abandon(&self, id: &MirrorId) {
        self.memory.abandoned.record(id);
        if let Some((_, entry)) = self.entries().into_iter().find(|(other, _)| other == id) {
            entry.usage.end();
        }
    }
}

impl Mirrors {
    /// The mirrors that are loading or loaded. One that was told to end is left out at once, so that no other
    /// mirror is abandoned for the memory that it is about to free.
    fn running(&self) -> Vec<Arc<Mirror>> {
        let entries = self.entries().into_iter().filter(|(_, entry)| !entry.usage.is_over());
        let started = self.memory.started.lock();
        entries
            .filter_map(|(id, _)| started.get(&id)?.upgrade())
            .filter(|mirror| !mirror.has_ended())
            .collect()
    }

    /// The bytes that ending a mirror would free, if it is unused and may be ended.
    fn unused_bytes(&self, (id, entry): (MirrorId, Entry)) -> Option<(Entry, usize)> {
        if self.is_pinned(&id) {
            return None;
        }
        entry.usage.idle_since()?;
        let MirrorState::Ready(mirror) = entry.state.borrow().clone() else { return None };
        let bytes: usize = cells(&mirror).iter().map(|cell| cell.holdings().accounted()).sum();
        (bytes > 0).then_some((entry, bytes))
    }
}

fn footprint(mirror: &Mirror) -> Footprint {
    let mut footprint = Footprint::new(mirror.spec().id.clone());
    for cell in cells(mirror) {
        footprint.add_shard(&cell);
    }
    // The feed's ring shares the objects of finished pages with the shards.
    if let Feed::Local(feed) = mirror.feed() {
        footprint.add_loading(feed.unfinished_page_bytes());
    }
    footprint
}

/// The shards of a mirror that are in this process.
fn cells(mirror: &Mirror) -> Vec<Arc<NodeCell>> {
    let links = mirror.shards().links();
    let here = links.values().filter_map(|link| match link {
        Link::Local(link) => Some(link.cell().clone()),
        Link::Remote(_) => None,
    });
    here.collect()
}
