//! Upstream's log as recorded by a test. It may start from a list; earlier revisions cannot be checked.

use std::collections::BTreeMap;

use weir_core::message::{ChangeKind, EventKind};
use weir_core::{ObjectKey, ResourceVersion};

use super::{ObservedEvent, Selection, Version};

/// A change and the version that it replaced.
#[derive(Clone, Debug)]
pub struct RecordedChange {
    /// Whether the object was written or deleted.
    pub kind: ChangeKind,
    /// The new version, or the last state of a deleted object, at the change's revision.
    pub version: Version,
    /// The replaced version.
    pub(crate) previous: Option<Version>,
}

/// Upstream's log.
#[derive(Clone, Debug, Default)]
pub struct History {
    start: ResourceVersion,
    initial: BTreeMap<ObjectKey, Version>,
    present: BTreeMap<ObjectKey, Version>,
    changes: Vec<RecordedChange>,
}

/// An event that a client must observe.
pub type Expected = ObservedEvent;

impl History {
    /// Starts a history from a list at `at`.
    pub(crate) fn from_list(at: ResourceVersion, versions: impl IntoIterator<Item = Version>) -> Self {
        let initial: BTreeMap<_, _> =
            versions.into_iter().map(|version| (version.key.clone(), version)).collect();
        Self { start: at, present: initial.clone(), initial, changes: Vec::new() }
    }

    /// Appends a change. Panics if its revision is below the last, which only a deletion may share.
    pub fn push(&mut self, kind: ChangeKind, version: Version) {
        let is_shared = kind == ChangeKind::Delete && version.rv == self.last();
        assert!(
            version.rv > self.last() || is_shared,
            "revisions must increase: {} after {}",
            version.rv,
            self.last()
        );
        let previous = match kind {
            ChangeKind::Put => self.present.insert(version.key.clone(), version.clone()),
            ChangeKind::Delete => self.present.remove(&version.key),
        };
        self.changes.push(RecordedChange { kind, version, previous });
    }

    /// The revision at which the history starts.
    pub fn start(&self) -> ResourceVersion {
        self.start
    }

    /// The revision of the last change.
    pub fn last(&self) -> ResourceVersion {
        self.changes.last().map_or(self.start, |change| change.version.rv)
    }

    /// The changes in (after, to].
    pub fn between(&self, after: ResourceVersion, to: ResourceVersion) -> &[RecordedChange] {
        let first = self.changes.partition_point(|change| change.version.rv <= after);
        let end = self.changes.partition_point(|change| change.version.rv <= to);
        &self.changes[first..end.max(first)]
    }

    /// Returns the log up to `at`, as in a restored backup.
    #[must_use]
    pub fn cut_at(&self, at: ResourceVersion) -> Self {
        let mut cut = Self::from_list(self.start, self.initial.values().cloned());
        for change in self.between(self.start, at) {
            cut.push(change.kind, change.version.clone());
        }
        cut
    }

    /// The collection at `at`, in bytewise key order.
    pub fn snapshot(&self, at: ResourceVersion) -> Vec<Version> {
        if at >= self.last() {
            return self.present.values().cloned().collect();
        }
        let mut present = self.initial.clone();
        for change in self.between(self.start, at) {
            match change.kind {
                ChangeKind::Put => present.insert(change.version.key.clone(), change.version.clone()),
                ChangeKind::Delete => present.remove(&change.version.key),
            };
        }
        present.into_values().collect()
    }

    /// The events in (after, to] that a client with this selection must observe.
    pub fn events<'a>(
        &'a self,
        selection: Selection<'a>,
        after: ResourceVersion,
        to: ResourceVersion,
    ) -> impl Iterator<Item = Expected> + 'a {
        self.between(after, to).iter().filter_map(move |change| change.seen_by(selection))
    }
}

impl RecordedChange {
    /// The event that a client with this selection receives. An object that leaves the selection is DELETED,
    /// with its previous content and the change's revision.
    pub(crate) fn seen_by(&self, selection: Selection<'_>) -> Option<Expected> {
        let was = self.previous.as_ref().filter(|previous| selection(previous));
        let is = match self.kind {
            ChangeKind::Put => Some(&self.version).filter(|version| selection(version)),
            ChangeKind::Delete => None,
        };
        match (was, is, self.kind) {
            (None, Some(version), _) => {
                Some(ObservedEvent { kind: EventKind::Added, version: version.clone() })
            }
            (Some(_), Some(version), _) => {
                Some(ObservedEvent { kind: EventKind::Modified, version: version.clone() })
            }
            (Some(_), None, ChangeKind::Delete) => {
                Some(ObservedEvent { kind: EventKind::Deleted, version: self.version.clone() })
            }
            (Some(was), None, ChangeKind::Put) => {
                Some(ObservedEvent { kind: EventKind::Deleted, version: was.carrying(self.version.rv) })
            }
            (None, None, _) => None,
        }
    }
}
