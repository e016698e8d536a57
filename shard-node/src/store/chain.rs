//! The versions of one key within the window, newest first. Nearly every key has exactly one, which is stored
//! inline.

use std::sync::Arc;

use smallvec::SmallVec;
use weir_core::{Object, ResourceVersion};

/// A version, or `None` for a deletion.
#[derive(Debug)]
struct Version {
    rv: ResourceVersion,
    object: Option<Arc<Object>>,
}

/// The versions of one key.
#[derive(Debug, Default)]
pub(super) struct VersionChain(SmallVec<Version, 1>);

impl VersionChain {
    pub(super) fn new(object: Arc<Object>) -> Self {
        let mut chain = Self::default();
        chain.push(object.rv(), Some(object));
        chain
    }

    /// Adds the newest version.
    pub(super) fn push(&mut self, rv: ResourceVersion, object: Option<Arc<Object>>) {
        self.0.insert(0, Version { rv, object });
    }

    /// The current object; `None` if it is deleted.
    pub(super) fn newest(&self) -> Option<&Arc<Object>> {
        self.0.first().and_then(|version| version.object.as_ref())
    }

    /// The object as of revision `at`.
    pub(super) fn at(&self, at: ResourceVersion) -> Option<&Arc<Object>> {
        self.0.iter().find(|version| version.rv <= at).and_then(|version| version.object.as_ref())
    }

    /// Removes and returns the versions older than `rv`.
    pub(super) fn drop_before(&mut self, rv: ResourceVersion) -> SmallVec<Arc<Object>, 1> {
        let keep = self.0.iter().take_while(|version| version.rv >= rv).count();
        let dropped = self.0.drain(keep..).filter_map(|version| version.object).collect();
        self.0.shrink_to_fit();
        dropped
    }

    pub(super) fn is_tombstone(&self) -> bool {
        matches!(self.0.as_slice(), [] | [Version { object: None, .. }])
    }

    pub(super) fn has_uid_hash(&self, hash: u64) -> bool {
        self.0.iter().any(|version| version.object.as_ref().is_some_and(|object| object.uid_hash() == hash))
    }

    /// All versions except deletions.
    pub(super) fn objects(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.0.iter().filter_map(|version| version.object.as_ref())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the versions are ordered newest first.
    pub(super) fn is_newest_first(&self) -> bool {
        self.0.is_sorted_by(|newer, older| newer.rv > older.rv)
    }
}
