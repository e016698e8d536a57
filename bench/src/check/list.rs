//! List verification: a list at revision R must contain exactly the collection's state at R, in key order.

use weir_core::ResourceVersion;

use super::{ExpectedState, Violation};
use crate::collection::Scope;
use crate::decode::DecodedList;

/// The revisions acceptable for a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Any, as with resourceVersion=0.
    Any,
    /// At least this revision, which was acknowledged before the request.
    AtLeast(ResourceVersion),
    /// Exactly this revision.
    Exactly(ResourceVersion),
}

impl ExpectedState {
    /// Verifies a complete list, with its pages concatenated. In a list that is older than the initial read,
    /// the objects that have changed in between are unknown, and are skipped.
    pub(crate) fn check_list(
        &self,
        list: &DecodedList,
        scope: &Scope,
        freshness: Freshness,
    ) -> Result<(), Violation> {
        let at = list.rv;
        match freshness {
            Freshness::AtLeast(known) if at < known => return Err(Violation::Stale { at, known }),
            Freshness::Exactly(requested) if at != requested => {
                return Err(Violation::NotExact { at, asked: requested });
            }
            Freshness::Any | Freshness::AtLeast(_) | Freshness::Exactly(_) => {}
        }
        if let Some(item) = list.items.iter().find(|item| item.rv > at) {
            return Err(Violation::Newer { at, key: item.key.clone(), rv: item.rv });
        }
        let pairs = list.items.windows(2);
        if let Some([_, second]) = pairs.into_iter().find(|pair| pair[0].key.as_str() >= pair[1].key.as_str())
        {
            return Err(Violation::Order { at, key: second.key.clone() });
        }
        self.check_content(list, scope)
    }

    /// Compares the list with the expected objects. Both are in key order.
    fn check_content(&self, list: &DecodedList, scope: &Scope) -> Result<(), Violation> {
        let at = list.rv;
        let is_verified =
            |key| self.kind().is_own(key) && !self.excluded.contains(key) && self.is_known_at(key, at);
        let mut items = list.items.iter().filter(|item| is_verified(&item.key)).peekable();
        for (key, history) in self.within(scope).filter(|(key, _)| self.is_known_at(key, at)) {
            let missing = || Violation::Lacking { at, key: key.clone() };
            let item = items.next().ok_or_else(missing)?;
            if item.key.as_str() > key.as_str() {
                return Err(missing());
            }
            if item.key.as_str() < key.as_str() {
                return Err(self.unexpected_item(&item.key, at));
            }
            let expected = history.version_at(at);
            // A write after the initial list may be unrecorded: one by another program, or one whose response was lost.
            let is_unrecorded = item.rv > expected.max(self.listed_at());
            if item.rv != expected && !is_unrecorded {
                return Err(Violation::Content { at, key: key.clone(), got: item.rv, wanted: expected });
            }
        }
        items.next().map_or(Ok(()), |item| Err(self.unexpected_item(&item.key, at)))
    }

    fn unexpected_item(&self, key: &weir_core::ObjectKey, at: ResourceVersion) -> Violation {
        let exists = self.within(&Scope::All).any(|(known, _)| known == key);
        if exists {
            Violation::OutOfScope { key: key.clone() }
        } else {
            Violation::Invented { at, key: key.clone() }
        }
    }
}
