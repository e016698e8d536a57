//! A sequence of statements with increasing end revisions, bounded in bytes. A reader's next statement is the
//! first that ends after its position, provided that it starts at or before that position; otherwise there is
//! a gap.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use weir_core::ResourceVersion;
use weir_core::message::{Change, FeedMessage};
use weir_core::statement::Statement;

/// The statements, oldest first.
#[derive(Debug)]
pub(super) struct Log {
    max_bytes: usize,
    bytes: usize,
    entries: VecDeque<LogEntry>,
}

/// One statement.
#[derive(Debug)]
pub(super) struct LogEntry {
    pub(super) message: Arc<FeedMessage>,
    after: ResourceVersion,
    pub(super) to: ResourceVersion,
    /// The ring's time when the statement arrived.
    pub(super) pushed_at: Duration,
    bytes: usize,
}

impl Log {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, bytes: 0, entries: VecDeque::new() }
    }

    /// Appends a statement and evicts the oldest above the byte bound. Ignores one that does not advance the
    /// end.
    pub(super) fn push(&mut self, statement: Statement<Change>, now: Duration) {
        let after = statement.after();
        let to = statement.to();
        if self.entries.back().map_or(after, |last| last.to) >= to {
            return;
        }
        let message = FeedMessage::Statement(statement);
        let bytes = super::bytes_of(&message);
        self.bytes += bytes;
        self.entries.push_back(LogEntry { message: Arc::new(message), after, to, pushed_at: now, bytes });
        while self.bytes > self.max_bytes && self.entries.len() > 1 {
            self.pop();
        }
    }

    /// The next statement for a reader that has everything up to `position`.
    pub(super) fn next_after(&self, position: ResourceVersion) -> Option<&LogEntry> {
        let index = self.entries.partition_point(|entry| entry.to <= position);
        self.entries.get(index).filter(|entry| entry.after <= position)
    }

    /// Whether a statement continues from `position`.
    pub(super) fn continues_from(&self, position: ResourceVersion) -> bool {
        self.next_after(position).is_some()
    }

    /// The end revision of the last statement.
    pub(super) fn end(&self) -> Option<ResourceVersion> {
        self.entries.back().map(|entry| entry.to)
    }

    /// Whether `bytes` can be added without evicting anything.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.entries.is_empty() || self.bytes.saturating_add(bytes) <= self.max_bytes
    }

    /// Whether at most half of the capacity is used.
    pub(super) fn is_half_empty(&self) -> bool {
        self.bytes * 2 <= self.max_bytes
    }

    /// Drops the statements that end at or before `position`.
    pub(super) fn drop_up_to(&mut self, position: ResourceVersion) {
        self.drop_while(usize::MAX, |entry| entry.to <= position);
    }

    /// Drops the oldest statements while `may_drop` accepts them, until `wanted` bytes are freed. Returns the bytes
    /// freed.
    pub(super) fn drop_while(&mut self, wanted: usize, may_drop: impl Fn(&LogEntry) -> bool) -> usize {
        let before = self.bytes;
        while before - self.bytes < wanted && self.entries.front().is_some_and(&may_drop) {
            self.pop();
        }
        if self.entries.capacity() > 4 * self.entries.len() + 64 {
            self.entries.shrink_to(2 * self.entries.len());
        }
        before - self.bytes
    }

    /// Like `drop_up_to`, but keeps up to half of the capacity for later subscribers.
    pub(super) fn shrink(&mut self, position: ResourceVersion) {
        while !self.is_half_empty() && self.entries.front().is_some_and(|entry| entry.to <= position) {
            self.pop();
        }
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
        self.bytes = 0;
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn pop(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.bytes -= entry.bytes;
        }
    }
}
