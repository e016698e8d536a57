//! Queries about node progress: unavailable shards, lagging nodes and awaited revisions.

use std::collections::BTreeMap;

use weir_core::ResourceVersion;

use super::range::Range;
use super::{Merges, NodeIndex, ShardIndex};

// === impl Merges ===

impl Merges {
    /// The number of times that a shard failed over to another node.
    pub fn failovers(&self) -> u64 {
        self.nodes.failovers()
    }

    /// The shards that are currently unavailable.
    pub fn unavailable_shards(&self) -> Vec<ShardIndex> {
        let shards = self.nodes.shards().map(|(shard, _)| shard);
        shards.filter(|shard| self.nodes.serving(*shard).next().is_none()).collect()
    }

    /// Each shard's chosen node, with its frontier and that of the shard's furthest replica.
    pub fn followed(&mut self) -> Vec<(NodeIndex, ResourceVersion, ResourceVersion)> {
        let shards: Vec<_> = self.nodes.shards().map(|(shard, _)| shard).collect();
        let followed = shards.into_iter().filter_map(|shard| {
            let node = self.nodes.choose(shard)?;
            let furthest = self.nodes.serving(shard).map(|(_, state)| state.said).max()?;
            Some((node, self.nodes.said(Some(node)), furthest))
        });
        followed.collect()
    }

    /// The nodes that hold back buffered events, each with the revision that it must reach.
    pub fn awaited(&self) -> BTreeMap<NodeIndex, ResourceVersion> {
        let mut awaited = BTreeMap::new();
        for merge in self.waiting.iter().filter_map(|id| self.merges.get(id)) {
            let Some((last, _)) = merge.buffer.last_key_value() else { continue };
            for node in merge.ranges.values().filter_map(Range::node) {
                if self.nodes.said(Some(node)) < *last {
                    let at = awaited.entry(node).or_insert(*last);
                    *at = (*last).max(*at);
                }
            }
        }
        awaited
    }
}
