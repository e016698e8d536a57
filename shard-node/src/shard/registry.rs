//! The registered interests, indexed so that a change is matched only against those that it can affect.
//!
//! An interest is indexed under its namespace and the terms of one of its clauses; interests without a clause are
//! scanned. A change is looked up under the object's old and new terms. A name set is indexed under each of its keys.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::sync::Arc;

use weir_core::interest::Interest;
use weir_core::message::{Change, NamesChange, NamesEdit, Open, OpenId};
use weir_core::{Object, ObjectKey, SlotSet, fnv1a64};

use super::{InterestMatch, SessionId};
use crate::store::object_after;
use crate::store::term::{TermHash, clauses_of, terms_of_change};

/// One registered interest.
#[derive(Clone, Debug)]
struct Registration {
    session: SessionId,
    id: OpenId,
    interest: Arc<Interest>,
    slots: SlotSet,
}

/// The index buckets that hold an interest.
#[derive(Clone, Debug)]
enum Bucket {
    Terms(Vec<ScopedTerm>),
    Names(Box<NameSet>),
    Unindexed,
}

/// A term within one namespace or all, so that tenants who use the same labels share no bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ScopedTerm {
    namespace_hash: Option<u64>,
    term: TermHash,
}

/// A registration for a set of object keys.
#[derive(Clone, Debug)]
struct NameSet {
    registration: Registration,
    keys: HashSet<ObjectKey>,
    next_edit: NamesEdit,
}

/// The registered interests.
#[derive(Debug, Default)]
pub(super) struct InterestRegistry {
    bucket_of: HashMap<(SessionId, OpenId), Bucket>,
    by_term: HashMap<ScopedTerm, Vec<Registration>>,
    by_key: HashMap<ObjectKey, Vec<Registration>>,
    unindexed: Vec<Registration>,
}

impl InterestRegistry {
    pub(super) fn len(&self) -> usize {
        self.bucket_of.len()
    }

    pub(super) fn insert(&mut self, session: SessionId, open: Open) {
        let Open { id, interest, slots, credit: _ } = open;
        let registration = Registration { session, id, interest, slots };
        let bucket = match self.least_shared_clause(&registration.interest) {
            Some(terms) => {
                for term in &terms {
                    push(&mut self.by_term, *term, registration.clone());
                }
                Bucket::Terms(terms)
            }
            None => {
                self.unindexed.push(registration);
                Bucket::Unindexed
            }
        };
        self.bucket_of.insert((session, id), bucket);
    }

    /// The clause whose buckets hold the fewest registrations. If many interests select `job=N,role=executor`,
    /// nearly all are thus indexed by their job.
    fn least_shared_clause(&self, interest: &Interest) -> Option<Vec<ScopedTerm>> {
        let namespace_hash = interest.scope.namespace.as_ref().map(|namespace| fnv1a64(namespace.as_bytes()));
        let scoped = |term| ScopedTerm { namespace_hash, term };
        let sharers = |term: &TermHash| lookup(&self.by_term, &scoped(*term)).len();
        let clause = clauses_of(interest).min_by_key(|clause| clause.iter().map(sharers).max())?;
        Some(clause.into_iter().map(scoped).collect())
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
            Bucket::Terms(_) | Bucket::Unindexed => None,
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
                retain_in(&mut self.by_key, &key, is_other);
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
            Bucket::Terms(terms) => {
                terms.iter().for_each(|term| retain_in(&mut self.by_term, term, is_other));
            }
            Bucket::Unindexed => self.unindexed.retain(is_other),
            Bucket::Names(set) => {
                set.keys.iter().for_each(|key| retain_in(&mut self.by_key, key, is_other));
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
        retain_all(&mut self.by_term, is_other);
        retain_all(&mut self.by_key, is_other);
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
        let mut matches: Vec<_> = matches.collect();
        // An interest in `app in (a,b)` is found twice if the label changes from one value to the other.
        matches.sort_by_key(|matched| (matched.session, matched.id));
        matches.dedup_by_key(|matched| (matched.session, matched.id));
        matches
    }

    /// The buckets whose interests the change can affect.
    fn candidates(&self, previous: Option<&Object>, change: &Change) -> Vec<&[Registration]> {
        let mut buckets = vec![lookup(&self.by_key, change.object.key()), &self.unindexed];
        if self.by_term.is_empty() {
            return buckets;
        }
        for term in terms_of_change(previous, &change.object) {
            for namespace_hash in [None, Some(change.object.namespace_hash())] {
                buckets.extend(self.by_term.get(&ScopedTerm { namespace_hash, term }).map(Vec::as_slice));
            }
        }
        buckets
    }
}

/// Adds a registration to a bucket. Most buckets hold only one, so they start with capacity 1.
fn push<K: Hash + Eq>(buckets: &mut HashMap<K, Vec<Registration>>, key: K, registration: Registration) {
    buckets.entry(key).or_insert_with(|| Vec::with_capacity(1)).push(registration);
}

fn lookup<'a, K: Hash + Eq>(buckets: &'a HashMap<K, Vec<Registration>>, key: &K) -> &'a [Registration] {
    buckets.get(key).map_or(&[], Vec::as_slice)
}

/// Filters every bucket and removes the empty ones.
fn retain_all<K>(buckets: &mut HashMap<K, Vec<Registration>>, keep: impl Fn(&Registration) -> bool) {
    buckets.retain(|_, bucket| {
        bucket.retain(&keep);
        !bucket.is_empty()
    });
}

fn retain_in<K: Hash + Eq>(
    buckets: &mut HashMap<K, Vec<Registration>>,
    key: &K,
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
