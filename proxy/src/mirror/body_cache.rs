//! The compressed response data that clients share. It is evicted first under memory pressure, because it can be
//! rebuilt. Evicted data stays in memory until its readers finish.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use moka::future::Cache;
use weir_core::ResourceVersion;
use weir_core::interest::Interest;
use weir_core::internal::interest_bytes;
use weir_core::mirror::MirrorFacts;

use super::segment_cache::SegmentCache;

/// The cache's capacity in bytes. An entry counts as the larger of its body and its key.
const MAX_BYTES: u64 = 64 << 20;
/// How long an unused body is cached.
const BODY_IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The body cache of all mirrors in a process. Clones share the cache.
#[derive(Clone, Debug)]
pub struct BodyCache(Caches);

#[derive(Clone, Debug)]
struct Caches {
    segments: SegmentCache,
    /// The whole bodies of [`BodyCache::get_or_make`], which only outside programs call.
    bodies: Cache<BodyKey, Body>,
}

/// A body's chunks. `None` if it cannot be shared.
type Body = Option<Arc<[Bytes]>>;

/// The cache key. Lists with equal keys have identical bytes.
#[derive(Clone, Debug)]
pub struct BodyKey {
    /// The facts from the mirror's last list, compared by identity. A change in upstream's output replaces
    /// them.
    pub facts: Arc<MirrorFacts>,
    /// The scope and selectors.
    pub interest: Arc<Interest>,
    /// The list's revision.
    pub at: ResourceVersion,
    /// Whether the JSON is indented.
    pub is_pretty: bool,
}

impl BodyKey {
    /// The key's size in bytes, which the client chooses through its selectors.
    fn weight(&self) -> u32 {
        u32::try_from(interest_bytes(&self.interest)).unwrap_or(u32::MAX)
    }
}

impl Default for BodyCache {
    fn default() -> Self {
        let weight = |key: &BodyKey, body: &Body| {
            let bytes: usize = body.iter().flat_map(|body| body.iter()).map(Bytes::len).sum();
            u32::try_from(bytes).unwrap_or(u32::MAX).max(key.weight())
        };
        let bodies = Cache::builder().weigher(weight).max_capacity(MAX_BYTES).time_to_idle(BODY_IDLE_TIMEOUT);
        Self(Caches { segments: SegmentCache::for_limit(0), bodies: bodies.build() })
    }
}

impl BodyCache {
    /// Replaces the cache of segments with one that suits the process's memory limit.
    pub(crate) fn size_for(&mut self, memory_limit: u64) {
        self.0.segments = SegmentCache::for_limit(memory_limit);
    }

    pub(crate) fn segments(&self) -> &SegmentCache {
        &self.0.segments
    }

    /// Returns the cached body, or builds it once for all concurrent callers.
    pub async fn get_or_make(&self, key: BodyKey, build: impl Future<Output = Body>) -> Body {
        self.0.bodies.get_with(key, build).await
    }

    /// The cached bytes.
    pub fn bytes(&self) -> usize {
        self.run_maintenance();
        usize::try_from(self.0.bodies.weighted_size()).unwrap_or_default() + self.0.segments.bytes()
    }

    /// Evicts all bodies and returns the bytes freed.
    pub fn drop_all(&self) -> usize {
        let before = self.bytes();
        self.0.bodies.invalidate_all();
        self.0.segments.clear();
        before.saturating_sub(self.bytes())
    }

    /// Applies pending evictions, which the cache otherwise does only when it is used.
    fn run_maintenance(&self) {
        // Pending only if another caller is already running the same maintenance.
        let _ = self.0.bodies.run_pending_tasks().now_or_never();
    }
}

impl PartialEq for BodyKey {
    fn eq(&self, other: &Self) -> bool {
        let Self { facts, interest, at, is_pretty } = self;
        Arc::ptr_eq(facts, &other.facts)
            && *at == other.at
            && *is_pretty == other.is_pretty
            && *interest == other.interest
    }
}

impl Eq for BodyKey {}

impl Hash for BodyKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        Arc::as_ptr(&self.facts).hash(state);
        (&self.interest, self.at.get(), self.is_pretty).hash(state);
    }
}

pub use crate::compat::mirror_body_cache::*;
