//! Exposes a shard node's mirrors to the memory limiter. A mirror without sessions counts as unused.

use std::collections::HashMap;
use std::sync::Arc;

use weir_core::MirrorId;
use weir_proto::liveness::FeedPhase;

use super::Host;
use crate::memory::rings::CountedRing;
use crate::memory::{Footprint, MemoryHolder};
use crate::shard::cell::ShardCell;

impl MemoryHolder for Host {
    fn cells(&self) -> Vec<Arc<ShardCell>> {
        self.mirrors.all().iter().map(|entry| entry.cell.clone()).collect()
    }

    fn other_bytes(&self) -> usize {
        0
    }

    fn drop_cached_responses(&self) -> usize {
        let listing = self.feeds.all().into_iter().filter(|feed| feed.handle.list_bytes() > 0);
        listing.map(|feed| feed.handle.drop_read_chunks()).sum()
    }

    fn end_idle(&self, wanted: usize) -> usize {
        self.mirrors.end_idle(wanted, |entry| {
            let is_unused = entry.cell.sessions() == 0 && !self.policy.pins(&entry.id);
            is_unused.then(|| entry.cell.stats().accounted())
        })
    }

    fn footprints(&self) -> Vec<Footprint> {
        let mut footprints = HashMap::new();
        for entry in self.mirrors.all() {
            footprints
                .entry(entry.id.clone())
                .or_insert(Footprint::new(entry.id.clone()))
                .add_shard(&entry.cell);
        }
        for feed in self.feeds.all() {
            let id = &feed.spec.id;
            let footprint = footprints.entry(id.clone()).or_insert_with(|| Footprint::new(id.clone()));
            footprint.set_ring(CountedRing::shared(&feed.handle));
            if feed.handle.list_bytes() == 0 {
                continue;
            }
            // A feed lists for all shards, so it can exceed the limit before this node's own shard does.
            footprint.add_loading(feed.handle.list_bytes());
            let is_staging = self.mirrors.get(id).is_some_and(|entry| entry.cell.staged_bytes() > 0);
            footprint.is_list_for_others = !is_staging && feed.handle.report().phase == FeedPhase::Working;
            let slots = self.mirrors.get(id).map_or(0, |entry| entry.cell.slots().len());
            footprint.set_expected(feed.handle.expected_list_bytes(slots));
        }
        footprints.into_iter().map(|(id, one)| one.with_demand(self.demand.of(&id), &self.policy)).collect()
    }

    fn abandon(&self, id: &MirrorId) {
        self.feeds.abandon_if_listing(id);
        self.mirrors.abandon(id);
    }

    /// The feed goes on, since other nodes may be reading its list.
    fn reload(&self, id: &MirrorId) {
        self.mirrors.end(id);
    }
}
