//! The policy for which resources may be mirrored. An allowed resource does not necessarily exist upstream.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::built_in;
use crate::mirror::{MirrorId, Representation};
use crate::resource::{GroupResource, GroupVersionResource};

/// Resources that are mirrored only if configured explicitly, because they have high churn and few watchers,
/// or are sensitive.
const EXCLUDED_BY_DEFAULT: [&str; 2] = ["leases.coordination.k8s.io", "secrets"];

/// A resource whose mirror is loaded at startup.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamedResource {
    /// The resource.
    pub resource: GroupResource,
    /// The version to load; `None` for upstream's preferred one.
    pub version: Option<Arc<str>>,
}

impl From<GroupResource> for NamedResource {
    fn from(resource: GroupResource) -> Self {
        Self { resource, version: None }
    }
}

/// A mirror that is loaded at startup, and excludes no other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Preload {
    /// The resource.
    pub named: NamedResource,
    /// The form to load. The resource's other forms are mirrored on demand.
    pub representation: Representation,
}

impl Preload {
    /// Whether weir starts although the apiserver lacks the resource. That holds for custom resources, since a program may
    /// define only the kinds of its enabled features. They have no protobuf encoding.
    pub fn may_be_undefined(&self) -> bool {
        self.representation == Representation::JSON && !built_in::has_group(&self.named.resource.group)
    }
}

/// Decides which mirrors a process may run, and which it keeps.
#[derive(Clone, Debug, Default)]
pub struct MirrorPolicy {
    /// The allowlist of `--mirror`. If it is not empty, only these resources and the preloads are mirrored.
    pub named: Vec<NamedResource>,
    /// The mirrors of `--preload`.
    pub preloads: Vec<Preload>,
}

impl MirrorPolicy {
    /// Whether the resource may be mirrored.
    pub fn allows(&self, resource: &GroupVersionResource) -> bool {
        let resource = resource.group_resource();
        let is_allowed = match self.named.is_empty() {
            true => !EXCLUDED_BY_DEFAULT.contains(&resource.to_string().as_str()),
            false => self.names(&resource),
        };
        is_allowed || self.preloads_of(&resource).next().is_some()
    }

    /// Whether the allowlist has the resource.
    pub fn names(&self, resource: &GroupResource) -> bool {
        self.named.iter().any(|named| named.resource == *resource)
    }

    /// Whether a mirror runs even while it is unused: a preload, or the JSON mirror of a resource in the allowlist.
    pub fn pins(&self, id: &MirrorId) -> bool {
        (id.representation == Representation::JSON && self.names(&id.group_resource()))
            || self.is_preloaded(id)
    }

    /// Whether `--preload` names the mirror.
    pub fn is_preloaded(&self, id: &MirrorId) -> bool {
        self.preloads_of(&id.group_resource()).any(|preload| preload.representation == id.representation)
    }

    /// The resources that are loaded at startup.
    pub fn loaded_at_startup(&self) -> BTreeSet<GroupResource> {
        let preloaded = self.preloads.iter().map(|preload| &preload.named);
        self.named.iter().chain(preloaded).map(|named| named.resource.clone()).collect()
    }

    fn preloads_of(&self, resource: &GroupResource) -> impl Iterator<Item = &Preload> {
        self.preloads.iter().filter(|preload| preload.named.resource == *resource)
    }
}

/// The resources of a default apiserver that weir mirrors on demand, except Events, whose permission is granted apart.
pub fn mirrored_on_demand() -> impl Iterator<Item = GroupResource> {
    let watchable = built_in::watchable_by_default().filter(|resource| !resource.is_events());
    watchable.filter(|GroupResource { group, resource }| {
        MirrorPolicy::default().allows(&GroupVersionResource::new(group, "", resource))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pods() -> GroupVersionResource {
        GroupVersionResource::new("", "v1", "pods")
    }

    fn named(name: &str) -> NamedResource {
        GroupResource::parse(name).into()
    }

    fn secrets() -> GroupVersionResource {
        GroupVersionResource::new("", "v1", "secrets")
    }

    #[test]
    fn default_policy_allows_all_but_excluded_resources() {
        let policy = MirrorPolicy::default();
        assert!(policy.allows(&pods()));
        for (group, resource) in [("coordination.k8s.io", "leases"), ("", "secrets")] {
            assert!(!policy.allows(&GroupVersionResource::new(group, "v1", resource)), "{resource}.{group}");
        }
    }

    #[test]
    fn only_a_custom_resource_in_json_may_be_undefined() {
        let may = |name, representation| Preload { named: named(name), representation }.may_be_undefined();
        assert!(may("gateways.gateway.networking.k8s.io", Representation::JSON));
        assert!(!may("gateways.gateway.networking.k8s.io", Representation::PROTOBUF));
        for built_in in ["podz", "fleets.apps", "fleets.networking.k8s.io"] {
            assert!(!may(built_in, Representation::JSON), "{built_in}");
        }
    }

    #[test]
    fn allowlist_allows_only_listed_resources() {
        let policy = MirrorPolicy { named: vec![named("secrets")], preloads: Vec::new() };
        assert!(policy.allows(&secrets()), "the allowlist overrides the default exclusions");
        assert!(!policy.allows(&pods()));
    }

    #[test]
    fn a_preload_allows_its_resource_pins_its_representation_and_excludes_nothing() {
        let core = |name| GroupVersionResource::new("", "v1", name);
        let preload = |name| Preload { named: named(name), representation: Representation::PROTOBUF };
        let mut policy = MirrorPolicy::default();
        let allowed = |policy: &MirrorPolicy| {
            ["secrets", "pods", "nodes", "events"].map(|name| policy.allows(&core(name)))
        };
        assert_eq!(allowed(&policy), [false, true, true, true]);
        policy.preloads = vec![preload("secrets"), preload("events")];
        assert_eq!(allowed(&policy), [true, true, true, true]);
        policy.named.push(named("pods"));
        assert_eq!(allowed(&policy), [true, true, false, true]);
        let pins = |representation| policy.pins(&core("secrets").mirrored_as(representation));
        assert_eq!([Representation::PROTOBUF, Representation::JSON].map(pins), [true, false]);
    }
}
