//! Indexes of keys by field or label value, for example to find the pods of one node without a full scan.
//!
//! An index is built on first use, one part for each chunk that is read. So a mirror pays only for the
//! selectors that its clients use, and writers never wait for a whole build.
//!
//! A read of one namespace builds label indexes of that namespace alone, so a tenant cannot use up the indexes of
//! another tenant or those of all namespaces.
//!
//! Values are stored as hashes, and every version in the window has an entry. A reader must still look up the
//! version at its revision and match it against the selector.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use weir_core::hash::fnv1a64;
use weir_core::interest::Interest;
use weir_core::{Object, ObjectKey};

use super::chain::VersionChain;
use super::{Store, StoreTime};

/// The keys indexed per step under the write lock: about 0.3 ms. Lower in tests, whose stores are small.
const KEYS_PER_BUILD_STEP: usize = if cfg!(test) { 3 } else { 1_000 };
/// The most labels that get an index of all namespaces, and the most in each namespace, first come first served;
/// lists by other labels scan their scope. An object is in one namespace, so it costs at most 2 × 8 × 36 bytes, or
/// twice that if all values differ. Fields need no bound: a resource has at most a dozen.
const MAX_LABEL_INDEXES: usize = 8;
/// A read that its namespace or an index narrows to this many keys builds no further index. Lower in tests.
const FEW_KEYS: usize = if cfg!(test) { 2 } else { 128 };
/// A label index is dropped if no read has used it for one whole interval.
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);
/// An allowance for an index without entries: its label, and its share of the maps that hold it.
const INDEX_BYTES: usize = 1_024;
/// The size of an entry: 24 bytes, in B-tree nodes that are two thirds full.
const ENTRY_BYTES: usize = 36;
/// The cost of looking up a key, relative to scanning one in order.
const LOOKUP_COST: usize = 4;

/// The indexes of a store.
#[derive(Debug, Default)]
pub(super) struct Indexes {
    cluster_wide: IndexSet,
    by_namespace: BTreeMap<Box<str>, IndexSet>,
    swept_at: StoreTime,
}

type IndexSet = BTreeMap<Attribute, Index>;
type Keys = BTreeMap<ObjectKey, VersionChain>;

/// Identifies an index.
struct IndexId<'a> {
    /// `None` for all namespaces.
    namespace: Option<&'a str>,
    attribute: Attribute,
}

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
    /// Whether a read has built or chosen the index since the last sweep.
    is_used: AtomicBool,
}

/// The build progress of an index, in key order.
#[derive(Debug)]
enum BuildProgress {
    UpTo(ObjectKey),
    Complete,
}

impl Store {
    /// Whether an interest needs an index that is missing or incomplete.
    pub(crate) fn lacks_index(&self, interest: &Interest) -> bool {
        self.content
            .as_ref()
            .is_some_and(|content| content.indexes.next_to_build(interest, &content.keys).is_some())
    }

    /// Builds the next part of the index that an interest needs.
    pub(crate) fn extend_index(&mut self, interest: &Interest) {
        if let Some(content) = &mut self.content
            && let Some(IndexId { namespace, attribute }) =
                content.indexes.next_to_build(interest, &content.keys)
        {
            let set = match namespace {
                Some(namespace) => content.indexes.by_namespace.entry(namespace.into()).or_default(),
                None => &mut content.indexes.cluster_wide,
            };
            let mut index = set.remove(&attribute).unwrap_or_else(|| Index::new(namespace));
            index.extend(&attribute, namespace, &content.keys);
            set.insert(attribute, index);
        }
    }
}

impl Indexes {
    /// Indexes a version that replaces `previous`. `key` is the store's own copy, which lives as long as the
    /// key has versions.
    pub(super) fn add_version(&mut self, key: &ObjectKey, object: &Object, previous: Option<&Arc<Object>>) {
        for (attribute, index) in self.of_key(key) {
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
        for (attribute, index) in self.of_key(object.key()) {
            let Some(value) = attribute.value_hash(object) else { continue };
            if !chain.objects().any(|other| attribute.value_hash(other) == Some(value)) {
                index.remove(value, object.key());
            }
        }
    }

    /// Drops the label indexes that are no longer used, which makes room for others.
    pub(super) fn drop_unused(&mut self, now: StoreTime) {
        if now.saturating_sub(self.swept_at) < SWEEP_INTERVAL {
            return;
        }
        self.swept_at = now;
        for set in self.by_namespace.values_mut().chain([&mut self.cluster_wide]) {
            set.retain(|attribute, index| !attribute.is_label() || std::mem::take(index.is_used.get_mut()));
        }
        self.by_namespace.retain(|_, set| !set.is_empty());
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
        // A tenant must not keep an index of all namespaces alive. It gets one of its own if that is dropped.
        let is_borrowed = interest.scope.namespace.is_some()
            && self.cluster_wide.values().any(|shared| std::ptr::eq(shared, index));
        if !is_borrowed {
            index.is_used.store(true, Ordering::Relaxed);
        }
        let entries = index.entries.range((value, ObjectKey::new("", start))..);
        Some(entries.take_while(move |(hash, _)| *hash == value).map(|(_, key)| key))
    }

    /// Panics unless each index holds exactly the versions of the keys that it covers.
    pub(super) fn check(&self, keys: &Keys) {
        Self::check_set(&self.cluster_wide, None, keys);
        for (namespace, set) in &self.by_namespace {
            Self::check_set(set, Some(namespace), keys);
        }
    }

    fn check_set(set: &IndexSet, namespace: Option<&str>, keys: &Keys) {
        for (attribute, index) in set {
            let covered = keys.iter().filter(|(key, _)| is_in(key, namespace) && index.covers(key));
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
        let indexes = self.by_namespace.values().chain([&self.cluster_wide]).flat_map(IndexSet::values);
        indexes.map(|index| INDEX_BYTES + (index.entries.len() + index.counts.len()) * ENTRY_BYTES).sum()
    }

    /// The indexes that a key belongs in.
    fn of_key(&mut self, key: &ObjectKey) -> impl Iterator<Item = (&Attribute, &mut Index)> {
        self.by_namespace.get_mut(key.namespace()).into_iter().flatten().chain(&mut self.cluster_wide)
    }

    fn set(&self, namespace: Option<&str>) -> Option<&IndexSet> {
        namespace.map_or(Some(&self.cluster_wide), |namespace| self.by_namespace.get(namespace))
    }

    fn get(&self, id: &IndexId<'_>) -> Option<&Index> {
        self.set(id.namespace)?.get(&id.attribute)
    }

    /// The indexes that could serve an interest, whether they exist or not, each with the value hash to look up.
    /// A namespace needs no index of its own for a field, or for a label that is indexed in all namespaces.
    fn suitable<'a>(&self, interest: &'a Interest) -> impl Iterator<Item = (IndexId<'a>, u64)> {
        Attribute::required(interest).map(|(attribute, value)| {
            let is_shared = !attribute.is_label() || self.cluster_wide.contains_key(&attribute);
            let namespace = interest.scope.namespace.as_deref().filter(|_| !is_shared);
            (IndexId { namespace, attribute }, value)
        })
    }

    /// The most selective complete index and the value hash to look up; `None` if none beats scanning `key_count`
    /// keys.
    fn most_selective(&self, interest: &Interest, key_count: usize) -> Option<(&Index, u64)> {
        let complete = self.suitable(interest).filter_map(|(id, value)| {
            let index = self.get(&id).filter(|index| index.is_complete())?;
            Some((index.count(value), index, value))
        });
        let (count, index, value) = complete.min_by_key(|(count, ..)| *count)?;
        (count * LOOKUP_COST <= key_count).then_some((index, value))
    }

    /// The index to build next for an interest that no index narrows to a few keys yet.
    fn next_to_build<'a>(&self, interest: &'a Interest, keys: &Keys) -> Option<IndexId<'a>> {
        let is_narrow = |(index, value): (&Index, u64)| index.count(value) <= FEW_KEYS;
        if interest.scope.name.is_some() || self.most_selective(interest, keys.len()).is_some_and(is_narrow) {
            return None;
        }
        self.suitable(interest).map(|(id, _)| id).find(|id| match self.get(id) {
            Some(index) => !index.is_complete(),
            None => !id.attribute.is_label() || self.may_index_label(id.namespace, keys),
        })
    }

    fn may_index_label(&self, namespace: Option<&str>, keys: &Keys) -> bool {
        let attributes = self.set(namespace).into_iter().flat_map(IndexSet::keys);
        let is_large = |namespace| {
            let beyond_few = keys.range(ObjectKey::new(namespace, "")..).nth(FEW_KEYS);
            beyond_few.is_some_and(|(key, _)| key.namespace() == namespace)
        };
        attributes.filter(|attribute| attribute.is_label()).count() < MAX_LABEL_INDEXES
            && namespace.is_none_or(is_large)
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
            Self::Label(key) => object.label(key)?.as_bytes(),
        };
        Some(fnv1a64(value))
    }

    fn is_label(&self) -> bool {
        matches!(self, Self::Label(_))
    }
}

impl Index {
    fn new(namespace: Option<&str>) -> Self {
        let progress = BuildProgress::UpTo(ObjectKey::new(namespace.unwrap_or_default(), ""));
        Self { entries: BTreeSet::new(), counts: BTreeMap::new(), progress, is_used: AtomicBool::new(false) }
    }

    fn count(&self, value: u64) -> usize {
        self.counts.get(&value).copied().unwrap_or_default()
    }

    fn is_complete(&self) -> bool {
        matches!(self.progress, BuildProgress::Complete)
    }

    fn covers(&self, key: &ObjectKey) -> bool {
        match &self.progress {
            BuildProgress::UpTo(last) => key <= last,
            BuildProgress::Complete => true,
        }
    }

    fn extend(&mut self, attribute: &Attribute, namespace: Option<&str>, keys: &Keys) {
        *self.is_used.get_mut() = true;
        let BuildProgress::UpTo(last) = std::mem::replace(&mut self.progress, BuildProgress::Complete) else {
            return;
        };
        let remaining = keys.range((Bound::Excluded(last), Bound::Unbounded));
        for (indexed, (key, chain)) in remaining.take_while(|(key, _)| is_in(key, namespace)).enumerate() {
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

fn is_in(key: &ObjectKey, namespace: Option<&str>) -> bool {
    namespace.is_none_or(|namespace| key.namespace() == namespace)
}

#[cfg(test)]
mod tests;
