//! The store of one shard of one mirror: every version of its objects within the window, and the log of their
//! changes. It serves `snapshot(R)` and `log(R..)` exactly or returns an error.
//!
//! An empty log proves nothing: only floor and frontier decide whether a revision can be served. They are
//! checked for every chunk, because the window moves while a list is read.

mod chain;
mod count;
mod index;
mod invariants;
mod log;
mod snapshot;
mod staging;
pub(crate) mod term;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use weir_core::message::{Change, ChangeKind, ListChunk, ShardReadError, list_item_bytes};
use weir_core::release::ContentRelease;
use weir_core::statement::{Gap, Progress, SourceId, Statement};
use weir_core::window::Window;
use weir_core::{History, Object, ObjectKey, ResourceVersion, SlotSet, WindowBounds};

use chain::VersionChain;
use index::Indexes;
use log::{ChangeLog, LogEntry};
use staging::{Staging, StagingOutcome};

pub(crate) use log::{deleted_object, object_after};

/// The overhead of one object in a store's trees, on top of the object's own size. Measured by the node
/// memory benchmark.
pub(crate) const TREE_BYTES: usize = 530;

/// A time since an arbitrary fixed epoch. The store never reads a clock.
pub type StoreTime = Duration;

/// The objects and the log of one shard of one mirror.
#[derive(Debug)]
pub struct Store {
    slots: SlotSet,
    bounds: WindowBounds,
    content: Option<StoreContent>,
    staging: Staging,
    highest: ResourceVersion,
    history: History,
    writer: ContentRelease,
}

/// The content of a store once a list has been installed.
#[derive(Debug)]
struct StoreContent {
    source: SourceId,
    progress: Progress,
    floor: ResourceVersion,
    keys: BTreeMap<ObjectKey, VersionChain>,
    /// (uid hash, key) of every version in the window: a secondary index for shard ranges.
    by_hash: BTreeSet<(u64, ObjectKey)>,
    indexes: Indexes,
    log: ChangeLog,
    live_objects: usize,
    live_bytes: usize,
    /// The size of the live objects as items of a protobuf list.
    list_bytes: u64,
}

/// An applied change with the previous version, for matching against interests.
#[derive(Clone, Debug)]
pub(crate) struct AppliedChange {
    /// The previous version, which has the same uid.
    pub(crate) previous: Option<Arc<Object>>,
    /// The change.
    pub(crate) change: Change,
}

/// The size of a store's content. Bytes are accounted as in [`Object::size`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// Objects that exist now.
    pub live_objects: usize,
    /// Their bytes.
    pub(crate) live_bytes: usize,
    /// Events in the log.
    pub log_events: usize,
    /// Bytes that only the log keeps.
    pub log_bytes: usize,
    /// Bytes of the field and label indexes.
    pub(crate) index_bytes: usize,
}

/// The result of [`Store::evict_events`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EvictedEvents {
    /// The number of events dropped.
    pub(crate) events: usize,
    /// The bytes freed.
    pub(crate) bytes: usize,
}

/// The result of applying a list chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListOutcome {
    /// The chunk was staged; more are expected.
    Staged,
    /// The list has replaced the store's content; floor and frontier are its revision.
    Installed(ResourceVersion),
    /// The list was not needed, or a chunk of it is missing.
    Ignored,
}

impl Store {
    /// An empty store for these slots.
    pub(crate) fn new(slots: SlotSet, bounds: WindowBounds) -> Self {
        Self {
            slots,
            bounds,
            content: None,
            staging: Staging::default(),
            highest: ResourceVersion::ZERO,
            history: History::FIRST,
            writer: ContentRelease::Unknown,
        }
    }

    /// The slots it holds.
    pub fn slots(&self) -> SlotSet {
        self.slots
    }

    /// Floor and frontier; `None` until a list is installed.
    pub fn window(&self) -> Option<Window> {
        self.content.as_ref().map(StoreContent::window)
    }

    /// The source of the newest statement.
    pub(crate) fn source(&self) -> Option<SourceId> {
        self.content.as_ref().map(|content| content.source)
    }

    /// The highest frontier that this store has ever had, across all lists and histories.
    pub(crate) fn highest(&self) -> ResourceVersion {
        self.highest
    }

    /// The store's object, event and byte counts.
    pub fn stats(&self) -> StoreStats {
        self.content.as_ref().map_or_default(StoreContent::stats)
    }

    /// The accounted bytes of the lists that are staged but not yet installed.
    pub(crate) fn staged_bytes(&self) -> usize {
        self.staging.bytes()
    }

    /// Applies a statement. Returns the changes that were new, or the gap between the frontier and the
    /// statement. Its objects must be in the store's slots.
    pub(crate) fn apply(
        &mut self,
        statement: Statement<Change>,
        now: StoreTime,
    ) -> Result<Vec<AppliedChange>, Gap> {
        let Some(content) = &mut self.content else {
            return Err(Gap { position: ResourceVersion::ZERO, after: statement.after() });
        };
        let source =
            if statement.to() > content.progress.position() { statement.source() } else { content.source };
        let new_changes = content.progress.take(statement)?;
        content.source = source;
        let applied: Vec<AppliedChange> = new_changes.map(|change| content.put(change, now)).collect();
        self.highest = self.highest.max(content.progress.position());
        self.staging.drop_up_to(content.progress.position());
        content.trim(&self.bounds, now);
        Ok(applied)
    }

    /// Stages a list chunk. With the last chunk the list is installed atomically, if the store is empty or
    /// the list is newer, and the log restarts at its revision. Its objects must be in the store's slots.
    pub(crate) fn list(&mut self, chunk: ListChunk) -> ListOutcome {
        let at = chunk.at;
        if self.content.as_ref().is_some_and(|content| at <= content.progress.position()) {
            return ListOutcome::Ignored;
        }
        let objects = match self.staging.add(chunk) {
            StagingOutcome::Incomplete => return ListOutcome::Staged,
            StagingOutcome::OutOfSequence => return ListOutcome::Ignored,
            StagingOutcome::Complete(objects) => objects,
        };
        self.staging.drop_up_to(at);
        self.content = Some(StoreContent::from_list(at, objects));
        self.writer = ContentRelease::Unknown;
        self.highest = self.highest.max(at);
        ListOutcome::Installed(at)
    }

    /// The upstream history that the content belongs to.
    pub fn history(&self) -> History {
        self.history
    }

    /// The apiserver release that serialized the stored objects.
    pub(crate) fn writer(&self) -> ContentRelease {
        self.writer
    }

    /// Records which apiserver release serialized the stored objects.
    pub(crate) fn set_writer(&mut self, writer: ContentRelease) {
        self.writer = writer;
    }

    /// Drops all content and switches to another history.
    pub(crate) fn clear(&mut self, history: History) {
        self.history = history;
        self.writer = ContentRelease::Unknown;
        self.content = None;
        self.staging = Staging::default();
    }

    /// Empties the store and returns its former self, which the caller can free outside any lock.
    pub(crate) fn take(&mut self) -> Self {
        let empty = Self { history: self.history, ..Self::new(self.slots, self.bounds) };
        std::mem::replace(self, empty)
    }

    /// Drops the events that have aged out of the window, for periods in which no event does so.
    pub(crate) fn trim(&mut self, now: StoreTime) {
        if let Some(content) = &mut self.content {
            content.trim(&self.bounds, now);
        }
    }

    /// Drops up to `max_events` of the oldest events that are at least `min_age` old, regardless of the
    /// window's bounds.
    pub(crate) fn evict_events(
        &mut self,
        min_age: Duration,
        now: StoreTime,
        max_events: usize,
    ) -> EvictedEvents {
        let Some(content) = &mut self.content else { return EvictedEvents::default() };
        let bytes_before = content.log.bytes();
        let mut events = 0;
        while events < max_events
            && let Some(entry) = content.log.pop_older_than(min_age, now)
        {
            content.drop_entry(&entry);
            events += 1;
        }
        EvictedEvents { events, bytes: bytes_before - content.log.bytes() }
    }

    fn content_for(&self, history: History, slots: &SlotSet) -> Result<&StoreContent, ShardReadError> {
        if !self.slots.covers(slots) {
            return Err(ShardReadError::NotMine);
        }
        if self.history != history {
            return Err(ShardReadError::Empty);
        }
        self.content.as_ref().ok_or(ShardReadError::Empty)
    }
}

impl StoreContent {
    fn from_list(at: ResourceVersion, objects: Vec<Arc<Object>>) -> Self {
        Self {
            source: SourceId(0),
            progress: Progress::starting_at(at),
            floor: at,
            indexes: Indexes::default(),
            log: ChangeLog::default(),
            live_objects: objects.len(),
            list_bytes: objects.iter().map(|object| list_item_bytes(object)).sum(),
            live_bytes: objects.iter().map(|object| object.size()).sum(),
            // Collecting fills the nodes of both B-trees, which takes half the memory of single inserts.
            by_hash: objects.iter().map(|object| (object.uid_hash(), object.key().clone())).collect(),
            keys: objects
                .into_iter()
                .map(|object| (object.key().clone(), VersionChain::new(object)))
                .collect(),
        }
    }

    fn window(&self) -> Window {
        Window { floor: self.floor, frontier: self.progress.position() }
    }

    fn stats(&self) -> StoreStats {
        StoreStats {
            live_objects: self.live_objects,
            live_bytes: self.live_bytes,
            log_events: self.log.len(),
            log_bytes: self.log.bytes(),
            index_bytes: self.indexes.bytes(),
        }
    }

    fn put(&mut self, change: Change, now: StoreTime) -> AppliedChange {
        let entry = self.keys.entry(change.object.key().clone());
        let key = entry.key().clone();
        let chain = entry.or_default();
        let previous = chain.newest().cloned();
        match change.kind {
            ChangeKind::Put => {
                self.indexes.add_version(&key, &change.object, previous.as_ref());
                self.by_hash.insert((change.object.uid_hash(), key));
                self.live_objects += usize::from(previous.is_none());
                self.live_bytes += change.object.size();
                self.list_bytes += list_item_bytes(&change.object);
                chain.push(change.rv, Some(change.object.clone()));
            }
            ChangeKind::Delete => {
                self.live_objects -= usize::from(previous.is_some());
                chain.push(change.rv, None);
            }
        }
        self.live_bytes -= previous.as_ref().map_or(0, |object| object.size());
        self.list_bytes -= previous.as_ref().map_or(0, |object| list_item_bytes(object));
        self.log.push(LogEntry { previous: previous.clone(), change: change.clone(), applied_at: now });
        AppliedChange { previous, change }
    }

    fn trim(&mut self, bounds: &WindowBounds, now: StoreTime) {
        while let Some(entry) = self.log.pop_expired(bounds, self.live_bytes, now) {
            self.drop_entry(&entry);
        }
        self.indexes.drop_unused(now);
    }

    /// Advances the floor and drops old versions after an entry has left the log.
    fn drop_entry(&mut self, entry: &LogEntry) {
        self.floor = entry.change.rv;
        self.drop_replaced_versions(entry);
    }

    /// Drops the versions that the entry replaced, and the key when only its deletion is left.
    fn drop_replaced_versions(&mut self, entry: &LogEntry) {
        let key = entry.change.object.key();
        let Some(chain) = self.keys.get_mut(key) else { return };
        let mut dropped = chain.drop_before(entry.change.rv);
        dropped.iter().for_each(|object| self.indexes.remove_version(object, chain));
        let is_deleted = chain.is_tombstone();
        dropped.retain(|object| is_deleted || !chain.has_uid_hash(object.uid_hash()));
        for object in dropped {
            self.by_hash.remove(&(object.uid_hash(), key.clone()));
        }
        if is_deleted {
            self.keys.remove(key);
        }
    }
}
