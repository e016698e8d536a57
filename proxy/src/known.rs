//! A bounded map with approximate LRU eviction, in two generations.
//!
//! When the young generation is full, it replaces the old one. A lookup moves its entry to the young
//! generation. So the most recently used half of the capacity is always kept, at the cost of two lookups and
//! no clock.

use std::collections::HashMap;
use std::hash::Hash;

/// A bounded map that evicts entries that were not recently used.
#[derive(Debug)]
pub(crate) struct Known<K, T> {
    max_young: usize,
    young: HashMap<K, T>,
    old: HashMap<K, T>,
}

// === impl Known ===

impl<K: Eq + Hash, T> Known<K, T> {
    /// Creates an empty map for at most `max` entries.
    pub(crate) fn new(max: usize) -> Self {
        Self { max_young: max / 2, young: HashMap::new(), old: HashMap::new() }
    }

    /// Looks up an entry and marks it as recently used.
    pub(crate) fn find(&mut self, name: &K) -> Option<&mut T> {
        if let Some((name, value)) = self.old.remove_entry(name) {
            self.make_room();
            self.young.insert(name, value);
        }
        self.young.get_mut(name)
    }

    /// Looks up an entry, inserting it if it is missing.
    pub(crate) fn get_or_insert(&mut self, name: K, first: impl FnOnce() -> T) -> &mut T {
        if self.find(&name).is_none() {
            self.make_room();
        }
        self.young.entry(name).or_insert_with(first)
    }

    fn make_room(&mut self) {
        if self.young.len() >= self.max_young {
            self.old = std::mem::take(&mut self.young);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_is_bounded_and_recently_used_entries_stay() {
        let mut known = Known::new(10);
        known.get_or_insert(0, || 0);
        for client in 1..1_000 {
            *known.get_or_insert(client, || 0) += client;
            assert!(known.young.len() + known.old.len() <= 10);
            assert!(known.find(&0).is_some(), "a constantly used entry stays");
            assert_eq!(known.find(&client), Some(&mut client.clone()));
        }
        assert_eq!(known.find(&500), None);
    }
}
