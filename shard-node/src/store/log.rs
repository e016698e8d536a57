//! The log of recent changes. An entry keeps the replaced version alive, for exact snapshots and selector
//! transitions within the window. Both are dropped together.

use std::collections::{VecDeque, vec_deque};
use std::sync::Arc;
use std::time::Duration;

use weir_core::interest::Interest;
use weir_core::message::{Change, ChangeKind, EventKind, InterestEvent, LogRequest, ShardReadError};
use weir_core::statement::Statement;
use weir_core::{Object, ResourceVersion, WindowBounds};

use super::{Store, StoreTime};

/// The most entries scanned per lock acquisition. At 0.12 µs per match, 2,000 take a quarter of a
/// millisecond.
const MAX_SCANNED: usize = 2_000;

/// A change and the version that it replaced.
#[derive(Debug)]
pub(super) struct LogEntry {
    pub(super) previous: Option<Arc<Object>>,
    pub(super) change: Change,
    pub(super) applied_at: StoreTime,
}

/// The recent changes, oldest first.
#[derive(Debug, Default)]
pub(super) struct ChangeLog {
    entries: VecDeque<LogEntry>,
    bytes: usize,
}

impl ChangeLog {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, entry: LogEntry) {
        self.bytes += entry.bytes();
        self.entries.push_back(entry);
    }

    /// Removes the oldest entry if it is outside the window's bounds.
    pub(super) fn pop_expired(
        &mut self,
        bounds: &WindowBounds,
        live_bytes: usize,
        now: StoreTime,
    ) -> Option<LogEntry> {
        let age = now.saturating_sub(self.entries.front()?.applied_at);
        let max_bytes = (live_bytes / 100 * bounds.max_percent_of_live).max(bounds.free_bytes);
        let is_over_limit = self.entries.len() > bounds.max_events || self.bytes > max_bytes;
        if age <= bounds.max_age && !(is_over_limit && age >= bounds.min_age) {
            return None;
        }
        self.pop()
    }

    /// Removes the oldest entry if it is at least `min_age` old.
    pub(super) fn pop_older_than(&mut self, min_age: Duration, now: StoreTime) -> Option<LogEntry> {
        if now.saturating_sub(self.entries.front()?.applied_at) < min_age {
            return None;
        }
        self.pop()
    }

    fn pop(&mut self) -> Option<LogEntry> {
        let entry = self.entries.pop_front()?;
        self.bytes -= entry.bytes();
        if self.entries.capacity() > 4 * self.entries.len() + 64 {
            self.entries.shrink_to(2 * self.entries.len());
        }
        Some(entry)
    }

    /// The position of the oldest entry.
    pub(super) fn lowest(&self) -> Option<ResourceVersion> {
        self.entries.front().map(|entry| entry.change.rv)
    }

    /// Panics unless the revisions increase strictly within (floor, frontier] and the byte count is correct.
    pub(super) fn check_invariants(&self, floor: ResourceVersion, frontier: ResourceVersion) {
        let mut last = floor;
        for entry in &self.entries {
            assert!(
                last < entry.change.rv && entry.change.rv <= frontier,
                "revisions increase from floor to frontier"
            );
            last = entry.change.rv;
        }
        assert_eq!(self.bytes, self.entries.iter().map(LogEntry::bytes).sum::<usize>(), "log bytes");
    }

    /// The entries after `after`.
    pub(super) fn after(&self, after: ResourceVersion) -> vec_deque::Iter<'_, LogEntry> {
        let first = self.entries.partition_point(|entry| entry.change.rv <= after);
        self.entries.range(first..)
    }
}

impl LogEntry {
    /// The bytes freed by dropping the entry.
    fn bytes(&self) -> usize {
        let deleted = match self.change.kind {
            ChangeKind::Delete => self.change.object.size(),
            ChangeKind::Put => 0,
        };
        size_of::<Self>() + deleted + self.previous.as_ref().map_or(0, |object| object.size())
    }
}

impl Store {
    /// Reads the events of an interest in (after, to], or a prefix of them. The statement's end shows how far
    /// the read got, and never exceeds the frontier.
    pub fn log(&self, request: &LogRequest) -> Result<Statement<InterestEvent>, ShardReadError> {
        let content = self.content_for(request.history, &request.slots)?;
        content.check_in_window(request.after)?;
        let mut to = request.to.min(content.window().frontier).max(request.after);
        let mut events = Vec::new();
        let mut reached = request.after;
        for (scanned, entry) in content.log.after(request.after).enumerate() {
            if entry.change.rv > to {
                break;
            }
            if scanned == MAX_SCANNED {
                to = reached;
                break;
            }
            reached = entry.change.rv;
            if request.slots.contains(entry.change.object.slot()) {
                events.extend(event_for(&request.interest, entry.previous.as_ref(), &entry.change));
            }
        }
        Ok(Statement::new(content.source, request.after, to, events)
            .expect("revisions in the log increase strictly"))
    }
}

/// The watch event that a change produces for an interest, if any.
fn event_for(interest: &Interest, previous: Option<&Arc<Object>>, change: &Change) -> Option<InterestEvent> {
    let kind = interest.event_kind(previous.map(|object| &**object), object_after(change))?;
    let object = match kind {
        EventKind::Added | EventKind::Modified => change.object.clone(),
        EventKind::Deleted => deleted_object(previous?, change),
    };
    Some(InterestEvent { rv: change.rv, kind, object })
}

/// The object after the change; `None` for a deletion.
pub(crate) fn object_after(change: &Change) -> Option<&Object> {
    (change.kind == ChangeKind::Put).then_some(&*change.object)
}

/// The object of a DELETED event: upstream's final state for a deletion, or the previous version with the
/// event's resourceVersion if the object stopped matching.
pub(crate) fn deleted_object(previous: &Arc<Object>, change: &Change) -> Arc<Object> {
    match change.kind {
        ChangeKind::Delete => change.object.clone(),
        ChangeKind::Put => Arc::new(previous.with_rv(change.rv)),
    }
}
