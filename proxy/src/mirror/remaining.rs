//! Caches `remainingItemCount` between the pages of a list: the first page counts and later pages subtract.
//! Counting on every page would make pagination quadratic.

use std::num::NonZeroUsize;
use std::sync::Arc;

use lru::LruCache;
use parking_lot::Mutex;
use weir_core::{History, ResourceVersion};

/// The maximum cached counts: 1,024 × about 200 bytes. An evicted count is recomputed.
const MAX_COUNTS: NonZeroUsize = NonZeroUsize::new(1_024).expect("not zero");

/// The remaining counts of paginated lists in progress.
#[derive(Debug)]
pub(crate) struct RemainingCounts(Mutex<LruCache<(History, PageStart), usize>>);

/// The start of a list's next page.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PageStart {
    /// The revision of the list.
    pub(crate) at: ResourceVersion,
    /// The namespace listed, or all of them.
    pub(crate) namespace: Option<Arc<str>>,
    /// The lowest key that the next page may hold.
    pub(crate) from: Arc<str>,
}

impl Default for RemainingCounts {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(MAX_COUNTS)))
    }
}

impl RemainingCounts {
    /// The cached number of objects from `start` on.
    pub(crate) fn get(&self, history: History, start: PageStart) -> Option<usize> {
        self.0.lock().peek(&(history, start)).copied()
    }

    pub(crate) fn insert(&self, history: History, start: PageStart, count: usize) {
        self.0.lock().put((history, start), count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(at: u64, namespace: Option<&str>, from: &str) -> PageStart {
        PageStart { at: ResourceVersion::new(at), namespace: namespace.map(Arc::from), from: from.into() }
    }

    #[test]
    fn counts_are_keyed_by_revision_namespace_and_key_until_evicted() {
        let remaining = RemainingCounts::default();
        remaining.insert(History::FIRST, start(5, None, "a/b\0"), 7);
        assert_eq!(remaining.get(History::FIRST, start(5, None, "a/b\0")), Some(7));
        assert_eq!(remaining.get(History::FIRST.next(), start(5, None, "a/b\0")), None);
        for other in [start(6, None, "a/b\0"), start(5, Some("a"), "a/b\0"), start(5, None, "a/c\0")] {
            assert_eq!(remaining.get(History::FIRST, other.clone()), None, "{other:?}");
        }
        for number in 0..MAX_COUNTS.get() {
            remaining.insert(History::FIRST, start(9, None, &number.to_string()), number);
        }
        assert_eq!(remaining.get(History::FIRST, start(5, None, "a/b\0")), None, "the oldest goes first");
    }
}
