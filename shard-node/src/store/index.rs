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
use super::chain::Chain;

/// The keys indexed per step under the write lock: about 0.3 ms. Lower in tests, whose stores are small.
const MADE_AT_ONCE: usize = if cfg!(test) { 3 } else { 1_000 };
/// The most labels that get an index, first come first served; lists by other labels scan their scope. The
/// cost is 8 × 36 bytes per object, or twice that if all values differ. Fields need no bound: a resource has
/// at most a dozen.
const MAX_LABELS: usize = 8;
/// The size of an entry: 24 bytes, in B-tree nodes that are two thirds full.
const ENTRY_BYTES: usize = 36;
/// The cost of looking up a key, relative to scanning one in order.
const LOOKED_UP: usize = 4;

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
    made: Made,
}

/// The build progress of an index, in key order.
#[derive(Debug)]
enum Made {
    UpTo(ObjectKey),
    Whole,
}

// === impl Store ===

impl Store {
    /// Whether an interest needs an index that is missing or incomplete.
    pub fn lacks_index(&self, interest: &Interest) -> bool {
        self.held.as_ref().is_some_and(|held| held.indexes.lacking(interest, held.keys.len()).is_some())
    }

    /// Builds the next part of the index that an interest needs.
    pub fn extend_index(&mut self, interest: &Interest) {
        if let Some(held) = &mut self.held
            && let Some(attribute) = held.indexes.lacking(interest, held.keys.len())
        {
            let mut index = held.indexes.0.remove(&attribute).unwrap_or_default();
            index.extend(&attribute, &held.keys);
            held.indexes.0.insert(attribute, index);
        }
    }
}

// === impl Indexes ===

impl Indexes {
    /// Indexes a version that replaces `previous`. `key` is the store's own copy, which lives as long as the
    /// key has versions.
    pub(super) fn add(&mut self, (key, object): (&ObjectKey, &Object), previous: Option<&Arc<Object>>) {
        for (attribute, index) in &mut self.0 {
            let Some(value) = attribute.of(object) else { continue };
            if index.covers(key) && previous.is_none_or(|previous| attribute.of(previous) != Some(value)) {
                index.insert(value, key);
            }
        }
    }

    /// Unindexes a version that was dropped from `chain`.
    pub(super) fn forget(&mut self, object: &Object, chain: &Chain) {
        for (attribute, index) in &mut self.0 {
            let Some(value) = attribute.of(object) else { continue };
            if !chain.objects().any(|other| attribute.of(other) == Some(value)) {
                index.remove(value, object.key());
            }
        }
    }

    /// The keys from `start` on, in order, whose objects may have the value that the interest requires.
    /// `None` if no index is faster than scanning all `keys` keys.
    pub(super) fn find(
        &self,
        interest: &Interest,
        start: &str,
        keys: usize,
    ) -> Option<impl Iterator<Item = &ObjectKey> + use<'_>> {
        let (index, value) = self.narrowest(interest, keys)?;
        let found = index.entries.range((value, ObjectKey::new("", start))..);
        Some(found.take_while(move |(of, _)| *of == value).map(|(_, key)| key))
    }

    /// Panics unless each index holds exactly the versions of the keys that it covers.
    pub(super) fn check(&self, keys: &BTreeMap<ObjectKey, Chain>) {
        for (attribute, index) in &self.0 {
            let made = keys.iter().filter(|(key, _)| index.covers(key));
            let versions = made.flat_map(|(key, chain)| chain.objects().map(move |object| (key, object)));
            let entries: BTreeSet<_> =
                versions.filter_map(|(key, object)| Some((attribute.of(object)?, key.clone()))).collect();
            assert_eq!(index.entries, entries, "the index of {attribute:?}");
            assert_eq!(index.counts.values().sum::<usize>(), entries.len(), "the index's counts");
        }
    }

    /// Accounted bytes.
    pub(super) fn bytes(&self) -> usize {
        self.0.values().map(|index| (index.entries.len() + index.counts.len()) * ENTRY_BYTES).sum()
    }

    /// The most selective complete index and the value hash to look up; `None` if none beats scanning `keys`
    /// keys.
    fn narrowest(&self, interest: &Interest, keys: usize) -> Option<(&Index, u64)> {
        let whole = Attribute::required(interest).filter_map(|(attribute, value)| {
            let index = self.0.get(&attribute).filter(|index| index.is_whole())?;
            Some((index.counts.get(&value).copied().unwrap_or_default(), index, value))
        });
        let (count, index, value) = whole.min_by_key(|(count, ..)| *count)?;
        (count * LOOKED_UP <= keys).then_some((index, value))
    }

    /// The index to build next for an interest that no index serves yet.
    fn lacking(&self, interest: &Interest, keys: usize) -> Option<Attribute> {
        if interest.scope.name.is_some() || self.narrowest(interest, keys).is_some() {
            return None;
        }
        let has_room = self.0.keys().filter(|attribute| attribute.is_label()).count() < MAX_LABELS;
        Attribute::required(interest).map(|(attribute, _)| attribute).find(|attribute| {
            match self.0.get(attribute) {
                Some(index) => !index.is_whole(),
                // A namespace is already a narrow scope, and one tenant must not use up the label indexes.
                None => !attribute.is_label() || has_room && interest.scope.namespace.is_none(),
            }
        })
    }
}

// === impl Attribute ===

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
    fn of(&self, object: &Object) -> Option<u64> {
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

// === impl Index ===

impl Default for Index {
    fn default() -> Self {
        let made = Made::UpTo(ObjectKey::new("", ""));
        Self { entries: BTreeSet::new(), counts: BTreeMap::new(), made }
    }
}

impl Index {
    fn is_whole(&self) -> bool {
        matches!(self.made, Made::Whole)
    }

    fn covers(&self, key: &ObjectKey) -> bool {
        match &self.made {
            Made::UpTo(last) => key <= last,
            Made::Whole => true,
        }
    }

    fn extend(&mut self, attribute: &Attribute, keys: &BTreeMap<ObjectKey, Chain>) {
        let Made::UpTo(last) = std::mem::replace(&mut self.made, Made::Whole) else { return };
        let behind = (Bound::Excluded(last), Bound::Unbounded);
        for (passed, (key, chain)) in keys.range(behind).enumerate() {
            for value in chain.objects().filter_map(|object| attribute.of(object)) {
                self.insert(value, key);
            }
            if passed + 1 == MADE_AT_ONCE {
                self.made = Made::UpTo(key.clone());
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
