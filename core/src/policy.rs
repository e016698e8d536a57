//! The policy for which resources may be mirrored. An allowed resource does not necessarily exist upstream.

use std::collections::BTreeSet;

use crate::mirror::{MirrorEncoding, MirrorId};
use crate::resource::{GroupResource, GroupVersionResource};

/// Resources that are mirrored only if configured explicitly, because they have high churn and few watchers,
/// bypass kube-apiserver's watch cache, or are sensitive.
const EXCLUDED_BY_DEFAULT: [&str; 4] =
    ["events", "events.events.k8s.io", "leases.coordination.k8s.io", "secrets"];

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
        if self.named.is_empty() {
            return !EXCLUDED_BY_DEFAULT.contains(&resource.to_string().as_str());
        }
        self.named.contains(&resource)
    }

    /// Whether a mirror runs even while it is unused: the JSON mirror of a configured resource.
    pub fn pins(&self, id: &MirrorId) -> bool {
        id.encoding == MirrorEncoding::JSON && self.named.contains(&id.group_resource())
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
}
