//! The memory that a feed's lists take before a store has them.
//!
//! One page of large objects can exceed the memory limit by itself, so a page counts while its body arrives. The
//! objects so far also give an estimate of the whole list.

use std::convert::Infallible;
use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering};

use tracing::warn;
use weir_core::Slot;
use weir_core::mirror::MirrorSpec;
use weir_upstream::Connection;

use super::PAGE_SIZE;
use crate::feed::count::count;
use crate::list_growth::LIST_GROWTH;

/// The size from which a list is worth an estimate.
const ESTIMATED_BYTES: usize = 4 << 20;

/// The bytes received so far of the pages that a feed is reading.
#[derive(Debug, Default)]
pub(crate) struct PageBytes {
    unfinished: AtomicUsize,
    /// The bytes and the objects that have arrived since the last list began.
    listed_bytes: AtomicUsize,
    listed_objects: AtomicUsize,
    /// The objects in the whole collection, or 0 if that is unknown.
    collection_objects: AtomicUsize,
}

/// One page's part of [`PageBytes`], which is subtracted on drop.
pub(super) struct PageCharge<'a> {
    total: &'a PageBytes,
    bytes: usize,
}

impl PageBytes {
    pub(crate) fn get(&self) -> usize {
        self.unfinished.load(Ordering::Relaxed)
    }

    /// Forgets the estimate of the last list.
    pub(in crate::feed) fn start_list(&self) {
        for counter in [&self.listed_bytes, &self.listed_objects, &self.collection_objects] {
            counter.store(0, Ordering::Relaxed);
        }
    }

    /// Once the list has turned out large, asks upstream how many objects it has. Without an answer there is no
    /// estimate. Never resolves.
    pub(in crate::feed) async fn count_if_large(
        &self,
        connection: &Connection,
        spec: &MirrorSpec,
    ) -> Infallible {
        while self.listed_bytes.load(Ordering::Relaxed) < ESTIMATED_BYTES {
            LIST_GROWTH.notified().await;
        }
        match count(connection, &spec.id.resource, None).await {
            Ok(Some(objects)) => self.collection_objects.store(objects, Ordering::Relaxed),
            Ok(None) => {}
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                warn!(resource = %spec.id, error, "cannot count the objects; the mirror loads without a memory estimate");
            }
        }
        pending().await
    }

    /// The expected peak of the list in a process that stores so many slots. Its pages have all slots.
    pub(crate) fn expected(&self, slots: usize) -> usize {
        let [bytes, listed, objects] = [&self.listed_bytes, &self.listed_objects, &self.collection_objects]
            .map(|one| one.load(Ordering::Relaxed));
        let mean = bytes.checked_div(listed).unwrap_or_default();
        let held = objects.saturating_mul(slots) + objects.min(PAGE_SIZE) * Slot::COUNT.saturating_sub(slots);
        mean.saturating_mul(held) / Slot::COUNT
    }

    /// Starts counting a page.
    pub(super) fn charge(&self) -> PageCharge<'_> {
        PageCharge { total: self, bytes: 0 }
    }
}

impl PageCharge<'_> {
    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.total.unfinished.fetch_add(bytes, Ordering::Relaxed);
        LIST_GROWTH.notify_waiters();
    }

    /// Records a complete object of the page.
    pub(super) fn add_object(&self, bytes: usize) {
        self.total.listed_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.total.listed_objects.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for PageCharge<'_> {
    fn drop(&mut self) {
        self.total.unfinished.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
