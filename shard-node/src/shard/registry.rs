//! The registered interests, indexed so that a change is matched only against those that it can affect.
//!
//! Interests are indexed by name, by the value of an exact field term, or by namespace; the rest are scanned.
//! A change is looked up under the object's old and new values. A name set is indexed under each of its keys;
//! a change has one key, so it finds the set at most once.

use std::borrow::Borrow;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::Hash;
use std::sync::Arc;

use weir_core::interest::Interest;
use weir_core::message::{Change, NamesChange, NamesEdit, Open, OpenId};
use weir_core::selector::FieldTarget;
use weir_core::{Object, ObjectKey, SlotSet};

use super::{InterestMatch, SessionId};
use crate::store::object_after;

/// One registered interest.
#[derive(Clone, Debug)]
struct Registration {
    session: SessionId,
    id: OpenId,
    interest: Arc<Interest>,
    slots: SlotSet,
}

/// The index bucket that holds an interest.
#[derive(Clone, Debug)]
enum Bucket {
    Name(Arc<str>),
    Field(usize, Arc<str>),
    Namespace(Arc<str>),
    Names(Box<NameSet>),
    Unindexed,
}

/// A registration for a set of object keys.
#[derive(Clone, Debug)]
struct NameSet {
    registration: Registration,
    keys: HashSet<ObjectKey>,
    next_edit: NamesEdit,
}

type ByKey = HashMap<ObjectKey, Vec<Registration>>;
type ByValue = HashMap<Arc<str>, Vec<Registration>>;

/// The registered interests. Each is in exactly one bucket, except that a name set is in one per key.
#[derive(Debug, Default)]
pub(super) struct InterestRegistry {
    bucket_of: HashMap<(SessionId, OpenId), Bucket>,
    by_name: ByValue,
    by_key: ByKey,
    by_field: BTreeMap<usize, ByValue>,
    by_namespace: ByValue,
    unindexed: Vec<Registration>,
}

impl InterestRegistry {
    pub(super) fn len(&self) -> usize {
        self.bucket_of.len()
    }

    pub(super) fn insert(&mut self, session: SessionId, open: Open) {
        let Open { id, interest, slots, credit: _ } = open;
        let bucket = Bucket::for_interest(&interest);
        self.bucket_of.insert((session, id), bucket.clone());
        let registration = Registration { session, id, interest, slots };
        match bucket {
            Bucket::Name(name) => push(&mut self.by_name, name, registration),
            Bucket::Field(field, value) => push(self.by_field.entry(field).or_default(), value, registration),
            Bucket::Namespace(namespace) => push(&mut self.by_namespace, namespace, registration),
            Bucket::Unindexed => self.unindexed.push(registration),
            // Only `insert_names` uses this bucket.
            Bucket::Names(_) => {}
        }
    }

    /// Registers a name set. Returns the number of distinct names.
    pub(super) fn insert_names(&mut self, session: SessionId, open: Open, names: Vec<ObjectKey>) -> usize {
        let Open { id, interest, slots, credit: _ } = open;
        let registration = Registration { session, id, interest, slots };
        let keys: HashSet<_> = names.into_iter().collect();
        for key in &keys {
            push(&mut self.by_key, key.clone(), registration.clone());
        }
        let count = keys.len();
        let set = NameSet { registration, keys, next_edit: NamesEdit::FIRST };
        self.bucket_of.insert((session, id), Bucket::Names(Box::new(set)));
        count
    }

    /// The next expected edit number of a name set; `None` if `id` is not a name set.
    pub(super) fn next_edit(&self, session: SessionId, id: OpenId) -> Option<NamesEdit> {
        match self.bucket_of.get(&(session, id))? {
            Bucket::Names(set) => Some(set.next_edit),
            Bucket::Name(_) | Bucket::Field(..) | Bucket::Namespace(_) | Bucket::Unindexed => None,
        }
    }

    /// Edits a name set and returns its new size. Returns `None` and changes nothing if the set does not
    /// exist or the edit is out of order.
    pub(super) fn edit(&mut self, session: SessionId, change: NamesChange) -> Option<usize> {
        let NamesChange { id, edit, added, removed } = change;
        let Some(Bucket::Names(set)) = self.bucket_of.get_mut(&(session, id)) else { return None };
        if edit != set.next_edit {
            return None;
        }
        set.next_edit = edit.next();
        let is_other = |registration: &Registration| (registration.session, registration.id) != (session, id);
        for key in removed {
            if set.keys.remove(&key) {
                retain_in(&mut self.by_key, key.as_str(), is_other);
            }
        }
        for key in added {
            if set.keys.insert(key.clone()) {
                push(&mut self.by_key, key, set.registration.clone());
            }
        }
        Some(set.keys.len())
    }

    pub(super) fn remove(&mut self, session: SessionId, id: OpenId) {
        let Some(bucket) = self.bucket_of.remove(&(session, id)) else { return };
        let is_other = |registration: &Registration| (registration.session, registration.id) != (session, id);
        match bucket {
            Bucket::Name(name) => retain_in(&mut self.by_name, &name, is_other),
            Bucket::Namespace(namespace) => retain_in(&mut self.by_namespace, &namespace, is_other),
            Bucket::Unindexed => self.unindexed.retain(is_other),
            Bucket::Names(set) => {
                set.keys.iter().for_each(|key| retain_in(&mut self.by_key, key.as_str(), is_other));
            }
            Bucket::Field(field, value) => {
                if let Some(values) = self.by_field.get_mut(&field) {
                    retain_in(values, &value, is_other);
                    if values.is_empty() {
                        self.by_field.remove(&field);
                    }
                }
            }
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Removes all registrations of a session in one pass.
    pub(super) fn remove_session(&mut self, session: SessionId) {
        let is_other = |registration: &Registration| registration.session != session;
        self.bucket_of.retain(|(owner, _), _| *owner != session);
        self.unindexed.retain(is_other);
        for buckets in
            [&mut self.by_name, &mut self.by_namespace].into_iter().chain(self.by_field.values_mut())
        {
            retain_all(buckets, is_other);
        }
        retain_all(&mut self.by_key, is_other);
        self.by_field.retain(|_, values| !values.is_empty());
    }

    /// Returns each registration that matches the change, with its event type.
    pub(super) fn matches(&self, previous: Option<&Arc<Object>>, change: &Change) -> Vec<InterestMatch> {
        let previous = previous.map(|object| &**object);
        let current = object_after(change);
        let slot = change.object.slot();
        let candidates = self.candidates(previous, change).into_iter().flatten();
        let matches =
            candidates.filter(|registration| registration.slots.contains(slot)).filter_map(|registration| {
                let kind = registration.interest.event_kind(previous, current)?;
                Some(InterestMatch { session: registration.session, id: registration.id, kind })
            });
        matches.collect()
    }

    /// The buckets whose interests the change can affect. No interest is in more than one of them.
    fn candidates(&self, previous: Option<&Object>, change: &Change) -> Vec<&[Registration]> {
        let key = change.object.key();
        let mut buckets = vec![
            lookup(&self.by_name, key.name()),
            lookup(&self.by_namespace, key.namespace()),
            &self.unindexed,
        ];
        buckets.push(lookup(&self.by_key, key.as_str()));
        for (field, values) in &self.by_field {
            let old = previous.map(|object| object.field(*field));
            let new = object_after(change).map(|object| object.field(*field));
            buckets.extend(old.map(|value| lookup(values, value)));
            buckets.extend(new.filter(|_| new != old).map(|value| lookup(values, value)));
        }
        buckets
    }
}

impl Bucket {
    fn for_interest(interest: &Interest) -> Self {
        let scope = &interest.scope;
        let exact = |target: FieldTarget| {
            let mut terms = interest.fields.iter().filter(|term| !term.is_negated && term.target == target);
            terms.next().map(|term| term.value.clone())
        };
        if let Some(name) = scope.name.clone().or_else(|| exact(FieldTarget::Name)) {
            return Self::Name(name);
        }
        if let Some((field, value)) = interest.exact_field() {
            return Self::Field(field, value.clone());
        }
        let namespace = scope.namespace.clone().or_else(|| exact(FieldTarget::Namespace));
        namespace.map_or(Self::Unindexed, Self::Namespace)
    }
}

/// Adds a registration to a bucket. Most buckets hold only one, so they start with capacity 1.
fn push<K: Hash + Eq>(buckets: &mut HashMap<K, Vec<Registration>>, key: K, registration: Registration) {
    buckets.entry(key).or_insert_with(|| Vec::with_capacity(1)).push(registration);
}

fn lookup<'a, K: Hash + Eq + Borrow<str>>(
    buckets: &'a HashMap<K, Vec<Registration>>,
    key: &str,
) -> &'a [Registration] {
    buckets.get(key).map_or(&[], Vec::as_slice)
}

/// Filters every bucket and removes the empty ones.
fn retain_all<K>(buckets: &mut HashMap<K, Vec<Registration>>, keep: impl Fn(&Registration) -> bool) {
    buckets.retain(|_, bucket| {
        bucket.retain(&keep);
        !bucket.is_empty()
    });
}

fn retain_in<K: Hash + Eq + Borrow<str>>(
    buckets: &mut HashMap<K, Vec<Registration>>,
    key: &str,
    keep: impl Fn(&Registration) -> bool,
) {
    if let Some(bucket) = buckets.get_mut(key) {
        bucket.retain(keep);
        if bucket.is_empty() {
            buckets.remove(key);
        }
    }
}

#[cfg(test)]
mod tests;
