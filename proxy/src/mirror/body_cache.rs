//! The compressed response data that clients share. It is evicted first under memory pressure, because it can be
//! rebuilt. Evicted data stays in memory until its readers finish.

use super::segment_cache::SegmentCache;
pub use crate::compat::bodies::BodyKey;
use crate::compat::bodies::{self, Body};

/// The body cache of all mirrors in a process. Clones share the cache.
#[derive(Clone, Debug)]
pub struct BodyCache {
    segments: SegmentCache,
    bodies: bodies::Bodies,
}

impl Default for BodyCache {
    fn default() -> Self {
        Self::for_limit(0)
    }
}

impl BodyCache {
    pub(super) fn for_limit(memory_limit: u64) -> Self {
        Self { segments: SegmentCache::for_limit(memory_limit), bodies: bodies::Bodies::default() }
    }

    pub(crate) fn segments(&self) -> &SegmentCache {
        &self.segments
    }

    /// Returns the cached body, or builds it once for all concurrent callers.
    pub async fn get_or_make(&self, key: BodyKey, build: impl Future<Output = Body>) -> Body {
        self.bodies.0.get_with(key, build).await
    }

    /// The cached bytes.
    pub fn bytes(&self) -> usize {
        self.bodies.bytes() + self.segments.bytes()
    }

    /// Evicts all bodies and returns the bytes freed.
    pub fn drop_all(&self) -> usize {
        let before = self.bytes();
        self.bodies.0.invalidate_all();
        self.segments.clear();
        before.saturating_sub(self.bytes())
    }
}

pub use crate::compat::mirror_body_cache::*;
