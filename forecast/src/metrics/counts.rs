//! The sums of a scrape's series, by resource.

use std::collections::{BTreeMap, BTreeSet};

use super::names::{plural_of, resource_of};
use super::sample::Sample;

/// A sum over the series of one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Counter {
    /// Events sent to watchers, with initial events and bookmarks.
    Events,
    EventBytes,
    /// Objects that the watch cache has considered for the start of a watch, before the watch's selectors.
    InitialEvents,
    StreamingLists,
    /// Changes of objects, however many watchers each has.
    Changes,
    /// Listed objects. From 1.37 on, the second counter includes the first.
    ListedFromCache,
    ListedFromStorage,
    /// Objects that lists have read from etcd, before their selectors.
    Scanned,
    /// Changes that the apiserver has got from etcd. Without a watch cache, each watch gets its own.
    Decoded,
    /// The objects in etcd, as of the last minute.
    Objects,
    /// Watches that have ended or are open.
    Watches,
    /// The open watches that select one object. An ended watch has the scope of its route, and so is not told apart.
    NamedWatches,
    Lists,
    /// Lists that the watch cache has served. The second counter replaces the first from 1.37 on.
    CacheLists,
    StorageListsFromCache,
    /// Those of them that were consistent.
    ConsistentLists,
    /// Gets, and all requests of no other counter.
    Gets,
    Writes,
    Tokens,
    Reviews,
}

/// Sums by the [name](super::names) of a resource.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts(BTreeMap<String, BTreeMap<Counter, f64>>);

impl Counts {
    pub(super) fn get(&self, resource: &str, counter: Counter) -> f64 {
        self.0.get(resource).and_then(|sums| sums.get(&counter)).copied().unwrap_or_default()
    }

    /// The share of a resource's watches that a counter has.
    pub(super) fn share_of_watches(&self, resource: &str, counter: Counter) -> f64 {
        (self.get(resource, counter) / self.get(resource, Counter::Watches).max(1.0)).min(1.0)
    }

    pub(super) fn resources(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The growth of every sum.
    pub(super) fn since(&self, before: &Self) -> Self {
        let mut growth = self.clone();
        for (resource, sums) in &mut growth.0 {
            for (counter, sum) in sums {
                *sum = (*sum - before.get(resource, *counter)).max(0.0);
            }
        }
        growth
    }

    /// Moves the sums of each kind to its resource among those of `known`.
    pub(super) fn with_plurals(self, known: &Self) -> Self {
        let known: BTreeSet<String> = known.0.keys().cloned().collect();
        let mut renamed = Self::default();
        for (name, sums) in self.0 {
            let of_resource = renamed.0.entry(plural_of(&name, &known).unwrap_or(name)).or_default();
            for (counter, sum) in sums {
                *of_resource.entry(counter).or_default() += sum;
            }
        }
        renamed
    }

    /// Adds the sums of another apiserver, times `factor`. Every apiserver counts all changes and objects, so those
    /// count once.
    pub(super) fn merge(&mut self, other: &Self, factor: f64) {
        for (resource, sums) in &other.0 {
            let own = self.0.entry(resource.clone()).or_default();
            for (counter, sum) in sums {
                let total = own.entry(*counter).or_default();
                *total = match counter {
                    Counter::Changes | Counter::Objects => total.max(sum * factor),
                    _ => *total + sum * factor,
                };
            }
        }
    }

    pub(super) fn resource_count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn add(&mut self, counter: Counter, sample: &Sample<'_>) {
        *self.0.entry(resource_of(sample)).or_default().entry(counter).or_default() += sample.value;
    }

    pub(super) fn raise(&mut self, counter: Counter, sample: &Sample<'_>) {
        let count = self.0.entry(resource_of(sample)).or_default().entry(counter).or_default();
        *count = count.max(sample.value);
    }
}
