//! Notices that the etcd for Events has been wiped or restored beneath a running apiserver.
//!
//! Without a watch cache, the apiserver resumes its own watch of the new etcd at the old revision. The feed then sees no break,
//! and gets no event until the new etcd has overtaken the old one. So once a minute it asks for an Event that it has read
//! before, the *witness*, at that Event's revision. That costs one key. If upstream lacks it, the whole mirror is compared.
//!
//! Counting the Events would not do. If an etcd holds only Events, and none has expired, the count follows from the revision,
//! and so is the same in both histories.

use parking_lot::Mutex;
use weir_core::message::{Change, ChangeKind};
use weir_core::mirror::MirrorSpec;

use super::verify::{HistoryEvidence, NewestChange};

/// The writes that the next two checks ask for.
#[derive(Debug, Default)]
pub(super) struct Witnesses(Mutex<Option<Writes>>);

#[derive(Clone, Debug)]
pub(super) struct Writes {
    /// The newest write at the last check, or else the first. Any later one could be of the new etcd.
    pub(super) due: NewestChange,
    newest: NewestChange,
}

impl Witnesses {
    pub(super) fn on_listed(&self, listed: &HistoryEvidence) {
        if let Some(newest) = listed.newest() {
            self.on_write(newest.clone());
        }
    }

    pub(super) fn on_changes(&self, spec: &MirrorSpec, changes: &[Change]) {
        if needs_checks(spec)
            && let Some(write) = changes.iter().rfind(|change| change.kind == ChangeKind::Put)
        {
            self.on_write(NewestChange::new(write.rv, write.kind, &write.object));
        }
    }

    /// The writes so far, for a check that starts now.
    pub(super) fn writes(&self) -> Option<Writes> {
        self.0.lock().clone()
    }

    /// Records that the check of these writes has a result.
    pub(super) fn on_checked(&self, checked: Writes) {
        if let Some(writes) = &mut *self.0.lock() {
            writes.due = checked.newest;
        }
    }

    /// Forgets a history.
    pub(super) fn clear(&self) {
        *self.0.lock() = None;
    }

    fn on_write(&self, newest: NewestChange) {
        let mut writes = self.0.lock();
        let due = writes.take().map_or_else(|| newest.clone(), |writes| writes.due);
        *writes = Some(Writes { due, newest });
    }
}

pub(super) fn needs_checks(spec: &MirrorSpec) -> bool {
    !spec.id.resource.kind_facts().has_watch_cache
}
