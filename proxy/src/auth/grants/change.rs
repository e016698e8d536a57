//! The subjects that an RBAC change affects.

use std::collections::HashSet;

use crate::auth::identity::Identity;

/// A subject of a binding. A ServiceAccount is represented by its user name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::auth) enum Subject {
    /// A user.
    User(Box<str>),
    /// A group.
    Group(Box<str>),
    /// Stands for more subjects than weir tracks. It is affected like each of them, and is allowed nothing.
    Anyone,
}

/// The subjects and scope of an RBAC change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::auth) struct RbacChange {
    /// The affected subjects.
    pub(in crate::auth) subjects: HashSet<Subject>,
    /// The affected namespace. `None` if the change is cluster-wide.
    pub(in crate::auth) namespace: Option<Box<str>>,
}

impl RbacChange {
    /// Whether the change affects a user, directly or through a group.
    pub(in crate::auth) fn affects(&self, identity: &Identity) -> bool {
        let is_subject = |subject| self.subjects.contains(&subject);
        is_subject(Subject::Anyone)
            || is_subject(Subject::User(identity.username.as_str().into()))
            || identity.groups.iter().any(|group| is_subject(Subject::Group(group.as_str().into())))
    }

    /// Whether the change applies to `namespace`, which is empty for cluster-scoped requests.
    pub(super) fn covers(&self, namespace: &str) -> bool {
        self.namespace.as_deref().is_none_or(|scope| scope == namespace)
    }
}
