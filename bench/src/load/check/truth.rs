//! The generator's own objects, and every revision that they have had since they were read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use weir_core::{ObjectKey, ResourceVersion, fnv1a64};

use crate::load::collection::{Kind, Scope};
use crate::load::reading::ObjectRead;

/// What is known of the collection.
#[derive(Clone, Debug)]
pub struct Truth {
    kind: Kind,
    from: ResourceVersion,
    newest: ResourceVersion,
    objects: BTreeMap<ObjectKey, Known>,
    forgotten: BTreeSet<ObjectKey>,
    writes: BTreeMap<ResourceVersion, Write>,
}

/// A write that was acknowledged.
#[derive(Clone, Debug)]
pub struct Write {
    /// To what.
    pub key: ObjectKey,
    facts: Option<Arc<Facts>>,
}

#[derive(Clone, Debug)]
pub(super) struct Known {
    facts: Arc<Facts>,
    /// Rising; the first is the one that it was read at.
    versions: Vec<ResourceVersion>,
}

/// What scopes ask for; no write changes it.
#[derive(Debug)]
struct Facts {
    uid_hash: u64,
    node: String,
    tier: String,
}

// === impl Truth ===

impl Truth {
    /// The collection as a list had it. What is not the generator's own is left out.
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

    /// A write was acknowledged with this revision.
    pub fn wrote(&mut self, key: &ObjectKey, rv: ResourceVersion) {
        self.newest = self.newest.max(rv);
        let facts = self.objects.get_mut(key).map(|known| {
            let place = known.versions.partition_point(|version| *version < rv);
            known.versions.insert(place, rv);
            known.facts.clone()
        });
        self.writes.insert(rv, Write { key: key.clone(), facts });
    }

    /// Somebody else has deleted it: nothing more is said of it.
    pub fn forget(&mut self, key: &ObjectKey) {
        self.objects.remove(key);
        self.forgotten.insert(key.clone());
    }

    /// Whether an object is in other scopes by now than the one that was read.
    pub fn differs(&self, object: &ObjectRead) -> bool {
        self.objects.get(&object.key).is_some_and(|known| {
            let Facts { uid_hash, node, tier } = &*known.facts;
            *uid_hash != fnv1a64(object.uid.as_bytes()) || *node != object.node || *tier != object.tier
        })
    }

    /// Whether it was forgotten.
    pub(super) fn is_forgotten(&self, key: &ObjectKey) -> bool {
        self.forgotten.contains(key)
    }

    /// The kind.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The revision that it was read at: of anything before that nothing is known.
    pub fn from(&self) -> ResourceVersion {
        self.from
    }

    /// The newest revision that is known to exist.
    pub fn newest(&self) -> ResourceVersion {
        self.newest
    }

    /// How many objects there are.
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// The keys in their order.
    pub fn keys(&self) -> Vec<ObjectKey> {
        self.objects.keys().cloned().collect()
    }

    /// The keys of the pods of these nodes, in their order.
    pub fn keys_on(&self, nodes: &BTreeSet<&str>) -> Vec<ObjectKey> {
        let bound = self.objects.iter().filter(|(_, known)| nodes.contains(known.facts.node.as_str()));
        bound.map(|(key, _)| key.clone()).collect()
    }

    /// The different namespaces, nodes and tiers that scopes can ask for.
    pub fn distinct(&self, of: fn(&ObjectKey, &str, &str) -> String) -> Vec<String> {
        let values = self.objects.iter().map(|(key, known)| of(key, &known.facts.node, &known.facts.tier));
        let mut values: Vec<_> = values.filter(|value| !value.is_empty()).collect();
        values.sort_unstable();
        values.dedup();
        values
    }

    /// The writes after one revision and up to another, in their order.
    pub fn writes(
        &self,
        after: ResourceVersion,
        to: ResourceVersion,
    ) -> impl DoubleEndedIterator<Item = (ResourceVersion, &Write)> {
        // A range may not end before it begins.
        let writes = self.writes.range((Excluded(after), Included(to.max(after.next()))));
        writes.filter(move |(rv, _)| **rv <= to).map(|(rv, write)| (*rv, write))
    }

    /// All writes.
    pub fn all_writes(&self) -> impl DoubleEndedIterator<Item = (ResourceVersion, &Write)> {
        self.writes(ResourceVersion::ZERO, self.newest)
    }

    /// Whether somebody asks for this object; what is not known is not judged.
    pub fn is_in(&self, scope: &Scope, key: &ObjectKey) -> bool {
        self.objects.get(key).is_none_or(|known| known.facts.are_in(scope, key))
    }

    /// The objects that somebody asks for.
    pub(super) fn within<'a>(
        &'a self,
        scope: &'a Scope,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Known)> + 'a {
        self.objects.iter().filter(move |(key, known)| known.facts.are_in(scope, key))
    }
}

// === impl Write ===

impl Write {
    /// Whether somebody asks for the object.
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
    /// The newest revision at or before another one that is known.
    pub(super) fn version_at(&self, at: ResourceVersion) -> ResourceVersion {
        let after = self.versions.partition_point(|version| *version <= at);
        self.versions[after.max(1) - 1]
    }
}
