//! The merge state of one interest: its ranges, and the events buffered until all ranges reach them. A
//! stalled range delays the other ranges' events, but not their positions.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_core::ResourceVersion;
use weir_core::interest::Interest;
use weir_core::message::{InterestEvent, OpenId};

use super::buffer::EventBuffer;
use super::nodes::Nodes;
use super::range::Range;
use super::{NodeIndex, ShardIndex};

/// One open interest.
#[derive(Debug)]
pub(super) struct Merge {
    pub(super) interest: Arc<Interest>,
    pub(super) ranges: BTreeMap<ShardIndex, Range>,
    /// Events that wait for the other ranges.
    pub(super) buffer: EventBuffer<Origin>,
    pub(super) released: ResourceVersion,
    /// The key under which the interest is filed as blocked.
    pub(super) blocker: Option<Blocker>,
}

/// A node that has to reach a revision before an interest can release an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Blocker {
    pub(super) node: NodeIndex,
    pub(super) revision: ResourceVersion,
}

/// Where a buffered event came from.
#[derive(Debug)]
pub(super) struct Origin {
    pub(super) shard: ShardIndex,
    /// The registration whose credit the event used. `None` if it came from the log.
    pub(super) sent_by: Option<OpenId>,
}

impl Merge {
    pub(super) fn frontier(&self, nodes: &Nodes) -> ResourceVersion {
        let positions = self.ranges.values().map(|range| range.position(nodes.frontier_of(range.node())));
        // Without ranges, the frontier stays at the last released revision.
        positions.min().unwrap_or(self.released)
    }

    /// A node whose frontier holds back the first buffered event. A range that is not live needs none: only a
    /// message about that range can advance it.
    pub(super) fn find_blocker(&self, nodes: &Nodes) -> Option<Blocker> {
        let revision = self.buffer.first_revision()?;
        let mut live = self.ranges.values().filter(|range| range.is_live());
        let behind = live.find(|range| range.position(nodes.frontier_of(range.node())) < revision)?;
        Some(Blocker { node: behind.node()?, revision })
    }

    /// Takes the events up to `frontier` out of the buffer.
    pub(super) fn release(&mut self, frontier: ResourceVersion) -> Vec<InterestEvent> {
        let mut events = Vec::new();
        for (event, Origin { shard, sent_by }) in self.buffer.take_up_to(frontier) {
            if let Some(range) = self.ranges.get_mut(&shard) {
                range.on_released(sent_by);
            }
            events.push(event);
        }
        if let (Some(first), Some(last)) = (events.first(), events.last()) {
            debug_assert!(self.released < first.rv, "released twice or out of order");
            self.released = last.rv;
        }
        events
    }
}
