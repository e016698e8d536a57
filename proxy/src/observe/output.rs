//! The output of a response: its bytes, and the work that a mirror has done in the apiserver's place.

use std::ops::{AddAssign, Sub};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use http::Extensions;

/// The output of one or more responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResponseOutput {
    /// The bytes of the bodies.
    pub bytes: u64,
    /// The objects and watch events that came from a mirror. Bookmarks do not count.
    pub objects: u64,
    /// The Events that etcd would have scanned for the same reads.
    pub unscanned_events: u64,
}

/// Counts the output of one response. Clones share the counts, and a read has one in its extensions. So a watch that
/// began at the apiserver counts too, once it has moved to a mirror.
#[derive(Clone, Debug, Default)]
pub(crate) struct OutputCounter(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    bytes: AtomicU64,
    objects: AtomicU64,
    unscanned_events: AtomicU64,
}

impl OutputCounter {
    /// The counter of a request.
    pub(crate) fn of(request: &Extensions) -> Self {
        request.get::<Self>().cloned().unwrap_or_default()
    }

    pub(crate) fn add_bytes(&self, bytes: usize) {
        self.0.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn add_objects(&self, objects: usize) {
        self.0.objects.fetch_add(objects as u64, Ordering::Relaxed);
    }

    pub(crate) fn add_unscanned_events(&self, events: usize) {
        self.0.unscanned_events.fetch_add(events as u64, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> ResponseOutput {
        ResponseOutput {
            bytes: self.0.bytes.load(Ordering::Relaxed),
            objects: self.0.objects.load(Ordering::Relaxed),
            unscanned_events: self.0.unscanned_events.load(Ordering::Relaxed),
        }
    }
}

impl AddAssign for ResponseOutput {
    fn add_assign(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.objects += other.objects;
        self.unscanned_events += other.unscanned_events;
    }
}

impl Sub for ResponseOutput {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            bytes: self.bytes - earlier.bytes,
            objects: self.objects - earlier.objects,
            unscanned_events: self.unscanned_events - earlier.unscanned_events,
        }
    }
}
