//! The whole bodies of `BodyCache::get_or_make`, which only outside programs call.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use moka::future::Cache;
use weir_core::ResourceVersion;
use weir_core::interest::Interest;
use weir_core::mirror::MirrorFacts;

/// The cache's capacity in bytes. An entry counts as the larger of its body and its key.
const MAX_BYTES: u64 = 64 << 20;
/// How long an unused body is cached.
const BODY_IDLE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(crate) struct Bodies(pub(crate) Cache<BodyKey, Body>);

/// A body's chunks. `None` if it cannot be shared.
pub(crate) type Body = Option<Arc<[Bytes]>>;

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
        u32::try_from(self.interest.estimated_bytes()).unwrap_or(u32::MAX)
    }
}

impl Default for Bodies {
    fn default() -> Self {
        let weight = |key: &BodyKey, body: &Body| {
            let bytes: usize = body.iter().flat_map(|body| body.iter()).map(Bytes::len).sum();
            u32::try_from(bytes).unwrap_or(u32::MAX).max(key.weight())
        };
        let bodies = Cache::builder().weigher(weight).max_capacity(MAX_BYTES).time_to_idle(BODY_IDLE_TIMEOUT);
        Self(bodies.build())
    }
}

impl Bodies {
    pub(crate) fn bytes(&self) -> usize {
        // Pending only if another caller is already applying the evictions.
        let _ = self.0.run_pending_tasks().now_or_never();
        usize::try_from(self.0.weighted_size()).unwrap_or_default()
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
