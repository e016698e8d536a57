//! What scopes held at the newest revision that is known. A scope is listed ten times a second at most; whoever comes in between
//! need not wait for that if upstream, asked after they came, is still at this revision: then nothing at all was written.
//!
//! It proves nothing by its age, and is of one connection: revisions of another one may be of another history.

use std::collections::HashMap;
use std::sync::Arc;

use weir_core::ResourceVersion;

use super::scope::{Detail, ScopeContent};
use super::waiting::Topic;

/// 32 scopes × 1,000 entries (one may have 5,000) × ~150 bytes ≈ 5 MB. Callers of others wait for their next list.
const KEPT: usize = 32;

/// Contents of one revision.
#[derive(Debug, Default)]
pub(super) struct Recent {
    revision: ResourceVersion,
    contents: HashMap<Topic, Arc<ScopeContent>>,
}

// === impl Recent ===

impl Recent {
    /// Upstream has come to this revision.
    pub(super) fn seen(&mut self, revision: ResourceVersion) {
        if revision > self.revision {
            *self = Self { revision, contents: HashMap::new() };
        }
    }

    /// Keeps an answer. Not one of bytes, which change without a revision, nor of one object, which costs no more than the revision.
    pub(super) fn keep(&mut self, topic: &Topic, content: &Arc<ScopeContent>) {
        self.seen(content.revision());
        let is_worth_it = matches!(topic, Topic::Scope(_, Detail::Metadata)) && !topic.is_named();
        if is_worth_it && content.revision() == self.revision && self.contents.len() < KEPT {
            self.contents.insert(topic.clone(), content.clone());
        }
    }

    pub(super) fn has(&self, topic: &Topic) -> bool {
        self.contents.contains_key(topic)
    }

    /// What still holds, by what upstream has answered about its revision. The rest is forgotten, and not asked about again.
    pub(super) fn confirm(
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
    fn only_its_own_revision_confirms_a_content() {
        for (answer, holding) in [(Some(7), 1), (Some(8), 0), (Some(6), 0), (None, 0)] {
            assert_eq!(kept(Detail::Metadata, 7).confirm(answer.map(rv)).len(), holding, "{answer:?}");
        }
    }

    #[test]
    fn bytes_and_what_was_overtaken_are_not_kept() {
        assert!(kept(Detail::Bytes, 7).confirm(Some(rv(7))).is_empty());
        assert!(kept(Detail::Metadata, 6).confirm(Some(rv(7))).is_empty());
        let mut recent = kept(Detail::Metadata, 7);
        recent.seen(rv(8));
        assert!(recent.confirm(Some(rv(8))).is_empty());
    }
}
