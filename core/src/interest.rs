//! An interest: the scope, selectors and shard ranges of a list or watch on one mirror.
//!
//! Clients with equal interests share one hub and one registration per node, so interests are compared in
//! parsed form, not as the client wrote them.

use std::marker::PhantomData;
use std::sync::Arc;

use crate::object::{Object, ObjectKey};
use crate::selector::LabelSelector;
use crate::shard_selector::{ShardField, ShardSelector};
use crate::slot::SlotSet;

/// The most objects in a scope that is compared with upstream's: about 1 MB of metadata.
pub const MAX_COMPARED_SCOPE: usize = 1_000;

/// The most objects in a whole collection that is compared with upstream's. Its list replaces those of many
/// namespaces.
pub const MAX_COMPARED_COLLECTION: usize = 5_000;

/// The most Events in a scope that is compared with upstream's. Any list of Events reads its whole scope from etcd, so a
/// comparison costs no more than one of the reads that share it.
pub const MAX_COMPARED_EVENTS: usize = 50_000;

/// Restricts a collection to a namespace, a name or both. Both are matched exactly, not as prefixes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Scope {
    /// The namespace, or `None` for all namespaces.
    pub namespace: Option<Arc<str>>,
    /// The object name, or `None` for all names.
    pub name: Option<Arc<str>>,
}

/// The set of objects that a list or watch selects.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Interest {
    /// The namespace and name restriction.
    pub scope: Scope,
    /// The label selector.
    pub labels: LabelSelector,
    /// The field selector's terms, all of which must match.
    pub fields: Vec<FieldTerm>,
    /// The shard selector.
    pub shard: Option<ShardSelector>,
    /// Makes other crates use [`Self::new`].
    private: PhantomData<()>,
}

impl Interest {
    /// An interest in every object in `scope`.
    pub fn all_of(scope: Scope) -> Self {
        Self::new(scope, LabelSelector::everything(), Vec::new(), None)
    }

    /// Creates an interest.
    pub fn new(
        scope: Scope,
        labels: LabelSelector,
        fields: Vec<FieldTerm>,
        shard: Option<ShardSelector>,
    ) -> Self {
        Self { scope, labels, fields, shard, private: PhantomData }
    }

    /// An interest in the whole collection.
    pub fn everything() -> Self {
        Self::all_of(Scope::default())
    }

    /// Whether the object matches the scope and all selectors.
    pub fn matches(&self, object: &Object) -> bool {
        self.scope.contains(object)
            && self.shard.as_ref().is_none_or(|shard| shard_contains(shard, object))
            && self.fields.iter().all(|term| term.matches(object))
            && self.labels.matches(|key| object.label(key))
    }

    /// The slots that can contain matching objects.
    pub fn slots(&self) -> SlotSet {
        match &self.shard {
            Some(shard) if shard.is_by_own_uid() => {
                shard.ranges().iter().fold(SlotSet::EMPTY, |slots, range| slots.union(&range.slots()))
            }
            Some(_) | None => SlotSet::ALL,
        }
    }

    /// Whether there is no label, field or shard selector. Only such lists report `remainingItemCount`.
    pub fn has_no_selector(&self) -> bool {
        self.labels.is_everything() && self.fields.is_empty() && self.shard.is_none()
    }

    /// Whether the interest selects the whole collection.
    pub fn is_everything(&self) -> bool {
        self.has_no_selector() && self.scope == Scope::default()
    }

    /// Whether a term uses a selectable field other than the name and namespace.
    pub fn uses_selectable_fields(&self) -> bool {
        self.fields.iter().any(|term| matches!(term.target, FieldTarget::Field(_)))
    }

    /// The field index and required value of each equality term on a selectable field.
    pub fn exact_fields(&self) -> impl Iterator<Item = (usize, &Arc<str>)> {
        self.fields.iter().filter_map(|term| match term.target {
            FieldTarget::Field(index) if !term.is_negated => Some((index, &term.value)),
            FieldTarget::Field(_) | FieldTarget::Name | FieldTarget::Namespace | FieldTarget::NeverSet => {
                None
            }
        })
    }
}

impl Scope {
    /// Whether the object is in the scope.
    pub(crate) fn contains(&self, object: &Object) -> bool {
        self.contains_key(object.key())
    }

    /// Whether the object with this key is in the scope.
    pub fn contains_key(&self, key: &ObjectKey) -> bool {
        self.namespace.as_deref().is_none_or(|namespace| key.namespace() == namespace)
            && self.name.as_deref().is_none_or(|name| key.name() == name)
    }

    /// Whether the scope can contain at most one object.
    pub fn is_one_object(&self, is_namespaced: bool) -> bool {
        self.name.is_some() && (self.namespace.is_some() || !is_namespaced)
    }

    /// The prefix of all keys in the scope: `namespace/` plus the name, if any. Empty without a namespace.
    pub(crate) fn prefix(&self) -> String {
        let name = self.name.as_deref().unwrap_or_default();
        self.namespace.as_deref().map_or_else(String::new, |namespace| [namespace, "/", name].concat())
    }

    /// The prefix of the scope's keys in the collection that has the key `any`. If that is cluster-scoped, a
    /// name is a prefix too, so that a kubelet's read of its node scans no others.
    pub fn key_prefix(&self, any: Option<&ObjectKey>) -> String {
        match (&self.namespace, &self.name) {
            (None, Some(name)) if any.is_some_and(|key| key.namespace().is_empty()) => name.to_string(),
            _ => self.prefix(),
        }
    }
}

impl FieldTerm {
    /// Whether the object matches the term.
    pub(crate) fn matches(&self, object: &Object) -> bool {
        let value = match self.target {
            FieldTarget::Name => object.key().name().as_bytes(),
            FieldTarget::Namespace => object.key().namespace().as_bytes(),
            FieldTarget::Field(index) => object.field(index),
            FieldTarget::NeverSet => b"",
        };
        (value == self.value.as_bytes()) != self.is_negated
    }
}

fn shard_contains(shard: &ShardSelector, object: &Object) -> bool {
    shard.matches(match shard.field() {
        ShardField::Uid if shard.is_by_controller() => object.controller_hash(),
        ShardField::Uid => object.uid_hash(),
        ShardField::Namespace => object.namespace_hash(),
    })
}

pub use crate::selector::{FieldTarget, FieldTerm};
