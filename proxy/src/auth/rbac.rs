//! An index of RBAC objects. It evaluates reads, and determines whose watches a change may affect.
//!
//! RBAC is additive, so only removals affect anyone. Any change to a role's rules counts as a possible
//! removal.

mod rules;
mod subjects;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use weir_core::ObjectKey;

use self::rules::Rules;
use self::subjects::SubjectIndex;
use super::attributes::Attributes;
use super::grants::{RbacChange, Subject};
use super::identity::Identity;

/// The maximum indexed objects: 100,000 × ~1.5 KB ≈ 150 MB; typical clusters have thousands. Beyond it a
/// resource is not indexed: every read is reviewed, and revocations wait for the periodic reauthorization.
const MAX_OBJECTS: usize = 100_000;

/// The four RBAC resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum RbacKind {
    Role,
    RoleBinding,
    ClusterRole,
    ClusterRoleBinding,
}

/// The key of an RBAC object. The namespace is empty at cluster scope.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct RbacKey {
    pub(super) kind: RbacKind,
    pub(super) namespace: Box<str>,
    pub(super) name: Box<str>,
}

/// The fields of an RBAC object or service account that weir uses.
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
    pub(super) uid: Box<str>,
    pub(super) deletion_timestamp: Option<IgnoredAny>,
    pub(super) resource_version: Box<str>,
    /// A list's continue token.
    #[serde(rename = "continue")]
    pub(super) continue_token: Option<Box<str>>,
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
pub(super) struct RbacIndex {
    hasher: RandomState,
    bindings: HashMap<RbacKey, Binding>,
    roles: HashMap<RbacKey, Role>,
    by_subject: SubjectIndex,
    /// The number of updates so far.
    version: u64,
}

#[derive(Debug)]
struct Role {
    rules: Rules,
    /// A hash of all its rules, including those that are not evaluated.
    hash: u64,
    /// The index's version when the rules last changed.
    since: u64,
}

/// A binding's role and subjects.
#[derive(Debug, PartialEq, Eq)]
struct Binding {
    role: RbacKey,
    subjects: Box<[Subject]>,
}

impl RbacKind {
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

impl Metadata {
    /// The object's namespace and name.
    pub(super) fn key(&self) -> ObjectKey {
        ObjectKey::new(&self.namespace, &self.name)
    }
}

impl RbacObject<'_> {
    /// The object's key.
    pub(super) fn key(&self, kind: RbacKind) -> RbacKey {
        RbacKey { kind, namespace: self.metadata.namespace.clone(), name: self.metadata.name.clone() }
    }

    fn binding(self, kind: RbacKind) -> Binding {
        let RoleRef { kind: role_kind, name } = self.role_ref.unwrap_or_default();
        let namespace = self.metadata.namespace;
        let is_valid = match kind {
            RbacKind::RoleBinding => !namespace.is_empty() && ["Role", "ClusterRole"].contains(&&*role_kind),
            _ => namespace.is_empty() && &*role_kind == "ClusterRole",
        };
        let subjects = self.subjects.filter(|_| is_valid).unwrap_or_default().into_iter();
        let subjects = subjects.filter_map(|subject| subject.into_subject(&namespace)).collect();
        let role = match (&*role_kind, kind) {
            ("Role", RbacKind::RoleBinding) => RbacKey { kind: RbacKind::Role, namespace, name },
            _ => RbacKey { kind: RbacKind::ClusterRole, namespace: Box::default(), name },
        };
        Binding { role, subjects }
    }
}

impl RawSubject {
    /// Converts to a user or group. A ServiceAccount's namespace defaults to its binding's.
    fn into_subject(self, binding_namespace: &str) -> Option<Subject> {
        let Self { kind, name, namespace } = self;
        match &*kind {
            "User" => Some(Subject::User(name)),
            "Group" => Some(Subject::Group(name)),
            "ServiceAccount" => {
                let namespace = if namespace.is_empty() { binding_namespace } else { &namespace };
                let user = format!("system:serviceaccount:{namespace}:{name}");
                (!namespace.is_empty()).then(|| Subject::User(user.into()))
            }
            _ => None,
        }
    }
}

impl RbacIndex {
    /// Whether a binding allows the read. If so, returns the version of the later of the binding and its role.
    pub(super) fn allows(&self, user: &Identity, read: &Attributes) -> Option<u64> {
        self.by_subject.roles(user, &read.namespace).find_map(|(key, bound)| {
            let role = self.roles.get(key).filter(|role| role.rules.allow(read))?;
            Some(role.since.max(bound.since))
        })
    }

    /// Adds or updates an object. Returns the subjects that may have lost permissions.
    pub(super) fn set(&mut self, kind: RbacKind, object: RbacObject<'_>) -> Option<RbacChange> {
        let key = object.key(kind);
        self.version += 1;
        if kind.is_role() {
            return self.set_role(&key, object.rules.map(RawValue::get).unwrap_or_default());
        }
        let binding = object.binding(kind);
        for subject in &binding.subjects {
            self.by_subject.add(subject, &key.namespace, &binding.role, self.version);
        }
        let removed = self.remove_binding(&key).and_then(|previous| previous.removed_subjects(&binding));
        self.bindings.insert(key.clone(), binding);
        removed.map(|subjects| RbacChange { subjects, namespace: key.scope() })
    }

    fn set_role(&mut self, key: &RbacKey, rules: &str) -> Option<RbacChange> {
        let hash = self.hasher.hash_one(rules);
        if self.roles.get(key).is_some_and(|role| role.hash == hash) {
            return None;
        }
        self.roles.insert(key.clone(), Role { rules: Rules::parse(rules), hash, since: self.version })?;
        self.subjects_of(key)
    }

    fn remove_binding(&mut self, key: &RbacKey) -> Option<Binding> {
        let binding = self.bindings.remove(key)?;
        for subject in &binding.subjects {
            self.by_subject.remove(subject, &key.namespace, &binding.role);
        }
        Some(binding)
    }

    /// Removes an object. Returns the subjects that may have lost permissions.
    pub(super) fn delete(&mut self, key: &RbacKey) -> Option<RbacChange> {
        if key.kind.is_role() {
            self.roles.remove(key)?;
            return self.subjects_of(key);
        }
        let Binding { subjects, .. } = self.remove_binding(key)?;
        (!subjects.is_empty())
            .then(|| RbacChange { subjects: subjects.into_iter().collect(), namespace: key.scope() })
    }

    /// Removes the objects of `kind` that are not in `listed`, and returns the affected subjects.
    pub(super) fn retain(&mut self, kind: RbacKind, listed: &HashSet<RbacKey>) -> Vec<RbacChange> {
        let keys = self.roles.keys().chain(self.bindings.keys());
        let deleted = keys.filter(|key| key.kind == kind && !listed.contains(key));
        let deleted: Vec<_> = deleted.cloned().collect();
        deleted.iter().filter_map(|key| self.delete(key)).collect()
    }

    /// Whether the index exceeds its capacity.
    pub(super) fn is_full(&self) -> bool {
        self.bindings.len() + self.roles.len() > MAX_OBJECTS
    }

    /// Removes all objects of `kind` without reporting them.
    pub(super) fn clear(&mut self, kind: RbacKind) {
        let bindings: Vec<_> = self.bindings.keys().filter(|key| key.kind == kind).cloned().collect();
        for key in &bindings {
            self.remove_binding(key);
        }
        self.roles.retain(|key, _| key.kind != kind);
    }

    /// The subjects bound to a role. The result is cluster-wide unless all its bindings are in one namespace.
    fn subjects_of(&self, role: &RbacKey) -> Option<RbacChange> {
        let mut change: Option<RbacChange> = None;
        for (key, binding) in self.bindings.iter().filter(|(_, binding)| binding.role == *role) {
            let subjects = binding.subjects.iter().cloned();
            match &mut change {
                None => change = Some(RbacChange { subjects: subjects.collect(), namespace: key.scope() }),
                Some(change) => {
                    change.subjects.extend(subjects);
                    if change.namespace != key.scope() {
                        change.namespace = None;
                    }
                }
            }
        }
        change.filter(|change| !change.subjects.is_empty())
    }
}

impl RbacKey {
    fn scope(&self) -> Option<Box<str>> {
        (!self.namespace.is_empty()).then(|| self.namespace.clone())
    }
}

impl Binding {
    /// The subjects that lose this binding's role when it is replaced by `next`.
    fn removed_subjects(&self, next: &Self) -> Option<HashSet<Subject>> {
        let is_same_role = self.role == next.role;
        let is_removed = |subject: &&Subject| !is_same_role || !next.subjects.contains(subject);
        let removed: HashSet<_> = self.subjects.iter().filter(is_removed).cloned().collect();
        (!removed.is_empty()).then_some(removed)
    }
}
