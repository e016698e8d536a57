//! The roles that are bound to each user and group, so that a decision reads only the caller's bindings.

use std::collections::{BTreeMap, HashMap};

use super::RbacKey;
use crate::auth::grants::Subject;
use crate::auth::identity::Identity;

/// The bound roles by subject name, and then by the binding's namespace, which is empty at cluster scope.
type RolesByName = HashMap<Box<str>, HashMap<Box<str>, BTreeMap<RbacKey, BoundRole>>>;

/// The index of bindings by subject.
#[derive(Debug, Default)]
pub(super) struct SubjectIndex {
    users: RolesByName,
    groups: RolesByName,
}

/// The bindings of one role to one subject in one scope.
#[derive(Debug)]
pub(super) struct BoundRole {
    bindings: usize,
    /// The index's version when the first of them was added.
    pub(super) since: u64,
}

impl SubjectIndex {
    pub(super) fn add(&mut self, subject: &Subject, scope: &str, role: &RbacKey, version: u64) {
        let Some((by_name, name)) = self.map_of(subject) else { return };
        let roles = by_name.entry(name.into()).or_default().entry(scope.into()).or_default();
        roles.entry(role.clone()).or_insert(BoundRole { bindings: 0, since: version }).bindings += 1;
    }

    /// Undoes one [`Self::add`].
    pub(super) fn remove(&mut self, subject: &Subject, scope: &str, role: &RbacKey) {
        let Some((by_name, name)) = self.map_of(subject) else { return };
        let Some(scopes) = by_name.get_mut(name) else { return };
        let Some(roles) = scopes.get_mut(scope) else { return };
        match roles.get_mut(role) {
            Some(bound) if bound.bindings > 1 => bound.bindings -= 1,
            Some(_) | None => drop(roles.remove(role)),
        }
        if roles.is_empty() {
            scopes.remove(scope);
        }
        if scopes.is_empty() {
            by_name.remove(name);
        }
    }

    /// The roles that a user holds at cluster scope and in `namespace`.
    pub(super) fn roles<'a>(
        &'a self,
        user: &'a Identity,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a RbacKey, &'a BoundRole)> {
        let of_groups = user.groups.iter().filter_map(|group| self.groups.get(group.as_str()));
        self.users.get(user.username.as_str()).into_iter().chain(of_groups).flat_map(move |scopes| {
            let namespaced = scopes.get(namespace).filter(|_| !namespace.is_empty());
            scopes.get("").into_iter().chain(namespaced).flatten()
        })
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.users.is_empty() && self.groups.is_empty()
    }

    fn map_of<'a>(&mut self, subject: &'a Subject) -> Option<(&mut RolesByName, &'a str)> {
        match subject {
            Subject::User(name) => Some((&mut self.users, name)),
            Subject::Group(name) => Some((&mut self.groups, name)),
            Subject::Anyone => None,
        }
    }
}
