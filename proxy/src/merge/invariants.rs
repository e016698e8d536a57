//! Invariant checks for the merges: counts match contents, bounds hold, and no releasable event is buffered.
//! They walk all state, so they are for tests and debugging.

use super::range::Range;
use super::{Merges, NodeIndex};

impl Merges {
    /// The number of buffered events in the ranges that follow `node`.
    pub fn buffered(&self, node: NodeIndex) -> usize {
        let ranges = self.merges.values().flat_map(|merge| merge.ranges.values());
        ranges.filter(|range| range.node() == Some(node)).map(Range::buffered).sum()
    }

    /// Panics if an invariant is violated. `chunk` is the maximum number of events in a log response.
    pub fn check(&self, chunk: usize) {
        for (id, merge) in &self.merges {
            let frontier = merge.frontier(&self.nodes);
            assert!(
                merge.buffer.first_revision().is_none_or(|first| first > frontier),
                "no releasable event is buffered"
            );
            assert_eq!(merge.blocker, merge.find_blocker(&self.nodes), "the blocker is current");
            for (shard, range) in &merge.ranges {
                let buffered = merge.buffer.values().filter(|origin| origin.shard == *shard).count();
                assert_eq!(range.buffered(), buffered, "events of a range");
                let total = buffered + range.pending_events();
                assert!(total <= 2 * self.credit.0 as usize + chunk, "a range holds {total} events");
                assert!(
                    range.node().is_some() || self.unassigned.contains(id),
                    "unassigned ranges are tracked"
                );
                let registered =
                    range.node().zip(range.registration()).map(|(node, open)| self.range_of(node, open));
                assert!(
                    registered.is_none_or(|found| found == Some((*id, *shard))),
                    "registrations are known"
                );
            }
        }
        let blocked = self.merges.iter().filter_map(|(id, merge)| Some((merge.blocker?, *id)));
        assert_eq!(self.blocked, blocked.collect(), "`blocked` matches the interests");
        for (node, at) in self.awaited() {
            assert!(
                self.wanted_revisions().any(|wanted| wanted.0 == node && wanted.1 >= at),
                "awaited nodes are told"
            );
        }
        let registrations: usize = self.nodes.iter().map(|(_, node)| node.registrations.len()).sum();
        let ranges = self.merges.values().flat_map(|merge| merge.ranges.values());
        assert_eq!(
            registrations,
            ranges.filter(|range| range.registration().is_some()).count(),
            "no registration is left over"
        );
    }
}
