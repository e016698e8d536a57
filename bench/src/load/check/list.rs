//! List verification: a list at revision R must contain exactly the collection's state at R, in key order.

use weir_core::ResourceVersion;

use super::{Truth, Wrong};
use crate::load::collection::Scope;
use crate::load::decode::ListRead;

/// The revisions acceptable for a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Any, as with resourceVersion=0.
    Any,
    /// At least this revision, which was acknowledged before the request.
    AtLeast(ResourceVersion),
    /// Exactly this revision.
    Exactly(ResourceVersion),
}

// === impl Truth ===

impl Truth {
    /// Verifies a complete list, with its pages concatenated. A list older than the initial read is checked
    /// only for freshness and internal consistency, because the state at that time is unknown.
    pub fn check_list(&self, list: &ListRead, scope: &Scope, freshness: Freshness) -> Result<(), Wrong> {
        let at = list.rv;
        match freshness {
            Freshness::AtLeast(known) if at < known => return Err(Wrong::Stale { at, known }),
            Freshness::Exactly(asked) if at != asked => return Err(Wrong::NotExact { at, asked }),
            Freshness::Any | Freshness::AtLeast(_) | Freshness::Exactly(_) => {}
        }
        if let Some(item) = list.items.iter().find(|item| item.rv > at) {
            return Err(Wrong::Newer { at, key: item.key.clone(), rv: item.rv });
        }
        let pairs = list.items.windows(2);
        if let Some([_, second]) = pairs.into_iter().find(|pair| pair[0].key.as_str() >= pair[1].key.as_str())
        {
            return Err(Wrong::Order { at, key: second.key.clone() });
        }
        if at < self.from() { Ok(()) } else { self.check_content(list, scope) }
    }

    /// Compares the list with the expected objects. Both are in key order.
    fn check_content(&self, list: &ListRead, scope: &Scope) -> Result<(), Wrong> {
        let at = list.rv;
        let is_judged = |key| self.kind().is_own(key) && !self.is_forgotten(key);
        let mut items = list.items.iter().filter(|item| is_judged(&item.key)).peekable();
        for (key, known) in self.within(scope) {
            let lacking = || Wrong::Lacking { at, key: key.clone() };
            let item = items.next().ok_or_else(lacking)?;
            if item.key.as_str() > key.as_str() {
                return Err(lacking());
            }
            if item.key.as_str() < key.as_str() {
                return Err(self.not_asked_for(&item.key, at));
            }
            let wanted = known.version_at(at);
            // A newer item (up to the list's revision) comes from an unrecorded write: one by another
            // program, or one whose response was lost.
            if item.rv < wanted {
                return Err(Wrong::Content { at, key: key.clone(), got: item.rv, wanted });
            }
        }
        items.next().map_or(Ok(()), |item| Err(self.not_asked_for(&item.key, at)))
    }

    fn not_asked_for(&self, key: &weir_core::ObjectKey, at: ResourceVersion) -> Wrong {
        let exists = self.within(&Scope::All).any(|(known, _)| known == key);
        if exists { Wrong::OutOfScope { key: key.clone() } } else { Wrong::Invented { at, key: key.clone() } }
    }
}
