//! Indexes of keys by field or label value, for example to find the pods of one node without a full scan.
//!
//! An index is built on first use, one part for each chunk that is read. So a mirror pays only for the
//! selectors that its clients use, and writers never wait for a whole build.
//!
//! Values are stored as hashes, and every version in the window has an entry. A reader must still look up the
//! version at its revision and match it against the selector.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use weir_core::hash::fnv1a64;
use weir_core::interest::Interest;
use weir_core::{Object, ObjectKey};

use super::Store;
use super::chain::VersionChain;

/// The keys indexed per step under the write lock: about 0.3 ms. Lower in tests, whose stores are small.
const KEYS_PER_BUILD_STEP: usize = if cfg!(test) { 3 } else { 1_000 };
/// The most labels that get an index, first come first served; lists by other labels scan their scope. The
/// cost is 8 × 36 bytes per object, or twice that if all values differ. Fields need no bound: a resource has
/// at most a dozen.
const MAX_LABEL_INDEXES: usize = 8;
/// The size of an entry: 24 bytes, in B-tree nodes that are two thirds full.
const ENTRY_BYTES: usize = 36;
/// The cost of looking up a key, relative to scanning one in order.
const LOOKUP_COST: usize = 4;

/// The indexes of a store.
#[derive(Debug, Default)]
pub(super) struct Indexes(BTreeMap<Attribute, Index>);

/// An indexed field or label.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Attribute {
    /// A field, by its position in the resource's field table.
    Field(usize),
    Label(Box<str>),
}

#[derive(Debug)]
struct Index {
    /// (value hash, key) of every version in the window, for the keys indexed so far.
    entries: BTreeSet<(u64, ObjectKey)>,
    /// The number of entries per value. Not a hash table, which would rehash all at once under the lock.
    counts: BTreeMap<u64, usize>,
    progress: BuildProgress,
}

/// The build progress of an index, in key order.
#[derive(Debug)]
enum BuildProgress {
    UpTo(ObjectKey),
    Complete,
}

impl Store {
    /// Whether an interest needs an index that is missing or incomplete.
    pub fn lacks_index(&self, interest: &Interest) -> bool {
        self.content
            .as_ref()
            .is_some_and(|content| content.indexes.next_to_build(interest, content.keys.len()).is_some())
    }

    /// Builds the next part of the index that an interest needs.
    pub fn extend_index(&mut self, interest: &Interest) {
        if let Some(content) = &mut self.content
            && let Some(attribute) = content.indexes.next_to_build(interest, content.keys.len())
        {
            let mut index = content.indexes.0.remove(&attribute).unwrap_or_default();
            index.extend(&attribute, &content.keys);
            content.indexes.0.insert(attribute, index);
        }
    }
}

impl Indexes {
    /// Indexes a version that replaces `previous`. `key` is the store's own copy, which lives as long as the
    /// key has versions.
    pub(super) fn add_version(&mut self, key: &ObjectKey, object: &Object, previous: Option<&Arc<Object>>) {
        for (attribute, index) in &mut self.0 {
            let Some(value) = attribute.value_hash(object) else { continue };
            if index.covers(key)
                && previous.is_none_or(|previous| attribute.value_hash(previous) != Some(value))
            {
                index.insert(value, key);
            }
        }
    }

    /// Unindexes a version that was dropped from `chain`.
    pub(super) fn remove_version(&mut self, object: &Object, chain: &VersionChain) {
        for (attribute, index) in &mut self.0 {
            let Some(value) = attribute.value_hash(object) else { continue };
            if !chain.objects().any(|other| attribute.value_hash(other) == Some(value)) {
                index.remove(value, object.key());
            }
        }
    }

    /// The keys from `start` on, in order, whose objects may have the value that the interest requires.
    /// `None` if no index is faster than scanning all `key_count` keys.
    pub(super) fn find(
        &self,
        interest: &Interest,
        start: &str,
        key_count: usize,
    ) -> Option<impl Iterator<Item = &ObjectKey> + use<'_>> {
        let (index, value) = self.most_selective(interest, key_count)?;
        let entries = index.entries.range((value, ObjectKey::new("", start))..);
        Some(entries.take_while(move |(hash, _)| *hash == value).map(|(_, key)| key))
    }

    /// Panics unless each index holds exactly the versions of the keys that it covers.
    pub(super) fn check(&self, keys: &BTreeMap<ObjectKey, VersionChain>) {
        for (attribute, index) in &self.0 {
            let covered = keys.iter().filter(|(key, _)| index.covers(key));
            let versions = covered.flat_map(|(key, chain)| chain.objects().map(move |object| (key, object)));
            let entries: BTreeSet<_> = versions
                .filter_map(|(key, object)| Some((attribute.value_hash(object)?, key.clone())))
                .collect();
            assert_eq!(index.entries, entries, "the index of {attribute:?}");
            assert_eq!(index.counts.values().sum::<usize>(), entries.len(), "the index's counts");
        }
    }

    /// Accounted bytes.
    pub(super) fn bytes(&self) -> usize {
        self.0.values().map(|index| (index.entries.len() + index.counts.len()) * ENTRY_BYTES).sum()
    }

    /// The most selective complete index and the value hash to look up; `None` if none beats scanning `key_count`
    /// keys.
    fn most_selective(&self, interest: &Interest, key_count: usize) -> Option<(&Index, u64)> {
        let complete = Attribute::required(interest).filter_map(|(attribute, value)| {
            let index = self.0.get(&attribute).filter(|index| index.is_complete())?;
            Some((index.counts.get(&value).copied().unwrap_or_default(), index, value))
        });
        let (count, index, value) = complete.min_by_key(|(count, ..)| *count)?;
        (count * LOOKUP_COST <= key_count).then_some((index, value))
    }

    /// The index to build next for an interest that no index serves yet.
    fn next_to_build(&self, interest: &Interest, key_count: usize) -> Option<Attribute> {
        if interest.scope.name.is_some() || self.most_selective(interest, key_count).is_some() {
            return None;
        }
        let is_below_limit =
            self.0.keys().filter(|attribute| attribute.is_label()).count() < MAX_LABEL_INDEXES;
        Attribute::required(interest).map(|(attribute, _)| attribute).find(|attribute| {
            match self.0.get(attribute) {
                Some(index) => !index.is_complete(),
                // A namespace is already a narrow scope, and one tenant must not use up the label indexes.
                None => !attribute.is_label() || is_below_limit && interest.scope.namespace.is_none(),
            }
        })
    }
}

impl Attribute {
    /// The attributes for which an interest requires an exact value, each with that value's hash.
    fn required(interest: &Interest) -> impl Iterator<Item = (Self, u64)> {
        let fields = interest.exact_fields().map(|(field, value)| (Self::Field(field), &**value));
        let labels = interest.labels.requirements().iter();
        let labels =
            labels.filter_map(|label| label.exact().map(|value| (Self::Label(label.key().into()), value)));
        fields.chain(labels).map(|(attribute, value)| (attribute, fnv1a64(value.as_bytes())))
    }

    /// The hash of an object's value; `None` if the object lacks the label.
    fn value_hash(&self, object: &Object) -> Option<u64> {
        let value = match self {
            Self::Field(field) => object.field(*field),
            Self::Label(key) => object.label(key)?,
        };
        Some(fnv1a64(value.as_bytes()))
    }

    fn is_label(&self) -> bool {
        matches!(self, Self::Label(_))
    }
}

impl Default for Index {
    fn default() -> Self {
        let progress = BuildProgress::UpTo(ObjectKey::new("", ""));
        Self { entries: BTreeSet::new(), counts: BTreeMap::new(), progress }
    }
}

impl Index {
    fn is_complete(&self) -> bool {
        matches!(self.progress, BuildProgress::Complete)
    }

    fn covers(&self, key: &ObjectKey) -> bool {
        match &self.progress {
            BuildProgress::UpTo(last) => key <= last,
            BuildProgress::Complete => true,
        }
    }

    fn extend(&mut self, attribute: &Attribute, keys: &BTreeMap<ObjectKey, VersionChain>) {
        let BuildProgress::UpTo(last) = std::mem::replace(&mut self.progress, BuildProgress::Complete) else {
            return;
        };
        let remaining = (Bound::Excluded(last), Bound::Unbounded);
        for (indexed, (key, chain)) in keys.range(remaining).enumerate() {
            for value in chain.objects().filter_map(|object| attribute.value_hash(object)) {
                self.insert(value, key);
            }
            if indexed + 1 == KEYS_PER_BUILD_STEP {
                self.progress = BuildProgress::UpTo(key.clone());
                return;
            }
        }
    }

    fn insert(&mut self, value: u64, key: &ObjectKey) {
        if self.entries.insert((value, key.clone())) {
            *self.counts.entry(value).or_default() += 1;
        }
    }

    fn remove(&mut self, value: u64, key: &ObjectKey) {
        if !self.entries.remove(&(value, key.clone())) {
            return;
        }
        if let Some(count) = self.counts.get_mut(&value) {
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&value);
            }
        }
    }
}

#[cfg(test)]
mod tests;
