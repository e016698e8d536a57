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
use super::waiters::Topic;

/// 32 scopes × 1,000 entries (one may have 5,000) × ~150 bytes ≈ 5 MB. Callers for other scopes wait for a
/// list.
const KEPT: usize = 32;

/// The cached scopes of one revision.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    revision: ResourceVersion,
    contents: HashMap<Topic, Arc<ScopeContent>>,
}

// === impl Recent ===

impl Recent {
    /// Records upstream's revision, and clears the cache if it is newer.
    pub(crate) fn seen(&mut self, revision: ResourceVersion) {
        if revision > self.revision {
            *self = Self { revision, contents: HashMap::new() };
        }
    }

    /// Caches a response. Skips digests, which can change without a new revision, and single objects, which
    /// cost no more to read than the revision.
    pub(crate) fn keep(&mut self, topic: &Topic, content: &Arc<ScopeContent>) {
        self.seen(content.revision());
        let is_worth_it = matches!(topic, Topic::Scope(_, Detail::Metadata)) && !topic.is_named();
        if is_worth_it && content.revision() == self.revision && self.contents.len() < KEPT {
            self.contents.insert(topic.clone(), content.clone());
        }
    }

    pub(crate) fn has(&self, topic: &Topic) -> bool {
        self.contents.contains_key(topic)
    }

    /// Returns the cached scopes if `revision` confirms them. Otherwise evicts them, so they are not probed
    /// again.
    pub(crate) fn confirm(
        &mut self,
        revision: Option<ResourceVersion>,
    ) -> &HashMap<Topic, Arc<ScopeContent>> {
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

    fn kept(detail: Detail, at: u64) -> Recent {
        let mut recent = Recent::default();
        recent.seen(rv(7));
        recent.keep(
            &Topic::Scope(Scope::default(), detail),
            &Arc::new(ScopeContent::whole(rv(at), Vec::new())),
        );
        recent
    }

    #[test]
    fn only_the_same_revision_confirms_a_cached_scope() {
        for (answer, holding) in [(Some(7), 1), (Some(8), 0), (Some(6), 0), (None, 0)] {
            assert_eq!(kept(Detail::Metadata, 7).confirm(answer.map(rv)).len(), holding, "{answer:?}");
        }
    }

    #[test]
    fn digests_and_outdated_content_are_not_cached() {
        assert!(kept(Detail::Bytes, 7).confirm(Some(rv(7))).is_empty());
        assert!(kept(Detail::Metadata, 6).confirm(Some(rv(7))).is_empty());
        let mut recent = kept(Detail::Metadata, 7);
        recent.seen(rv(8));
        assert!(recent.confirm(Some(rv(8))).is_empty());
    }
}
