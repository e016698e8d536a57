//! Caches `remainingItemCount` between the pages of a list: the first page counts and later pages subtract.
//! Counting on every page would make pagination quadratic.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_core::ResourceVersion;

/// The maximum cached counts: 1,024 × about 200 bytes. An evicted count is recomputed.
const MAX_KEPT: usize = 1_024;

/// The remaining counts of paginated lists in progress.
#[derive(Debug, Default)]
pub struct RemainingCounts(Mutex<VecDeque<(PageStart, usize)>>);

/// The start of a list's next page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageStart {
    /// The revision of the list.
    pub at: ResourceVersion,
    /// The namespace listed, or all of them.
    pub namespace: Option<Arc<str>>,
    /// The lowest key that the next page may hold.
    pub from: Arc<str>,
}

// === impl RemainingCounts ===

impl RemainingCounts {
    /// The cached number of objects from `place` on.
    pub fn get(&self, place: &PageStart) -> Option<usize> {
        self.0.lock().iter().find(|(known, _)| known == place).map(|(_, count)| *count)
    }

    /// Caches the number of objects from `place` on.
    pub fn insert(&self, place: PageStart, count: usize) {
        let mut kept = self.0.lock();
        kept.retain(|(known, _)| *known != place);
        if kept.len() == MAX_KEPT {
            kept.pop_front();
        }
        kept.push_back((place, count));
    }

    /// Evicts all counts, after a restore.
    pub fn clear(&self) {
        self.0.lock().clear();
    }
}

#[doc(hidden)]
pub use self::{PageStart as Place, RemainingCounts as Remaining};

#[cfg(test)]
mod tests {
    use super::*;

    fn place(at: u64, namespace: Option<&str>, from: &str) -> PageStart {
        PageStart { at: ResourceVersion::new(at), namespace: namespace.map(Arc::from), from: from.into() }
    }

    #[test]
    fn counts_are_keyed_by_revision_namespace_and_key_until_evicted() {
        let remaining = RemainingCounts::default();
        remaining.insert(place(5, None, "a/b\0"), 7);
        assert_eq!(remaining.get(&place(5, None, "a/b\0")), Some(7));
        for other in [place(6, None, "a/b\0"), place(5, Some("a"), "a/b\0"), place(5, None, "a/c\0")] {
            assert_eq!(remaining.get(&other), None, "{other:?}");
        }
        for number in 0..MAX_KEPT {
            remaining.insert(place(9, None, &number.to_string()), number);
        }
        assert_eq!(remaining.get(&place(5, None, "a/b\0")), None, "the oldest goes first");
        remaining.clear();
        assert_eq!(remaining.get(&place(9, None, "3")), None);
    }
}
