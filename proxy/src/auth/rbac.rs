//! An index of RBAC objects that determines whose watches to reauthorize first after a change.
//!
//! It keeps only each binding's role and subjects and a hash of each role's rules; evaluating rules is left
//! to upstream. RBAC is additive, so only removals affect anyone. Any change to a role's rules counts as a
//! possible removal.

mod reader;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use serde::Deserialize;
use serde_json::value::RawValue;

pub use self::reader::RbacReader;
use super::grants::{Named, Subject};

/// The maximum indexed objects: 100,000 × ~300 bytes ≈ 30 MB; typical clusters have thousands. Beyond it a
/// resource is not indexed, and its revocations wait for the periodic reauthorization.
const MAX_OBJECTS: usize = 100_000;

/// The four RBAC resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Kind {
    Role,
    RoleBinding,
    ClusterRole,
    ClusterRoleBinding,
}

/// The key of an RBAC object. The namespace is empty at cluster scope.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key {
    pub(super) kind: Kind,
    pub(super) namespace: Box<str>,
    pub(super) name: Box<str>,
}

/// The fields of an RBAC object that weir uses.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RbacObject<'a> {
    pub(super) metadata: Metadata,
    #[serde(default)]
    subjects: Option<Vec<RawSubject>>,
    #[serde(default)]
    role_ref: Option<RoleRef>,
    #[serde(borrow, default)]
    rules: Option<&'a RawValue>,
}

/// The metadata of an object or list.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Metadata {
    pub(super) name: Box<str>,
    pub(super) namespace: Box<str>,
    pub(super) resource_version: Box<str>,
    /// A list's continue token.
    #[serde(rename = "continue")]
    pub(super) more: Option<Box<str>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawSubject {
    kind: Box<str>,
    name: Box<str>,
    namespace: Box<str>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RoleRef {
    kind: Box<str>,
    name: Box<str>,
}

/// The index of roles and bindings.
#[derive(Debug, Default)]
pub(super) struct Rbac {
    keys: RandomState,
    bindings: HashMap<Key, Binding>,
    /// A hash of each role's rules.
    roles: HashMap<Key, u64>,
}

/// A binding's role and subjects.
#[derive(Debug, PartialEq, Eq)]
struct Binding {
    role: Key,
    subjects: Box<[Subject]>,
}

// === impl Kind ===

impl Kind {
    /// All four resources.
    pub(super) const ALL: [Self; 4] =
        [Self::Role, Self::RoleBinding, Self::ClusterRole, Self::ClusterRoleBinding];

    /// The plural resource name.
    pub(super) fn resource(self) -> &'static str {
        match self {
            Self::Role => "roles",
            Self::RoleBinding => "rolebindings",
            Self::ClusterRole => "clusterroles",
            Self::ClusterRoleBinding => "clusterrolebindings",
        }
    }

    fn is_role(self) -> bool {
        match self {
            Self::Role | Self::ClusterRole => true,
            Self::RoleBinding | Self::ClusterRoleBinding => false,
        }
    }
}

// === impl RbacObject ===

impl RbacObject<'_> {
    /// The object's key.
    pub(super) fn key(&self, kind: Kind) -> Key {
        Key { kind, namespace: self.metadata.namespace.clone(), name: self.metadata.name.clone() }
    }

    fn binding(self, kind: Kind) -> Binding {
        let RoleRef { kind: role_kind, name } = self.role_ref.unwrap_or_default();
        let namespace = self.metadata.namespace;
        let subjects = self.subjects.unwrap_or_default().into_iter();
        let subjects = subjects.filter_map(|subject| subject.named(&namespace)).collect();
        let role = match (&*role_kind, kind) {
            ("Role", Kind::RoleBinding) => Key { kind: Kind::Role, namespace, name },
            _ => Key { kind: Kind::ClusterRole, namespace: Box::default(), name },
        };
        Binding { role, subjects }
    }
}

// === impl RawSubject ===

impl RawSubject {
    /// Converts to a user or group. A ServiceAccount's namespace defaults to its binding's.
    fn named(self, binding_namespace: &str) -> Option<Subject> {
        let Self { kind, name, namespace } = self;
        match &*kind {
            "User" => Some(Subject::User(name)),
            "Group" => Some(Subject::Group(name)),
            "ServiceAccount" => {
                let namespace = if namespace.is_empty() { binding_namespace } else { &namespace };
                Some(Subject::User(format!("system:serviceaccount:{namespace}:{name}").into()))
            }
            _ => None,
        }
    }
}

// === impl Rbac ===

impl Rbac {
    /// Adds or updates an object. Returns the subjects that may have lost permissions.
    pub(super) fn set(&mut self, kind: Kind, object: RbacObject<'_>) -> Option<Named> {
        let key = object.key(kind);
        if kind.is_role() {
            let rules = self.keys.hash_one(object.rules.map(RawValue::get).unwrap_or_default());
            let before = self.roles.insert(key.clone(), rules);
            return before.filter(|before| *before != rules).and_then(|_| self.bound_to(&key));
        }
        let now = object.binding(kind);
        let lost = self.bindings.get(&key).and_then(|before| before.lost(&now));
        self.bindings.insert(key.clone(), now);
        lost.map(|subjects| Named { subjects, namespace: key.reach() })
    }

    /// Removes an object. Returns the subjects that may have lost permissions.
    pub(super) fn delete(&mut self, key: &Key) -> Option<Named> {
        if key.kind.is_role() {
            self.roles.remove(key)?;
            return self.bound_to(key);
        }
        let Binding { subjects, .. } = self.bindings.remove(key)?;
        (!subjects.is_empty())
            .then(|| Named { subjects: subjects.into_iter().collect(), namespace: key.reach() })
    }

    /// Removes the objects of `kind` that are not in `all`, and returns the affected subjects.
    pub(super) fn retain(&mut self, kind: Kind, all: &HashSet<Key>) -> Vec<Named> {
        let keys = self.roles.keys().chain(self.bindings.keys());
        let gone = keys.filter(|key| key.kind == kind && !all.contains(key));
        let gone: Vec<_> = gone.cloned().collect();
        gone.iter().filter_map(|key| self.delete(key)).collect()
    }

    /// Whether the index exceeds its capacity.
    pub(super) fn is_full(&self) -> bool {
        self.bindings.len() + self.roles.len() > MAX_OBJECTS
    }

    /// Removes all objects of `kind` without reporting them.
    pub(super) fn forget(&mut self, kind: Kind) {
        self.bindings.retain(|key, _| key.kind != kind);
        self.roles.retain(|key, _| key.kind != kind);
    }

    /// The subjects bound to a role. The result is cluster-wide unless all its bindings are in one namespace.
    fn bound_to(&self, role: &Key) -> Option<Named> {
        let mut named: Option<Named> = None;
        for (key, binding) in self.bindings.iter().filter(|(_, binding)| binding.role == *role) {
            let subjects = binding.subjects.iter().cloned();
            match &mut named {
                None => named = Some(Named { subjects: subjects.collect(), namespace: key.reach() }),
                Some(named) => {
                    named.subjects.extend(subjects);
                    if named.namespace != key.reach() {
                        named.namespace = None;
                    }
                }
            }
        }
        named.filter(|named| !named.subjects.is_empty())
    }
}

// === impl Key ===

impl Key {
    fn reach(&self) -> Option<Box<str>> {
        (!self.namespace.is_empty()).then(|| self.namespace.clone())
    }
}

// === impl Binding ===

impl Binding {
    /// The subjects that lose this binding's role when it is replaced by `next`.
    fn lost(&self, next: &Self) -> Option<HashSet<Subject>> {
        let is_same_role = self.role == next.role;
        let is_lost = |subject: &&Subject| !is_same_role || !next.subjects.contains(subject);
        let lost: HashSet<_> = self.subjects.iter().filter(is_lost).cloned().collect();
        (!lost.is_empty()).then_some(lost)
    }
}
