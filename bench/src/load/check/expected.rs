//! Expected state: the generator's objects and every revision they have had since the initial list.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use weir_core::{ObjectKey, ResourceVersion, fnv1a64};

use crate::load::collection::{Kind, Scope};
use crate::load::decode::ObjectRead;

/// The expected state of a collection.
#[derive(Clone, Debug)]
pub struct Truth {
    kind: Kind,
    from: ResourceVersion,
    newest: ResourceVersion,
    objects: BTreeMap<ObjectKey, Known>,
    forgotten: BTreeSet<ObjectKey>,
    writes: BTreeMap<ResourceVersion, Write>,
}

/// An acknowledged write.
#[derive(Clone, Debug)]
pub struct Write {
    /// The object written.
    pub key: ObjectKey,
    facts: Option<Arc<Facts>>,
}

#[derive(Clone, Debug)]
pub(super) struct Known {
    facts: Arc<Facts>,
    /// In ascending order, starting with the revision in the initial list.
    versions: Vec<ResourceVersion>,
}

/// The attributes that scopes select on. The generator's writes never change them.
#[derive(Debug)]
struct Facts {
    uid_hash: u64,
    node: String,
    tier: String,
}

// === impl Truth ===

impl Truth {
    /// Builds the expected state from a list at revision `from`, ignoring objects that the generator did not
    /// create.
    pub fn new(kind: Kind, from: ResourceVersion, objects: Vec<ObjectRead>) -> Self {
        let own = objects.into_iter().filter(|object| kind.is_own(&object.key));
        let known = own.map(|ObjectRead { key, rv, uid, node, tier }| {
            let facts = Arc::new(Facts { uid_hash: fnv1a64(uid.as_bytes()), node, tier });
            (key, Known { facts, versions: vec![rv] })
        });
        Self {
            kind,
            from,
            newest: from,
            objects: known.collect(),
            forgotten: BTreeSet::new(),
            writes: BTreeMap::new(),
        }
    }

    /// Records an acknowledged write.
    pub fn wrote(&mut self, key: &ObjectKey, rv: ResourceVersion) {
        self.newest = self.newest.max(rv);
        let facts = self.objects.get_mut(key).map(|known| {
            let place = known.versions.partition_point(|version| *version < rv);
            known.versions.insert(place, rv);
            known.facts.clone()
        });
        self.writes.insert(rv, Write { key: key.clone(), facts });
    }

    /// Excludes an object from verification, because another client deleted or changed it.
    pub fn forget(&mut self, key: &ObjectKey) {
        self.objects.remove(key);
        self.forgotten.insert(key.clone());
    }

    /// Whether the object's UID, node or tier has changed since the initial list.
    pub fn differs(&self, object: &ObjectRead) -> bool {
        self.objects.get(&object.key).is_some_and(|known| {
            let Facts { uid_hash, node, tier } = &*known.facts;
            *uid_hash != fnv1a64(object.uid.as_bytes()) || *node != object.node || *tier != object.tier
        })
    }

    /// Whether the object is excluded from verification.
    pub(super) fn is_forgotten(&self, key: &ObjectKey) -> bool {
        self.forgotten.contains(key)
    }

    /// The kind.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The revision of the initial list. Earlier states are unknown.
    pub fn from(&self) -> ResourceVersion {
        self.from
    }

    /// The newest revision that is known to exist.
    pub fn newest(&self) -> ResourceVersion {
        self.newest
    }

    /// Number of objects.
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    /// Whether there are no objects.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// The keys, sorted.
    pub fn keys(&self) -> Vec<ObjectKey> {
        self.objects.keys().cloned().collect()
    }

    /// The keys of the pods on these nodes, sorted.
    pub fn keys_on(&self, nodes: &BTreeSet<&str>) -> Vec<ObjectKey> {
        let bound = self.objects.iter().filter(|(_, known)| nodes.contains(known.facts.node.as_str()));
        bound.map(|(key, _)| key.clone()).collect()
    }

    /// The distinct non-empty values of `of(key, node, tier)`, sorted.
    pub fn distinct(&self, of: fn(&ObjectKey, &str, &str) -> String) -> Vec<String> {
        let values = self.objects.iter().map(|(key, known)| of(key, &known.facts.node, &known.facts.tier));
        let mut values: Vec<_> = values.filter(|value| !value.is_empty()).collect();
        values.sort_unstable();
        values.dedup();
        values
    }

    /// The writes in `(after, to]`, in order.
    pub fn writes(
        &self,
        after: ResourceVersion,
        to: ResourceVersion,
    ) -> impl DoubleEndedIterator<Item = (ResourceVersion, &Write)> {
        // `BTreeMap::range` panics on an inverted range.
        let writes = self.writes.range((Excluded(after), Included(to.max(after.next()))));
        writes.filter(move |(rv, _)| **rv <= to).map(|(rv, write)| (*rv, write))
    }

    /// All writes.
    pub fn all_writes(&self) -> impl DoubleEndedIterator<Item = (ResourceVersion, &Write)> {
        self.writes(ResourceVersion::ZERO, self.newest)
    }

    /// Whether an object is in `scope`. Unknown objects pass.
    pub fn is_in(&self, scope: &Scope, key: &ObjectKey) -> bool {
        self.objects.get(key).is_none_or(|known| known.facts.are_in(scope, key))
    }

    /// The objects in `scope`.
    pub(super) fn within<'a>(
        &'a self,
        scope: &'a Scope,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Known)> + 'a {
        self.objects.iter().filter(move |(key, known)| known.facts.are_in(scope, key))
    }
}

// === impl Write ===

impl Write {
    /// Whether the written object is in `scope`.
    pub fn is_in(&self, scope: &Scope) -> bool {
        self.facts.as_ref().is_none_or(|facts| facts.are_in(scope, &self.key))
    }
}

// === impl Facts ===

impl Facts {
    fn are_in(&self, scope: &Scope, key: &ObjectKey) -> bool {
        match scope {
            Scope::All => true,
            Scope::Namespace(namespace) => key.namespace() == namespace,
            Scope::Node(node) => self.node == *node,
            Scope::Tier(tier) => self.tier == *tier,
            Scope::Name(name) => key == name,
            Scope::Shard(range) => range.contains(self.uid_hash),
        }
    }
}

// === impl Known ===

impl Known {
    /// The newest known revision at or before `at`, or the first if all are later.
    pub(super) fn version_at(&self, at: ResourceVersion) -> ResourceVersion {
        let after = self.versions.partition_point(|version| *version <= at);
        self.versions[after.max(1) - 1]
    }
}
