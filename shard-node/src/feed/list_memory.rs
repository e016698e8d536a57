//! The memory that a feed's lists take before a store has them.
//!
//! One page of large objects can exceed the memory limit by itself, so a page counts while its body arrives.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::handle::FeedHandle;
use super::ring::Ring;

/// The bytes received so far of the pages that a feed is reading.
#[derive(Debug, Default)]
pub(super) struct PageBytes(AtomicUsize);

/// One page's part of [`PageBytes`], which is subtracted on drop.
pub(super) struct PageCharge<'a> {
    total: &'a PageBytes,
    bytes: usize,
}

impl PageBytes {
    /// Starts counting a page.
    pub(super) fn charge(&self) -> PageCharge<'_> {
        PageCharge { total: self, bytes: 0 }
    }
}

impl PageCharge<'_> {
    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.total.0.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Drop for PageCharge<'_> {
    fn drop(&mut self) {
        self.total.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl FeedHandle {
    /// The bytes received so far of list pages that are still being read.
    pub fn unfinished_page_bytes(&self) -> usize {
        self.page_bytes().0.load(Ordering::Relaxed)
    }

    /// The bytes of unfinished pages, and of the list chunks that the ring keeps for all shards.
    pub(crate) fn list_bytes(&self) -> usize {
        self.unfinished_page_bytes() + self.look(Ring::list_bytes)
    }

    /// Drops the list chunks that all current subscribers have read, so a late one needs a new list. Returns the bytes freed.
    pub(crate) fn drop_read_chunks(&self) -> usize {
        self.change(|ring| {
            let before = ring.list_bytes();
            ring.has_list_room(usize::MAX);
            before - ring.list_bytes()
        })
    }
}
