//! The policy for which resources may be mirrored. An allowed resource does not necessarily exist upstream.

use std::collections::BTreeSet;
use std::sync::Arc;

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

/// Whether the resource is Events, which no policy allows. etcd expires many of them in one revision, whereas
/// a mirror has one change per revision, and their field `source` is computed.
pub fn is_never_mirrored(resource: &GroupResource) -> bool {
    &*resource.resource == "events" && matches!(&*resource.group, "" | "events.k8s.io")
}

/// Decides which resources may be mirrored.
#[derive(Clone, Debug, Default)]
pub struct MirrorPolicy {
    /// The configured allowlist. If it is not empty, no other resources are mirrored.
    pub named: BTreeSet<GroupResource>,
}

impl MirrorPolicy {
    /// Whether the resource may be mirrored.
    pub fn allows(&self, resource: &GroupVersionResource) -> bool {
        let resource = resource.group_resource();
        if is_never_mirrored(&resource) {
            return false;
        }
        if self.named.is_empty() {
            return !EXCLUDED_BY_DEFAULT.contains(&resource.to_string().as_str());
        }
        self.named.contains(&resource)
    }

    /// Whether a mirror runs even while it is unused: the JSON mirror of a configured resource.
    pub fn pins(&self, id: &MirrorId) -> bool {
        id.representation == Representation::JSON && self.named.contains(&id.group_resource())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pods() -> GroupVersionResource {
        GroupVersionResource::new("", "v1", "pods")
    }

    fn secrets() -> GroupVersionResource {
        GroupVersionResource::new("", "v1", "secrets")
    }

    #[test]
    fn default_policy_allows_all_but_excluded_resources() {
        let policy = MirrorPolicy::default();
        assert!(policy.allows(&pods()));
        for (group, resource) in
            [("", "events"), ("events.k8s.io", "events"), ("coordination.k8s.io", "leases"), ("", "secrets")]
        {
            assert!(!policy.allows(&GroupVersionResource::new(group, "v1", resource)), "{resource}.{group}");
        }
    }

    #[test]
    fn allowlist_allows_only_listed_resources() {
        let policy = MirrorPolicy { named: [GroupResource::parse("secrets")].into() };
        assert!(policy.allows(&secrets()), "the allowlist overrides the default exclusions");
        assert!(!policy.allows(&pods()));
    }

    #[test]
    fn allowlist_of_only_events_allows_nothing() {
        let policy = MirrorPolicy { named: [GroupResource::parse("events")].into() };
        assert!(!policy.allows(&GroupVersionResource::new("", "v1", "events")) && !policy.allows(&pods()));
    }
}
