//! An index of RBAC objects. It evaluates reads, and determines whose watches a change may affect.
//!
//! RBAC is additive, so only removals affect anyone. Any change to a role's rules counts as a possible
//! removal.
//!
//! Tenants write these objects, and all decisions share the index's lock. So an object is parsed before the
//! lock is taken, and each update and decision has a bound. A read whose rule is beyond a bound is reviewed.

mod rules;
mod subjects;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use weir_core::{ObjectKey, ResourceVersion};

use self::rules::Rules;
use self::subjects::SubjectIndex;
use crate::auth::grants::{RbacChange, Subject};
use crate::auth::identity::Identity;
use crate::auth::review::attributes::Attributes;

/// The index's capacity: 100,000 objects of 1.5 KB; typical clusters have thousands. Beyond it a resource is
/// not indexed: every read is reviewed, and revocations wait for the periodic reauthorization.
const MAX_BYTES: usize = 150 << 20;
/// The most that a binding's subjects may take in the index. That is about 1,000 of them.
const MAX_SUBJECTS_BYTES: usize = 1 << 20;
/// The estimated overhead of an object, and of a subject with its entry in the [`SubjectIndex`].
const OBJECT_BYTES: usize = 400;
const SUBJECT_BYTES: usize = 900;
/// The most bytes of roles that one decision reads: about 10,000 values. The role `admin` has about 500.
const MAX_DECISION_BYTES: usize = 512 << 10;
/// A change of a role with about this many subjects or more affects [`Subject::Anyone`].
const MAX_AFFECTED: usize = 10_000;

/// Its keys are secret, so that nobody can hide a change behind a collision.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The four RBAC resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::auth) enum RbacKind {
    Role,
    RoleBinding,
    ClusterRole,
    ClusterRoleBinding,
}

/// The key of an RBAC object. The namespace is empty at cluster scope.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::auth) struct RbacKey {
    pub(in crate::auth) kind: RbacKind,
    pub(in crate::auth) namespace: Box<str>,
    pub(in crate::auth) name: Box<str>,
}

/// The fields of an RBAC object or service account that weir uses.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::auth) struct RbacObject<'a> {
    pub(in crate::auth) metadata: Metadata,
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
pub(in crate::auth) struct Metadata {
    pub(in crate::auth) name: Box<str>,
    pub(in crate::auth) namespace: Box<str>,
    pub(in crate::auth) uid: Box<str>,
    pub(in crate::auth) deletion_timestamp: Option<IgnoredAny>,
    resource_version: Box<str>,
    /// A list's continue token.
    #[serde(rename = "continue")]
    pub(in crate::auth) continue_token: Option<Box<str>>,
}

#[derive(Debug, Default, Hash, Deserialize)]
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

/// A role or binding in the form that the index holds.
#[derive(Debug)]
pub(in crate::auth) struct RbacEntry {
    key: RbacKey,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Role(Role),
    Binding(Binding),
}

/// The index of roles and bindings.
#[derive(Debug, Default)]
pub(in crate::auth) struct RbacIndex {
    bindings: HashMap<RbacKey, Binding>,
    roles: HashMap<RbacKey, Role>,
    by_subject: SubjectIndex,
    /// The bindings of each role.
    by_role: HashMap<RbacKey, HashSet<RbacKey>>,
    /// The estimated size of all objects.
    bytes: usize,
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
#[derive(Debug)]
struct Binding {
    role: RbacKey,
    /// Only [`Subject::Anyone`] if they are too large to index.
    subjects: HashSet<Subject>,
    /// A hash of the role and of all subjects.
    hash: u64,
    /// The estimated size of the role's key and of the subjects.
    bytes: usize,
}

impl RbacKind {
    /// All four resources.
    pub(in crate::auth) const ALL: [Self; 4] =
        [Self::Role, Self::RoleBinding, Self::ClusterRole, Self::ClusterRoleBinding];

    /// The plural resource name.
    pub(in crate::auth) fn resource(self) -> &'static str {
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
    /// `None` if the resourceVersion is not a number.
    pub(in crate::auth) fn revision(&self) -> Option<ResourceVersion> {
        self.resource_version.parse().ok()
    }

    /// The object's namespace and name.
    pub(in crate::auth) fn key(&self) -> ObjectKey {
        ObjectKey::new(&self.namespace, &self.name)
    }
}

impl RbacObject<'_> {
    /// Does the part of an update whose time grows with the object's size.
    pub(in crate::auth) fn into_entry(self, kind: RbacKind) -> RbacEntry {
        let key = RbacKey::new(kind, &self.metadata.key());
        let content = if kind.is_role() {
            let rules = self.rules.map_or_default(RawValue::get);
            Content::Role(Role { rules: Rules::parse(rules), hash: HASHER.hash_one(rules), since: 0 })
        } else {
            Content::Binding(self.binding(kind))
        };
        RbacEntry { key, content }
    }

    fn binding(self, kind: RbacKind) -> Binding {
        let RoleRef { kind: role_kind, name } = self.role_ref.unwrap_or_default();
        let namespace = self.metadata.namespace;
        let is_valid = match kind {
            RbacKind::RoleBinding => !namespace.is_empty() && ["Role", "ClusterRole"].contains(&&*role_kind),
            _ => namespace.is_empty() && &*role_kind == "ClusterRole",
        };
        let subjects = self.subjects.filter(|_| is_valid).unwrap_or_default();
        let role = match (&*role_kind, kind) {
            ("Role", RbacKind::RoleBinding) => {
                RbacKey { kind: RbacKind::Role, namespace: namespace.clone(), name }
            }
            _ => RbacKey { kind: RbacKind::ClusterRole, namespace: Box::default(), name },
        };
        let hash = HASHER.hash_one((&role, &subjects));
        let size = |subject: &RawSubject| {
            SUBJECT_BYTES + role.bytes() + 2 * (subject.name.len() + subject.namespace.len())
        };
        let (subjects, bytes) = match subjects.iter().map(size).sum::<usize>() {
            bytes if bytes > MAX_SUBJECTS_BYTES => (HashSet::from([Subject::Anyone]), 0),
            bytes => (subjects.into_iter().filter_map(|raw| raw.into_subject(&namespace)).collect(), bytes),
        };
        Binding { bytes: bytes + 2 * role.bytes(), role, subjects, hash }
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
    pub(in crate::auth) fn allows(&self, user: &Identity, read: &Attributes) -> Option<u64> {
        let mut budget = MAX_DECISION_BYTES;
        for (key, bound) in self.by_subject.roles(user, read.namespace()) {
            budget = budget.checked_sub(OBJECT_BYTES + key.bytes())?;
            let Some(role) = self.roles.get(key) else { continue };
            budget = budget.checked_sub(role.rules.bytes())?;
            if role.rules.allow(read) {
                return Some(role.since.max(bound.since));
            }
        }
        None
    }

    /// Adds or updates an object. Returns the subjects that may have lost permissions.
    pub(in crate::auth) fn set(&mut self, RbacEntry { key, content }: RbacEntry) -> Option<RbacChange> {
        self.version += 1;
        match content {
            Content::Role(role) => self.set_role(&key, role),
            Content::Binding(binding) => self.set_binding(&key, binding),
        }
    }

    fn set_role(&mut self, key: &RbacKey, role: Role) -> Option<RbacChange> {
        if self.roles.get(key).is_some_and(|known| known.hash == role.hash) {
            return None;
        }
        let previous = self.remove_role(key);
        self.bytes += key.entry_bytes() + role.rules.bytes();
        self.roles.insert(key.clone(), Role { since: self.version, ..role });
        previous.and_then(|_| self.subjects_of(key))
    }

    fn set_binding(&mut self, key: &RbacKey, binding: Binding) -> Option<RbacChange> {
        if self.bindings.get(key).is_some_and(|known| known.hash == binding.hash) {
            return None;
        }
        // Added before the previous ones are removed, so that a subject that stays keeps its version.
        for subject in &binding.subjects {
            self.by_subject.add(subject, &key.namespace, &binding.role, self.version);
        }
        let removed = self.remove_binding(key).and_then(|previous| previous.removed_subjects(&binding));
        self.bytes += key.entry_bytes() + binding.bytes;
        self.by_role.entry(binding.role.clone()).or_default().insert(key.clone());
        self.bindings.insert(key.clone(), binding);
        removed.map(|subjects| RbacChange { subjects, namespace: key.scope() })
    }

    fn remove_role(&mut self, key: &RbacKey) -> Option<Role> {
        let role = self.roles.remove(key)?;
        self.bytes -= key.entry_bytes() + role.rules.bytes();
        Some(role)
    }

    fn remove_binding(&mut self, key: &RbacKey) -> Option<Binding> {
        let binding = self.bindings.remove(key)?;
        self.bytes -= key.entry_bytes() + binding.bytes;
        for subject in &binding.subjects {
            self.by_subject.remove(subject, &key.namespace, &binding.role);
        }
        if let Some(bindings) = self.by_role.get_mut(&binding.role) {
            bindings.remove(key);
            if bindings.is_empty() {
                self.by_role.remove(&binding.role);
            }
        }
        Some(binding)
    }

    /// Removes an object. Returns the subjects that may have lost permissions.
    pub(in crate::auth) fn delete(&mut self, key: &RbacKey) -> Option<RbacChange> {
        self.version += 1;
        if key.kind.is_role() {
            self.remove_role(key)?;
            return self.subjects_of(key);
        }
        let Binding { subjects, .. } = self.remove_binding(key)?;
        (!subjects.is_empty()).then(|| RbacChange { subjects, namespace: key.scope() })
    }

    /// A number that changes with each update and removal.
    pub(in crate::auth) fn version(&self) -> u64 {
        self.version
    }

    /// The keys of all objects of `kind`.
    pub(in crate::auth) fn keys(&self, kind: RbacKind) -> impl Iterator<Item = ObjectKey> {
        let keys = self.roles.keys().chain(self.bindings.keys()).filter(move |key| key.kind == kind);
        keys.map(|key| ObjectKey::new(&key.namespace, &key.name))
    }

    /// Whether the index exceeds its capacity.
    pub(in crate::auth) fn is_full(&self) -> bool {
        self.bytes > MAX_BYTES
    }

    /// The subjects bound to a role. The result is cluster-wide unless all its bindings are in one namespace.
    fn subjects_of(&self, role: &RbacKey) -> Option<RbacChange> {
        let keys = self.by_role.get(role)?;
        let mut change = RbacChange { subjects: HashSet::new(), namespace: keys.iter().next()?.scope() };
        let mut budget = MAX_AFFECTED * SUBJECT_BYTES;
        for (key, binding) in keys.iter().filter_map(|key| self.bindings.get_key_value(key)) {
            let Some(rest) = budget.checked_sub(key.entry_bytes() + binding.bytes) else {
                return Some(RbacChange {
                    subjects: HashSet::from([Subject::Anyone]),
                    namespace: role.scope(),
                });
            };
            budget = rest;
            change.subjects.extend(binding.subjects.iter().cloned());
            if change.namespace != key.scope() {
                change.namespace = None;
            }
        }
        (!change.subjects.is_empty()).then_some(change)
    }
}

impl RbacKey {
    pub(in crate::auth) fn new(kind: RbacKind, key: &ObjectKey) -> Self {
        Self { kind, namespace: key.namespace().into(), name: key.name().into() }
    }

    fn scope(&self) -> Option<Box<str>> {
        (!self.namespace.is_empty()).then(|| self.namespace.clone())
    }

    fn bytes(&self) -> usize {
        self.namespace.len() + self.name.len()
    }

    /// The size of an object without its content. The index holds a binding's key twice.
    fn entry_bytes(&self) -> usize {
        OBJECT_BYTES + 2 * self.bytes()
    }
}

impl Binding {
    /// The subjects that lose this binding's role when it is replaced by a different binding.
    fn removed_subjects(mut self, next: &Self) -> Option<HashSet<Subject>> {
        if self.role == next.role {
            self.subjects.retain(|subject| *subject == Subject::Anyone || !next.subjects.contains(subject));
        }
        (!self.subjects.is_empty()).then_some(self.subjects)
    }
}
