//! The memory that one mirror takes in this process.

use weir_core::MirrorId;
use weir_proto::Demand;

use super::rings::CountedRing;
use crate::shard::cell::ShardCell;
use weir_core::policy::MirrorPolicy;

/// The accounted bytes of one mirror.
#[derive(Clone, Debug)]
pub struct Footprint {
    pub(super) id: MirrorId,
    /// Bytes in its stores.
    pub(super) stored: usize,
    /// Bytes of lists that are being read.
    pub(super) loading: usize,
    /// An estimate of the bytes that the list will need, or 0.
    pub(super) expected: usize,
    /// Whether that list is for other nodes, while this process's content stays.
    pub(crate) is_list_for_others: bool,
    pub(super) demand: Demand,
    pub(super) ring: Option<CountedRing>,
}

impl Footprint {
    /// An empty footprint.
    pub(crate) fn new(id: MirrorId) -> Self {
        Self {
            id,
            stored: 0,
            loading: 0,
            expected: 0,
            is_list_for_others: false,
            demand: Demand::default(),
            ring: None,
        }
    }

    /// Adds the demand by which the mirror is ranked.
    #[must_use]
    pub fn with_demand(self, mut demand: Demand, policy: &MirrorPolicy) -> Self {
        demand.is_essential |= policy.is_preloaded(&self.id);
        Self { demand, ..self }
    }

    /// Adds one of the mirror's shards.
    pub(crate) fn add_shard(&mut self, cell: &ShardCell) {
        self.stored += cell.stats().accounted();
        self.loading += cell.staged_bytes();
    }

    /// Adds bytes of a list that have not reached a shard yet.
    pub(crate) fn add_loading(&mut self, bytes: usize) {
        self.loading += bytes;
    }

    /// Sets the ring of the mirror's feed. It counts against the limit, but does not affect the mirror's rank.
    pub(crate) fn set_ring(&mut self, ring: CountedRing) {
        self.ring = Some(ring);
    }

    /// Sets the estimate for the list that is being read.
    pub(crate) fn set_expected(&mut self, bytes: usize) {
        self.expected = bytes;
    }

    /// The bytes in the mirror's stores, without lists that are being read.
    pub fn stored(&self) -> usize {
        self.stored
    }

    /// Whether the mirror holds content, and a list that is about to replace it.
    pub(super) fn is_relisting(&self) -> bool {
        self.stored > 0 && self.loading > 0 && !self.is_list_for_others
    }

    pub(super) fn total(&self) -> usize {
        self.stored + self.loading
    }
}
