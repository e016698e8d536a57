//! Warm start: an empty node copies a replica that keeps advancing. It installs a snapshot at a revision
//! slightly above the donor's floor as a list, and then applies the donor's log as statements. That revision
//! becomes the copy's floor.
//!
//! If the donor's window moves past it or the donor changes history, the copy restarts, or gives up and waits
//! for a list.

use std::sync::Arc;

use rand::RngExt;
use weir_core::interest::Interest;
use weir_core::message::{
    Change, ChangeKind, EventKind, FeedMessage, InterestEvent, ListChunk, ListId, LogRequest,
    SnapshotRequest, SnapshotStart,
};
use weir_core::{Object, ResourceVersion};

use crate::settings::MAX_LOG;
use crate::shard::Shard;
use crate::world::World;

/// The first list id of copies.
const FIRST_COPY_LIST_ID: u64 = 1 << 33;

/// The phase of a copy.
#[derive(Debug)]
pub(crate) enum CopyPhase {
    /// No donor is known.
    Choosing,
    /// The snapshot is read, chunk after chunk.
    Reading { donor: usize, at: ResourceVersion, from: Option<SnapshotStart>, objects: Vec<Arc<Object>> },
    /// The snapshot is installed; the log follows.
    Following { donor: usize },
}

impl World {
    /// Advances a random copy. Returns false if none is in progress.
    pub(crate) fn step_copy(&mut self) -> bool {
        let ordinals: Vec<usize> = self.copies.keys().copied().collect();
        if ordinals.is_empty() {
            return false;
        }
        let ordinal = ordinals[self.rng.random_range(0..ordinals.len())];
        let next = match self.copies.remove(&ordinal) {
            None => None,
            Some(CopyPhase::Choosing) => self.choose_donor(ordinal),
            Some(CopyPhase::Reading { donor, at, from, objects }) => {
                self.read_donor(ordinal, donor, at, from, objects)
            }
            Some(CopyPhase::Following { donor }) => self.follow_donor(ordinal, donor),
        };
        self.copies.extend(next.map(|copy| (ordinal, copy)));
        true
    }

    fn choose_donor(&mut self, ordinal: usize) -> Option<CopyPhase> {
        let slots = self.shards[ordinal].slots;
        let is_donor = |(other, shard): &(usize, &Shard)| {
            *other != ordinal && !shard.is_local && shard.slots.covers(&slots)
        };
        let donors = self.shards.iter().enumerate().filter(is_donor);
        let full: Vec<_> = donors.filter_map(|(donor, shard)| Some((donor, shard.node.window()?))).collect();
        if full.is_empty() {
            return None;
        }
        let (donor, window) = full[self.rng.random_range(0..full.len())];
        // The node adopts the donor's history along with its content.
        self.inject_message(ordinal, &FeedMessage::Restored(self.shards[donor].node.store().history()));
        let highest = window.frontier.get().min(window.floor.get() + 2);
        let at = ResourceVersion::new(self.rng.random_range(window.floor.get()..=highest));
        // A local replica leaves the older log to its donor.
        let at = if self.shards[ordinal].is_local { window.frontier } else { at };
        Some(CopyPhase::Reading { donor, at, from: None, objects: Vec::new() })
    }

    fn read_donor(
        &mut self,
        ordinal: usize,
        donor: usize,
        at: ResourceVersion,
        from: Option<SnapshotStart>,
        mut objects: Vec<Arc<Object>>,
    ) -> Option<CopyPhase> {
        let request = SnapshotRequest {
            history: self.shards[ordinal].node.store().history(),
            interest: Arc::new(Interest::everything()),
            slots: self.shards[ordinal].slots,
            at,
            from,
            max_objects: self.rng.random_range(1..=4),
        };
        let Ok(chunk) = self.shards[donor].node.store().snapshot(&request) else {
            self.coverage.copies_restarted += 1;
            return self.rng.random_bool(0.7).then_some(CopyPhase::Choosing);
        };
        objects.extend(chunk.objects);
        if let Some(next) = chunk.next {
            return Some(CopyPhase::Reading { donor, at, from: Some(SnapshotStart::Behind(next)), objects });
        }
        self.lists += 1;
        let list = ListId(FIRST_COPY_LIST_ID + self.lists);
        self.inject_message(
            ordinal,
            &FeedMessage::List(ListChunk { list, at, seq: 0, is_last: true, objects }),
        );
        Some(CopyPhase::Following { donor })
    }

    /// Applies a part of the donor's log. If that fails, the feeds continue from the copy's position.
    fn follow_donor(&mut self, ordinal: usize, donor: usize) -> Option<CopyPhase> {
        let after = self.shards[ordinal].node.window()?.frontier;
        let request = LogRequest {
            history: self.shards[ordinal].node.store().history(),
            interest: Arc::new(Interest::everything()),
            slots: self.shards[ordinal].slots,
            after,
            to: ResourceVersion::new(after.get() + MAX_LOG),
        };
        let store = self.shards[donor].node.store();
        let frontier = store.window()?.frontier;
        let statement = store.log(&request).ok()?.filter_map(|event| Some(change(event)));
        let is_complete = statement.to() >= frontier;
        self.inject_message(ordinal, &FeedMessage::Statement(statement));
        self.coverage.copied += usize::from(is_complete);
        (!is_complete).then_some(CopyPhase::Following { donor })
    }
}

/// Converts an event of the unfiltered interest to a change.
fn change(event: &InterestEvent) -> Change {
    let kind = match event.kind {
        EventKind::Added | EventKind::Modified => ChangeKind::Put,
        EventKind::Deleted => ChangeKind::Delete,
    };
    Change { rv: event.rv, kind, object: event.object.clone() }
}
