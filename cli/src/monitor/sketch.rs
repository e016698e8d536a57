//! Finds the most expensive keys of an unbounded stream in bounded memory.
//!
//! This is Space-Saving (Metwally, Agrawal and El Abbadi) with evictions in batches, which makes an update
//! cost constant time without a heap. A counted cost is never too high, and is too low by at most
//! 1/(capacity + 1) of the total. A key with a larger share is therefore always present.

use std::cmp::Reverse;
use std::collections::HashMap;

use crate::report::top::Usage;

/// The usage of at most `2 * capacity` keys, each with a value.
#[derive(Clone, Debug)]
pub(super) struct Sketch<V> {
    capacity: usize,
    entries: HashMap<u64, Entry<V>>,
    /// The highest cost that an absent key can have.
    floor: u64,
}

/// A key that is being counted.
#[derive(Clone, Debug)]
pub(super) struct Entry<V> {
    pub(super) value: V,
    /// The usage since the key was inserted.
    pub(super) usage: Usage,
    /// The highest cost that it can have had before.
    pub(super) uncounted: u64,
}

impl<V> Sketch<V> {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, entries: HashMap::new(), floor: 0 }
    }

    /// Adds usage to a key, and returns its value. `new` creates the value of an absent key.
    pub(super) fn add(&mut self, key: u64, usage: Usage, new: impl FnOnce() -> V) -> &mut V {
        if self.entries.len() >= 2 * self.capacity && !self.entries.contains_key(&key) {
            self.evict();
        }
        let uncounted = self.floor;
        let entry = self.entries.entry(key);
        let entry = entry.or_insert_with(|| Entry { value: new(), usage: Usage::default(), uncounted });
        entry.usage += usage;
        &mut entry.value
    }

    /// Adds the sketch of another stream, and keeps the keys of both.
    pub(super) fn merge(&mut self, mut other: Self, merge_values: impl Fn(&mut V, V)) {
        for (key, entry) in &mut self.entries {
            match other.entries.remove(key) {
                Some(theirs) => entry.absorb(theirs, &merge_values),
                None => entry.uncounted += other.floor,
            }
        }
        for (key, mut theirs) in other.entries {
            theirs.uncounted += self.floor;
            self.entries.insert(key, theirs);
        }
        self.floor += other.floor;
    }

    /// The value of a key, if it is being counted.
    pub(super) fn get(&self, key: u64) -> Option<&V> {
        self.entries.get(&key).map(|entry| &entry.value)
    }

    /// Moves each entry for which `new_key` returns a key, and adds up the entries that then share a key.
    pub(super) fn rekey(
        &mut self,
        new_key: impl Fn(&mut V) -> Option<u64>,
        merge_values: impl Fn(&mut V, V),
    ) {
        let moves =
            self.entries.iter_mut().filter_map(|(old, entry)| Some((*old, new_key(&mut entry.value)?)));
        for (old, new) in moves.collect::<Vec<_>>() {
            let Some(mut moved) = self.entries.remove(&old) else { continue };
            match self.entries.get_mut(&new) {
                Some(entry) => entry.absorb(moved, &merge_values),
                None => {
                    moved.uncounted += self.floor;
                    self.entries.insert(new, moved);
                }
            }
        }
    }

    /// The `count` entries with the highest counted cost, highest first.
    pub(super) fn into_top(self, count: usize) -> impl Iterator<Item = Entry<V>> {
        let mut entries: Vec<_> = self.entries.into_iter().collect();
        // The key breaks ties, so that equal entries do not change places from one report to the next.
        entries.sort_unstable_by_key(|(key, entry)| (Reverse(entry.usage.cost), *key));
        entries.into_iter().take(count).map(|(_, entry)| entry)
    }

    /// Keeps at most `capacity` entries: those that may have the highest cost.
    fn evict(&mut self) {
        let mut costs: Vec<_> = self.entries.values().map(Entry::max_cost).collect();
        let floor = *costs.select_nth_unstable_by_key(self.capacity, |cost| Reverse(*cost)).1;
        self.entries.retain(|_, entry| entry.max_cost() > floor);
        self.floor = floor;
    }
}

impl<V> Entry<V> {
    fn absorb(&mut self, other: Self, merge_values: impl Fn(&mut V, V)) {
        self.usage += other.usage;
        self.uncounted += other.uncounted;
        merge_values(&mut self.value, other.value);
    }

    fn max_cost(&self) -> u64 {
        self.usage.cost + self.uncounted
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const CAPACITY: usize = 16;

    /// The sketch of a stream with a few heavy keys among thousands. Adds the true costs to `exact`.
    fn sketch(random: &mut StdRng, exact: &mut HashMap<u64, u64>) -> Sketch<u64> {
        let mut sketch = Sketch::new(CAPACITY);
        let first_heavy = random.random_range(0..4);
        for step in 0..5_000 {
            // The heavy keys come late, when the sketch is full.
            let is_heavy = step > 2_000 && random.random_bool(0.6);
            let key = if is_heavy { first_heavy + step % 3 } else { random.random_range(0..2_000) };
            let cost = random.random_range(1..100);
            *exact.entry(key).or_default() += cost;
            sketch.add(key, Usage { cost, ..Usage::default() }, || key);
            assert!(sketch.entries.len() <= 2 * CAPACITY);
        }
        sketch
    }

    fn assert_bounds(sketch: &Sketch<u64>, exact: &HashMap<u64, u64>, seed: u64) {
        let max_error = exact.values().sum::<u64>() / (CAPACITY as u64 + 1);
        assert!((1..=max_error).contains(&sketch.floor), "seed {seed}");
        assert!(exact.values().any(|cost| *cost > max_error), "seed {seed}: no key is heavy");
        for (key, cost) in exact {
            let range = match sketch.entries.get(key) {
                Some(entry) => entry.usage.cost..=entry.max_cost(),
                None => 0..=sketch.floor,
            };
            assert!(range.contains(cost), "seed {seed}: key {key} costs {cost}, not {range:?}");
            assert!(range.end() - range.start() <= max_error, "seed {seed}: key {key}");
        }
    }

    #[test]
    fn true_costs_lie_within_the_bounds_before_and_after_a_merge() {
        for seed in 0..10 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut exact = HashMap::new();
            let mut merged = sketch(&mut random, &mut exact);
            assert_bounds(&merged, &exact, seed);
            merged.merge(sketch(&mut random, &mut exact), |ours, theirs| assert_eq!(*ours, theirs));
            assert_bounds(&merged, &exact, seed);
        }
    }

    #[test]
    fn few_keys_are_counted_exactly_and_ranked_by_cost() {
        let mut sketch = Sketch::new(2);
        for (key, cost) in [(1, 5), (2, 7), (3, 1), (4, 2), (1, 5)] {
            sketch.add(key, Usage { cost, ..Usage::default() }, || key);
        }
        let top: Vec<_> =
            sketch.into_top(3).map(|entry| (entry.value, entry.usage.cost, entry.uncounted)).collect();
        assert_eq!(top, [(1, 10, 0), (2, 7, 0), (4, 2, 0)]);
    }
}
