//! Caches the content of scopes at the newest known revision.
//!
//! A scope is listed at most ten times a second. A caller that arrives in between can use the cached content
//! if a later probe finds upstream still at that revision, because then nothing was written.
//!
//! An entry's age proves nothing. The cache belongs to one connection, since another may serve another
//! history.

use std::collections::HashMap;
use std::sync::Arc;

use weir_core::ResourceVersion;

use super::scope::{Detail, ScopeContent};
use super::waiters::ProbeTopic;

/// 32 scopes × 1,000 entries (one may have 5,000) × ~150 bytes ≈ 5 MB. Callers for other scopes wait for a
/// list.
const MAX_CACHED_SCOPES: usize = 32;

/// The cached scopes of one revision.
#[derive(Debug, Default)]
pub(crate) struct ScopeCache {
    revision: ResourceVersion,
    contents: HashMap<ProbeTopic, Arc<ScopeContent>>,
}

impl ScopeCache {
    /// Records upstream's revision, and clears the cache if it is newer.
    pub(crate) fn on_revision(&mut self, revision: ResourceVersion) {
        if revision > self.revision {
            *self = Self { revision, contents: HashMap::new() };
        }
    }

    /// Caches a response. Skips digests, which can change without a new revision, and single objects, which
    /// cost no more to read than the revision.
    pub(crate) fn insert(&mut self, topic: &ProbeTopic, content: &Arc<ScopeContent>) {
        self.on_revision(content.revision());
        let is_cacheable = matches!(topic, ProbeTopic::Scope(_, Detail::Metadata)) && !topic.is_named();
        if is_cacheable && content.revision() == self.revision && self.contents.len() < MAX_CACHED_SCOPES {
            self.contents.insert(topic.clone(), content.clone());
        }
    }

    pub(crate) fn contains(&self, topic: &ProbeTopic) -> bool {
        self.contents.contains_key(topic)
    }

    /// Returns the cached scopes if `revision` confirms them. Otherwise evicts them, so they are not probed
    /// again.
    pub(crate) fn confirm(
        &mut self,
        revision: Option<ResourceVersion>,
    ) -> &HashMap<ProbeTopic, Arc<ScopeContent>> {
        if revision != Some(self.revision) {
            self.contents.clear();
        }
        &self.contents
    }
}

#[cfg(test)]
mod tests {
    use weir_core::interest::Scope;

    use super::*;
    use crate::testing::rv;

    fn cache_with(detail: Detail, at: u64) -> ScopeCache {
        let mut cache = ScopeCache::default();
        cache.on_revision(rv(7));
        cache.insert(
            &ProbeTopic::Scope(Scope::default(), detail),
            &Arc::new(ScopeContent::whole(rv(at), Vec::new())),
        );
        cache
    }

    #[test]
    fn only_the_same_revision_confirms_a_cached_scope() {
        for (revision, expected) in [(Some(7), 1), (Some(8), 0), (Some(6), 0), (None, 0)] {
            assert_eq!(
                cache_with(Detail::Metadata, 7).confirm(revision.map(rv)).len(),
                expected,
                "{revision:?}"
            );
        }
    }

    #[test]
    fn digests_and_outdated_content_are_not_cached() {
        assert!(cache_with(Detail::Bytes, 7).confirm(Some(rv(7))).is_empty());
        assert!(cache_with(Detail::Metadata, 6).confirm(Some(rv(7))).is_empty());
        let mut cache = cache_with(Detail::Metadata, 7);
        cache.on_revision(rv(8));
        assert!(cache.confirm(Some(rv(8))).is_empty());
    }
}
