//! Keys by the value of a field or label: the pods of one node are found without a look at all others. An index is made
//! once somebody selects by its attribute, a part of it with each piece that is read, so a mirror pays only for what its clients
//! select by, and writers never wait for a whole one.
//!
//! Values stand here as hashes, and every version inside the window has its entry: whoever reads this way still takes the
//! version of its revision, and asks it whether it matches.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use weir_core::hash::fnv1a64;
use weir_core::interest::Interest;
use weir_core::{Object, ObjectKey};

use super::Store;
use super::chain::Chain;

/// Keys that an index goes on by in one step, under the lock that keeps writers out: about 0.3 ms. Few in tests, whose stores
/// are small.
const MADE_AT_ONCE: usize = if cfg!(test) { 3 } else { 1_000 };
/// Labels that get an index, first come first served; lists by others pass all keys of their scope. 8 × 36 bytes an object, and
/// twice that where no two have the same value. Fields need no bound: a kind has a dozen at most.
const MAX_LABELS: usize = 8;
/// What an entry takes: 24 bytes, in nodes of a tree that are two thirds full.
const ENTRY_BYTES: usize = 36;
/// How much dearer a key is that has to be looked up than one that is passed in order.
const LOOKED_UP: usize = 4;

/// The indexes of a store.
#[derive(Debug, Default)]
pub(super) struct Indexes(BTreeMap<Attribute, Index>);

/// What objects are selected by.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Attribute {
    /// By its number in the resource's table.
    Field(usize),
    Label(Box<str>),
}

#[derive(Debug)]
struct Index {
    /// (hash of the value, key) of every version inside the window, as far as the index is made.
    entries: BTreeSet<(u64, ObjectKey)>,
    /// How many entries a value has. A hash table would grow all at once, under the lock.
    counts: BTreeMap<u64, usize>,
    made: Made,
}

/// How far an index is made, in the order of keys.
#[derive(Debug)]
enum Made {
    UpTo(ObjectKey),
    Whole,
}

// === impl Store ===

impl Store {
    /// Whether an interest selects by something whose index is not whole yet.
    pub fn lacks_index(&self, interest: &Interest) -> bool {
        self.held.as_ref().is_some_and(|held| held.indexes.lacking(interest, held.keys.len()).is_some())
    }

    /// Goes on with that index.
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
    /// A version has come, in place of `previous`. The key is the store's own, which lives as long as there are versions.
    pub(super) fn add(&mut self, (key, object): (&ObjectKey, &Object), previous: Option<&Arc<Object>>) {
        for (attribute, index) in &mut self.0 {
            let Some(value) = attribute.of(object) else { continue };
            if index.covers(key) && previous.is_none_or(|previous| attribute.of(previous) != Some(value)) {
                index.insert(value, key);
            }
        }
    }

    /// A version has left the chain of its key.
    pub(super) fn forget(&mut self, object: &Object, chain: &Chain) {
        for (attribute, index) in &mut self.0 {
            let Some(value) = attribute.of(object) else { continue };
            if !chain.objects().any(|other| attribute.of(other) == Some(value)) {
                index.remove(value, object.key());
            }
        }
    }

    /// The keys from the one on of which `start` is the text, in order, whose objects may have the value that the interest
    /// requires. `None` where all of so many keys are passed sooner than these are looked up.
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

    /// Panics if an index does not hold exactly the versions of the keys up to where it is made.
    pub(super) fn check(&self, keys: &BTreeMap<ObjectKey, Chain>) {
        for (attribute, index) in &self.0 {
            let made = keys.iter().filter(|(key, _)| index.covers(key));
            let versions = made.flat_map(|(key, chain)| chain.objects().map(move |object| (key, object)));
            let entries: BTreeSet<_> =
                versions.filter_map(|(key, object)| Some((attribute.of(object)?, key.clone()))).collect();
            assert_eq!(index.entries, entries, "the index of {attribute:?}");
            assert_eq!(index.counts.values().sum::<usize>(), entries.len(), "its counts");
        }
    }

    /// Accounted bytes.
    pub(super) fn bytes(&self) -> usize {
        self.0.values().map(|index| (index.entries.len() + index.counts.len()) * ENTRY_BYTES).sum()
    }

    /// The index that leaves the fewest of so many keys, and the value there; `None` where none leaves few.
    fn narrowest(&self, interest: &Interest, keys: usize) -> Option<(&Index, u64)> {
        let whole = Attribute::required(interest).filter_map(|(attribute, value)| {
            let index = self.0.get(&attribute).filter(|index| index.is_whole())?;
            Some((index.counts.get(&value).copied().unwrap_or_default(), index, value))
        });
        let (count, index, value) = whole.min_by_key(|(count, ..)| *count)?;
        (count * LOOKED_UP <= keys).then_some((index, value))
    }

    /// Which index is to be made next for an interest that none serves.
    fn lacking(&self, interest: &Interest, keys: usize) -> Option<Attribute> {
        if interest.scope.name.is_some() || self.narrowest(interest, keys).is_some() {
            return None;
        }
        let has_room = self.0.keys().filter(|attribute| attribute.is_label()).count() < MAX_LABELS;
        Attribute::required(interest).map(|(attribute, _)| attribute).find(|attribute| {
            match self.0.get(attribute) {
                Some(index) => !index.is_whole(),
                // A namespace is narrow already, and its tenant is not to use up the indexes of all.
                None => !attribute.is_label() || has_room && interest.scope.namespace.is_none(),
            }
        })
    }
}

// === impl Attribute ===

impl Attribute {
    /// Those of which an interest requires one value, each with the hash of that.
    fn required(interest: &Interest) -> impl Iterator<Item = (Self, u64)> {
        let fields = interest.exact_fields().map(|(field, value)| (Self::Field(field), &**value));
        let labels = interest.labels.requirements().iter();
        let labels =
            labels.filter_map(|label| label.exact().map(|value| (Self::Label(label.key().into()), value)));
        fields.chain(labels).map(|(attribute, value)| (attribute, fnv1a64(value.as_bytes())))
    }

    /// The hash of an object's value; `None` where it lacks the label.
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
