//! The log shared by all instances, standing in for etcd: every object version since the last compaction, and
//! the events in order.
//!
//! All resources share one revision counter, so each resource's revisions have gaps. Compaction keeps the
//! versions that a lagging instance still needs, whatever revision it is given.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use weir_core::ResourceVersion;

use crate::catalog::ResourceId;
use crate::object::{Object, StoreKey};

/// Generation of the log, incremented by each restore. Revisions of different histories are not comparable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct History(pub u32);

/// The type of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventType {
    /// The object was created.
    Added,
    /// It was changed.
    Modified,
    /// It was deleted.
    Deleted,
}

/// One change in the log.
#[derive(Debug, Clone)]
pub struct LogEvent {
    /// The log generation in which it was written.
    pub(crate) history: History,
    /// Its revision.
    pub rv: ResourceVersion,
    /// The resource.
    pub resource: ResourceId,
    /// The type of change.
    pub event: EventType,
    /// The new object; for a deletion, its last state with the deletion's revision.
    pub object: Arc<Object>,
    /// The previous state, if any.
    pub(crate) previous: Option<Arc<Object>>,
}

/// Versioned state of all resources.
#[derive(Debug, Clone)]
pub struct Log {
    history: History,
    head: ResourceVersion,
    compacted: ResourceVersion,
    dropped: ResourceVersion,
    tables: Vec<Table>,
}

/// Versioned state of one resource.
#[derive(Debug, Clone, Default)]
struct Table {
    versions: BTreeMap<StoreKey, Vec<Version>>,
    events: VecDeque<Arc<LogEvent>>,
}

#[derive(Debug, Clone)]
struct Version {
    rv: ResourceVersion,
    object: Option<Arc<Object>>,
}

impl LogEvent {
    /// The object's key.
    pub fn key(&self) -> &StoreKey {
        self.object.key()
    }

    /// The object's UID.
    pub fn uid(&self) -> &str {
        self.object.uid()
    }
}

impl Log {
    /// An empty log at revision `head`.
    pub(crate) fn starting_at(head: ResourceVersion) -> Self {
        let compacted = ResourceVersion::ZERO;
        let dropped = ResourceVersion::ZERO;
        Self { history: History(0), head, compacted, dropped, tables: Vec::new() }
    }

    /// The current generation.
    pub(crate) fn history(&self) -> History {
        self.history
    }

    /// Its newest revision.
    pub fn head(&self) -> ResourceVersion {
        self.head
    }

    /// The lowest revision that may still be read exactly.
    pub(crate) fn compacted(&self) -> ResourceVersion {
        self.compacted
    }

    /// The object of a key as it was at a revision.
    pub(crate) fn get(
        &self,
        resource: ResourceId,
        key: &StoreKey,
        at: ResourceVersion,
    ) -> Option<&Arc<Object>> {
        self.table(resource)?.versions.get(key).and_then(|versions| Version::of(versions, at))
    }

    /// The objects at revision `at` whose keys start with `prefix` and are at least `from`, in key order.
    pub fn objects_at<'a>(
        &'a self,
        resource: ResourceId,
        prefix: &'a str,
        from: &'a str,
        at: ResourceVersion,
    ) -> impl Iterator<Item = &'a Arc<Object>> {
        let range = (Bound::Included(from.max(prefix)), Bound::Unbounded);
        self.table(resource)
            .into_iter()
            .flat_map(move |table| table.versions.range::<str, _>(range))
            .take_while(move |(key, _)| key.as_str().starts_with(prefix))
            .filter_map(move |(_, versions)| Version::of(versions, at))
    }

    /// The events of a collection in `(after, to]`, in order.
    pub(crate) fn events(
        &self,
        resource: ResourceId,
        after: ResourceVersion,
        to: ResourceVersion,
    ) -> impl DoubleEndedIterator<Item = &Arc<LogEvent>> {
        let events = self.table(resource).map(|table| &table.events);
        let bound = |rv| events.map_or(0, |events| events.partition_point(|event| event.rv <= rv));
        let first = bound(after);
        let last = bound(to.max(after));
        events.into_iter().flat_map(move |events| events.range(first..last))
    }

    /// The revision of the newest event of a collection in `(after, to]`.
    pub(crate) fn newest(
        &self,
        resource: ResourceId,
        after: ResourceVersion,
        to: ResourceVersion,
    ) -> Option<ResourceVersion> {
        self.events(resource, after, to).next_back().map(|event| event.rv)
    }

    /// The lowest revision after which all events are still kept.
    pub(crate) fn first_kept(&self) -> ResourceVersion {
        self.dropped
    }

    /// Appends a change at the revision of `object`, and returns its event. That is the next revision, or for a further
    /// deletion the newest.
    pub(crate) fn append(&mut self, resource: ResourceId, event: EventType, object: Object) -> Arc<LogEvent> {
        let rv = object.rv();
        debug_assert!(rv == self.head.next() || (rv == self.head && event == EventType::Deleted));
        let history = self.history;
        let object = Arc::new(object);
        let table = self.table_mut(resource);
        let versions = table.versions.entry(object.key().clone()).or_default();
        let previous = versions.last().and_then(|version| version.object.clone());
        let current = (event != EventType::Deleted).then(|| Arc::clone(&object));
        versions.push(Version { rv, object: current });
        let event = Arc::new(LogEvent { history, rv, resource, event, object, previous });
        table.events.push_back(Arc::clone(&event));
        self.head = rv;
        event
    }

    /// Makes revisions below `at` unreadable, but keeps the versions visible at `needed` and later.
    pub(crate) fn compact(&mut self, at: ResourceVersion, needed: ResourceVersion) {
        self.compacted = self.compacted.max(at.min(self.head));
        let keep_from = self.compacted.min(needed);
        for table in &mut self.tables {
            table.versions.retain(|_, versions| Version::compact(versions, keep_from));
        }
    }

    /// Drops events at or below `up_to`. No instance can then serve a watch from an earlier revision.
    pub(crate) fn drop_events(&mut self, up_to: ResourceVersion) {
        self.dropped = self.dropped.max(up_to.min(self.head));
        for table in &mut self.tables {
            let count = table.events.partition_point(|event| event.rv <= up_to);
            table.events.drain(..count);
        }
    }

    /// Replaces the log with `backup` and starts a new history.
    pub(crate) fn restore(&mut self, backup: &Self) {
        let history = History(self.history.0 + 1);
        *self = Self { history, ..backup.clone() };
    }

    /// Applies `change` to every retained object version of a resource, keeping the revisions.
    pub(crate) fn rewrite(&mut self, resource: ResourceId, change: impl Fn(&Object) -> Option<Object>) {
        let versions = self.table_mut(resource).versions.values_mut().flatten();
        for object in versions.filter_map(|version| version.object.as_mut()) {
            if let Some(changed) = change(object) {
                *object = Arc::new(changed);
            }
        }
    }

    fn table(&self, resource: ResourceId) -> Option<&Table> {
        self.tables.get(resource.0)
    }

    fn table_mut(&mut self, resource: ResourceId) -> &mut Table {
        if self.tables.len() <= resource.0 {
            self.tables.resize_with(resource.0 + 1, Table::default);
        }
        &mut self.tables[resource.0]
    }
}

impl Version {
    fn of(versions: &[Self], at: ResourceVersion) -> Option<&Arc<Object>> {
        let count = versions.partition_point(|version| version.rv <= at);
        versions[..count].last()?.object.as_ref()
    }

    /// Drops versions that are not visible at or after `keep_from`. Returns false if the key can be removed.
    fn compact(versions: &mut Vec<Self>, keep_from: ResourceVersion) -> bool {
        let count = versions.partition_point(|version| version.rv <= keep_from);
        versions.drain(..count.saturating_sub(1));
        let is_deleted = |version: &Self| version.rv <= keep_from && version.object.is_none();
        !(versions.len() == 1 && is_deleted(&versions[0]))
    }
}
