//! Buffers upstream lists for subscribers that are empty, or whose position upstream no longer serves. One
//! list is fetched at a time, but the previous one may still have slow readers.
//!
//! Above the byte bound, only chunks that all readers have read are evicted; otherwise fetching waits. So a
//! list larger than the bound loses no reader midway, but cannot accept new ones once its first chunk is
//! gone.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use weir_core::ResourceVersion;
use weir_core::message::{FeedMessage, ListChunk, ListId};

/// How long a complete list is kept for further empty subscribers, so that nodes that restart together share
/// it.
pub(crate) const LIST_RETENTION: Duration = Duration::from_secs(10);

/// The buffered lists.
#[derive(Debug)]
pub(super) struct ListBuffer {
    max_bytes: usize,
    bytes: usize,
    lists: Vec<BufferedList>,
}

/// A reader's position in a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ListCursor {
    /// The list.
    pub(super) list: ListId,
    /// The sequence number of the next chunk.
    pub(super) seq: u32,
}

#[derive(Debug)]
struct BufferedList {
    id: ListId,
    /// Known with the first chunk.
    at: Option<ResourceVersion>,
    /// The sequence number of the oldest buffered chunk.
    first: u32,
    chunks: VecDeque<(Arc<FeedMessage>, usize)>,
    is_complete: bool,
    /// Whether new readers may still start this list.
    is_open: bool,
    /// When the list was first seen to be complete.
    completed_at: Option<Duration>,
}

impl ListBuffer {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, bytes: 0, lists: Vec::new() }
    }

    /// Starts a list, and closes the earlier ones to new readers.
    pub(super) fn begin(&mut self, id: ListId) {
        self.lists.iter_mut().for_each(|list| list.is_open = false);
        self.lists.push(BufferedList {
            id,
            at: None,
            first: 0,
            chunks: VecDeque::new(),
            is_complete: false,
            is_open: true,
            completed_at: None,
        });
    }

    /// Whether a list is being fetched.
    pub(super) fn is_fetching(&self) -> bool {
        self.lists.last().is_some_and(|list| !list.is_complete)
    }

    /// Appends a chunk of the current list.
    pub(super) fn push(&mut self, chunk: ListChunk) {
        let Some(list) = self.lists.last_mut().filter(|list| list.id == chunk.list) else { return };
        list.at = Some(chunk.at);
        list.is_complete = chunk.is_last;
        let message = FeedMessage::List(chunk);
        let bytes = super::bytes_of(&message);
        self.bytes += bytes;
        list.chunks.push_back((Arc::new(message), bytes));
    }

    /// Abandons the list in progress and returns its id.
    pub(super) fn abandon(&mut self) -> Option<ListId> {
        let list = self.lists.pop_if(|list| !list.is_complete)?;
        self.bytes -= list.bytes();
        Some(list.id)
    }

    /// The start of an open list that is newer than `position`, if there is one.
    pub(super) fn start_cursor(&self, position: Option<ResourceVersion>) -> Option<ListCursor> {
        let list = self.lists.last().filter(|list| list.is_open && list.first == 0)?;
        list.is_newer_than(position).then_some(ListCursor { list: list.id, seq: 0 })
    }

    /// Whether a list is newer than `position`.
    pub(super) fn is_newer_than(&self, id: ListId, position: Option<ResourceVersion>) -> bool {
        self.lists.iter().any(|list| list.id == id && list.is_newer_than(position))
    }

    /// The chunk at a position, if it is buffered.
    pub(super) fn chunk(&self, cursor: ListCursor) -> Option<&Arc<FeedMessage>> {
        let list = self.lists.iter().find(|list| list.id == cursor.list)?;
        list.chunks.get(cursor.seq.checked_sub(list.first)? as usize).map(|(message, _)| message)
    }

    /// Evicts chunks that all `readers` have read until `bytes` fit. Returns false if they have to read more
    /// first.
    pub(super) fn make_room(&mut self, bytes: usize, readers: &[ListCursor]) -> bool {
        while self.bytes > 0 && self.bytes.saturating_add(bytes) > self.max_bytes {
            let Some(list) = self.lists.iter_mut().find(|list| list.is_front_read(readers)) else {
                return false;
            };
            self.bytes -= list.pop();
        }
        true
    }

    /// Closes lists after `LIST_RETENTION`, and drops the chunks of closed lists that have been read.
    pub(super) fn pass_time(&mut self, now: Duration, readers: &[ListCursor]) {
        for list in &mut self.lists {
            if list.is_complete {
                let completed_at = *list.completed_at.get_or_insert(now);
                list.is_open &= now.saturating_sub(completed_at) < LIST_RETENTION;
            }
            while !list.is_open && list.is_front_read(readers) {
                self.bytes -= list.pop();
            }
        }
        self.lists.retain(|list| list.is_open || !list.is_complete || !list.chunks.is_empty());
    }

    pub(super) fn clear(&mut self) {
        self.lists.clear();
        self.bytes = 0;
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl BufferedList {
    /// Whether the list is newer than `position`. True while its revision is unknown.
    fn is_newer_than(&self, position: Option<ResourceVersion>) -> bool {
        position.zip(self.at).is_none_or(|(position, at)| at > position)
    }

    /// Whether there is a first chunk and no reader of this list still needs it.
    fn is_front_read(&self, readers: &[ListCursor]) -> bool {
        let needs_front = |reader: &ListCursor| reader.list == self.id && reader.seq <= self.first;
        !self.chunks.is_empty() && !readers.iter().any(needs_front)
    }

    fn pop(&mut self) -> usize {
        self.first += 1;
        self.chunks.pop_front().map_or(0, |(_, bytes)| bytes)
    }

    fn bytes(&self) -> usize {
        self.chunks.iter().map(|(_, bytes)| bytes).sum()
    }
}
