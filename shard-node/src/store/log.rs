//! The log of recent changes. An entry keeps the replaced version alive, for exact snapshots and selector
//! transitions within the window. Both are dropped together.

mod filter;
#[cfg(test)]
mod tests;

use std::collections::{VecDeque, vec_deque};
use std::sync::Arc;
use std::time::Duration;

use weir_core::interest::Interest;
use weir_core::message::{Change, ChangeKind, EventKind, InterestEvent, LogRequest, ShardReadError};
use weir_core::statement::Statement;
use weir_core::{Object, ResourceVersion, WindowBounds};

use super::term::{clauses_of, terms_of_change};
use super::{Store, StoreTime};
use filter::LogFilter;

/// The most entries matched per lock acquisition. A match takes 0.1 to 1.2 µs, depending on the CPU's cache.
const MAX_SCANNED: usize = 2_000;
/// The most entries matched by a read that counts as short: it costs about as much as the request for it.
const MAX_SHORT_SCAN: usize = 128;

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
    /// The bytes of the entries, without the filter.
    bytes: usize,
    filter: LogFilter,
}

impl ChangeLog {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.filter.bytes()
    }

    pub(super) fn push(&mut self, entry: LogEntry) {
        self.bytes += entry.bytes();
        self.filter.push(&terms_of_change(entry.previous.as_deref(), &entry.change.object));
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
        self.filter.pop();
        if self.entries.capacity() > 4 * self.entries.len() + 64 {
            self.entries.shrink_to(2 * self.entries.len());
        }
        Some(entry)
    }

    /// Panics unless the revisions are in order from floor to frontier and the byte count is correct. The rest of the
    /// floor's own revision may await its eviction, and no read reaches it.
    pub(super) fn check_invariants(&self, floor: ResourceVersion, frontier: ResourceVersion) {
        let mut last = floor;
        for entry in &self.entries {
            assert!(
                last <= entry.change.rv && entry.change.rv <= frontier,
                "revisions increase from floor to frontier"
            );
            last = entry.change.rv;
        }
        assert_eq!(self.bytes, self.entries.iter().map(LogEntry::bytes).sum::<usize>(), "log bytes");
    }

    /// The entries after `after`.
    pub(super) fn after(&self, after: ResourceVersion) -> vec_deque::Iter<'_, LogEntry> {
        self.entries.range(self.position_after(after)..)
    }

    /// The entries in the request's range that may affect its interest.
    fn candidates(&self, request: &LogRequest) -> impl Iterator<Item = &LogEntry> {
        let positions = self.position_after(request.after)..self.position_after(request.to);
        let clauses = clauses_of(&request.interest).collect();
        self.filter.candidates(positions, clauses).map(|position| &self.entries[position])
    }

    fn position_after(&self, after: ResourceVersion) -> usize {
        self.entries.partition_point(|entry| entry.change.rv <= after)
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
        self.log_chunk(request, usize::MAX)
    }

    /// Whether a read of the log would match more than a few entries.
    pub(crate) fn is_long_scan(&self, request: &LogRequest) -> bool {
        self.content
            .as_ref()
            .is_some_and(|content| content.log.candidates(request).nth(MAX_SHORT_SCAN).is_some())
    }

    /// Like [`Self::log`], but ends with the revision at which the events' objects and keys reach `max_bytes`, which
    /// must not be 0.
    pub(crate) fn log_chunk(
        &self,
        request: &LogRequest,
        max_bytes: usize,
    ) -> Result<Statement<InterestEvent>, ShardReadError> {
        let content = self.content_for(request.history, &request.slots)?;
        content.check_in_window(request.after)?;
        let mut to = request.to.min(content.window().frontier).max(request.after);
        let mut events = Vec::new();
        let mut reached = request.after;
        let mut bytes = 0;
        for (scanned, entry) in content.log.candidates(request).enumerate() {
            if (scanned >= MAX_SCANNED || bytes >= max_bytes) && entry.change.rv > reached {
                to = reached;
                break;
            }
            reached = entry.change.rv;
            if request.slots.contains(entry.change.object.slot())
                && let Some(event) = event_for(&request.interest, entry.previous.as_ref(), &entry.change)
            {
                bytes += event.object.bytes().len() + event.object.key().as_str().len();
                events.push(event);
            }
        }
        Ok(Statement::new(content.source, request.after, to, events).expect("the log is in order"))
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
