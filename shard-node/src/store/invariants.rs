//! Checks a store's invariants: its counters and indexes match its content. This scans everything, so it is
//! for tests and debugging, never for the request path.

use std::collections::BTreeSet;

use weir_core::message::list_item_bytes;

use super::{Store, StoreContent};

impl Store {
    /// Panics if an invariant is violated.
    pub fn check(&self) {
        if let Some(content) = &self.content {
            content.check_invariants();
            assert!(
                self.highest >= content.progress.position(),
                "the highest frontier is below the current one"
            );
        }
    }
}

impl StoreContent {
    fn check_invariants(&self) {
        let window = self.window();
        assert!(window.floor <= window.frontier, "{window:?}");
        let live: Vec<_> = self.keys.values().filter_map(|chain| chain.newest()).collect();
        assert_eq!(self.live_objects, live.len(), "live objects");
        let list_bytes: u64 = live.iter().map(|object| list_item_bytes(object)).sum();
        assert_eq!(self.list_bytes, list_bytes, "list bytes");
        assert_eq!(self.live_bytes, live.iter().map(|object| object.size()).sum::<usize>(), "live bytes");
        let versions =
            self.keys.iter().flat_map(|(key, chain)| chain.objects().map(move |object| (key, object)));
        let by_hash: BTreeSet<_> = versions.map(|(key, object)| (object.uid_hash(), key.clone())).collect();
        assert_eq!(self.by_hash, by_hash, "the hash index holds exactly the stored versions");
        for (key, chain) in &self.keys {
            assert!(!chain.is_empty(), "{key} has no version");
            assert!(chain.is_newest_first(), "{key} has versions out of order");
        }
        self.indexes.check(&self.keys);
        self.log.check_invariants(self.floor, window.frontier);
        let replaced = self.keys.values().map(|chain| chain.len() - 1).sum::<usize>();
        let tombstones = self.keys.values().filter(|chain| chain.newest().is_none()).count();
        assert!(
            replaced + tombstones <= 2 * self.log.len(),
            "replaced versions are dropped with their log entries"
        );
    }
}
