//! The memory that a feed's lists take before a store has them.
//!
//! One page of large objects can exceed the memory limit by itself, so a page counts while its body arrives.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The bytes received so far of the pages that a feed is reading.
#[derive(Debug, Default)]
pub(crate) struct PageBytes(AtomicUsize);

/// One page's part of [`PageBytes`], which is subtracted on drop.
pub(super) struct PageCharge<'a> {
    total: &'a PageBytes,
    bytes: usize,
}

impl PageBytes {
    pub(crate) fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Starts counting a page.
    pub(super) fn charge(&self) -> PageCharge<'_> {
        PageCharge { total: self, bytes: 0 }
    }
}

impl PageCharge<'_> {
    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.total.0.fetch_add(bytes, Ordering::Relaxed);
        crate::list_growth::LIST_GROWTH.notify_waiters();
    }
}

impl Drop for PageCharge<'_> {
    fn drop(&mut self) {
        self.total.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
