//! Expected state: the generator's objects and every revision they have had since the initial list.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use weir_core::{ObjectKey, ResourceVersion, fnv1a64};

use crate::collection::{ResourceKind, Scope};
use crate::decode::DecodedObject;

/// The expected state of a collection.
#[derive(Clone, Debug)]
pub(crate) struct ExpectedState {
    kind: ResourceKind,
    listed_at: ResourceVersion,
    newest: ResourceVersion,
    objects: BTreeMap<ObjectKey, ObjectHistory>,
    /// The sorted keys on each node, so that a check of one node does not visit all pods.
    by_node: BTreeMap<String, Vec<ObjectKey>>,
    pub(crate) excluded: BTreeSet<ObjectKey>,
    writes: BTreeMap<ResourceVersion, AcknowledgedWrite>,
}

/// An acknowledged write.
#[derive(Clone, Debug)]
pub(crate) struct AcknowledgedWrite {
    /// The object written.
    pub(crate) key: ObjectKey,
    attributes: Option<Arc<Attributes>>,
}

#[derive(Clone, Debug)]
pub(super) struct ObjectHistory {
    attributes: Arc<Attributes>,
    /// In ascending order, starting with the revision in the initial list.
    versions: Vec<ResourceVersion>,
}

/// The attributes that scopes select on. The generator's writes never change them.
#[derive(Debug)]
struct Attributes {
    uid_hash: u64,
    node: String,
    tier: String,
}

impl ExpectedState {
    /// Builds the expected state from a list at revision `from`, ignoring objects that the generator did not
    /// create.
    pub(crate) fn new(kind: ResourceKind, from: ResourceVersion, objects: Vec<DecodedObject>) -> Self {
        let own = objects.into_iter().filter(|object| kind.is_own(&object.key));
        let objects = own.map(|DecodedObject { key, rv, uid, node, tier, .. }| {
            let attributes = Arc::new(Attributes { uid_hash: fnv1a64(uid.as_bytes()), node, tier });
            (key, ObjectHistory { attributes, versions: vec![rv] })
        });
        let objects: BTreeMap<_, _> = objects.collect();
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        for (key, history) in &objects {
            by_node.entry(history.attributes.node.clone()).or_default().push(key.clone());
        }
        Self {
            kind,
            listed_at: from,
            newest: from,
            objects,
            by_node,
            excluded: BTreeSet::new(),
            writes: BTreeMap::new(),
        }
    }

    /// Records an acknowledged write.
    pub(crate) fn record_write(&mut self, key: &ObjectKey, rv: ResourceVersion) {
        self.newest = self.newest.max(rv);
        let attributes = self.objects.get_mut(key).map(|history| {
            let index = history.versions.partition_point(|version| *version < rv);
            history.versions.insert(index, rv);
            history.attributes.clone()
        });
        self.writes.insert(rv, AcknowledgedWrite { key: key.clone(), attributes });
    }

    /// Records the response to a write. The object may be one that comes and goes: watches must deliver its writes, and
    /// lists may have it.
    pub(crate) fn record_object(&mut self, object: &DecodedObject) {
        if self.objects.contains_key(&object.key) {
            return self.record_write(&object.key, object.rv);
        }
        let DecodedObject { key, rv, uid, node, tier, .. } = object.clone();
        self.newest = self.newest.max(rv);
        let attributes = Some(Arc::new(Attributes { uid_hash: fnv1a64(uid.as_bytes()), node, tier }));
        self.writes.insert(rv, AcknowledgedWrite { key, attributes });
    }

    /// Excludes an object from verification, because another client deleted or changed it.
    pub(crate) fn exclude(&mut self, key: &ObjectKey) {
        self.objects.remove(key);
        self.excluded.insert(key.clone());
    }

    /// Whether the object's UID, node or tier has changed since the initial list.
    pub(crate) fn differs(&self, object: &DecodedObject) -> bool {
        self.objects.get(&object.key).is_some_and(|history| {
            let Attributes { uid_hash, node, tier } = &*history.attributes;
            *uid_hash != fnv1a64(object.uid.as_bytes()) || *node != object.node || *tier != object.tier
        })
    }

    /// The kind.
    pub(crate) fn kind(&self) -> ResourceKind {
        self.kind
    }

    /// Whether the object's state at `at` is known. Before the initial list, only an object that has not changed between
    /// `at` and that list is known.
    pub(super) fn is_known_at(&self, key: &ObjectKey, at: ResourceVersion) -> bool {
        at >= self.listed_at || self.objects.get(key).is_some_and(|history| history.versions[0] <= at)
    }

    /// The revision of the initial list.
    pub(crate) fn listed_at(&self) -> ResourceVersion {
        self.listed_at
    }

    /// The newest revision that is known to exist.
    pub(crate) fn newest(&self) -> ResourceVersion {
        self.newest
    }

    /// The last known revision of an object, or zero.
    pub(crate) fn last_version(&self, key: &ObjectKey) -> ResourceVersion {
        self.objects.get(key).map_or_default(|history| history.version_at(self.newest))
    }

    /// Number of objects.
    pub(crate) fn len(&self) -> usize {
        self.objects.len()
    }

    /// Whether there are no objects.
    pub(crate) fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// The keys, sorted.
    pub(crate) fn keys(&self) -> Vec<ObjectKey> {
        self.objects.keys().cloned().collect()
    }

    /// The keys of the pods on these nodes, sorted.
    pub(crate) fn keys_on(&self, nodes: &BTreeSet<&str>) -> Vec<ObjectKey> {
        let bound =
            self.objects.iter().filter(|(_, history)| nodes.contains(history.attributes.node.as_str()));
        bound.map(|(key, _)| key.clone()).collect()
    }

    /// The distinct non-empty values of `of(key, node, tier)`, sorted.
    pub(crate) fn distinct(&self, of: fn(&ObjectKey, &str, &str) -> String) -> Vec<String> {
        let values = self
            .objects
            .iter()
            .map(|(key, history)| of(key, &history.attributes.node, &history.attributes.tier));
        let mut values: Vec<_> = values.filter(|value| !value.is_empty()).collect();
        values.sort_unstable();
        values.dedup();
        values
    }

    /// One scope for each node that has objects, sorted by name.
    pub(crate) fn node_scopes(&self) -> impl Iterator<Item = Scope> {
        self.distinct(|_, node, _| node.to_owned()).into_iter().map(Scope::Node)
    }

    /// The writes in `(after, to]`, in order.
    pub(crate) fn writes(
        &self,
        after: ResourceVersion,
        to: ResourceVersion,
    ) -> impl DoubleEndedIterator<Item = (ResourceVersion, &AcknowledgedWrite)> {
        // `BTreeMap::range` panics on an inverted range.
        let writes = self.writes.range((Excluded(after), Included(to.max(after.next()))));
        writes.filter(move |(rv, _)| **rv <= to).map(|(rv, write)| (*rv, write))
    }

    /// All writes.
    pub(crate) fn all_writes(
        &self,
    ) -> impl DoubleEndedIterator<Item = (ResourceVersion, &AcknowledgedWrite)> {
        self.writes(ResourceVersion::ZERO, self.newest)
    }

    /// Whether an object is in `scope`. Unknown objects pass.
    #[cfg(test)]
    pub(crate) fn is_in(&self, scope: &Scope, key: &ObjectKey) -> bool {
        self.objects.get(key).is_none_or(|history| history.attributes.is_in(scope, key))
    }

    /// The objects in `scope`.
    pub(super) fn within<'a>(
        &'a self,
        scope: &'a Scope,
    ) -> Box<dyn Iterator<Item = (&'a ObjectKey, &'a ObjectHistory)> + 'a> {
        let entry = |key: &ObjectKey| self.objects.get_key_value(key);
        match scope {
            Scope::Name(key) => Box::new(entry(key).into_iter()),
            Scope::Node(node) => Box::new(self.by_node.get(node).into_iter().flatten().filter_map(entry)),
            _ => Box::new(
                self.objects.iter().filter(move |(key, history)| history.attributes.is_in(scope, key)),
            ),
        }
    }
}

impl AcknowledgedWrite {
    /// Whether the written object is in `scope`.
    pub(crate) fn is_in(&self, scope: &Scope) -> bool {
        self.attributes.as_ref().is_none_or(|attributes| attributes.is_in(scope, &self.key))
    }
}

impl Attributes {
    fn is_in(&self, scope: &Scope, key: &ObjectKey) -> bool {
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

impl ObjectHistory {
    /// The newest known revision at or before `at`, or the first if all are later.
    pub(super) fn version_at(&self, at: ResourceVersion) -> ResourceVersion {
        let after = self.versions.partition_point(|version| *version <= at);
        self.versions[after.max(1) - 1]
    }
}
