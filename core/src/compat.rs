//! Released methods that forward to their current names.

use bytes::Bytes;

use crate::interest::Interest;
use crate::mirror::{BookmarkTemplate, SplitObject};
use crate::release::ContentRelease;
use crate::resource::{Family, GroupVersionResource};
use crate::window::WindowBounds;

impl BookmarkTemplate {
    #[doc(hidden)]
    pub fn from_pieces(plain: (Bytes, Bytes), end: (Bytes, Bytes)) -> Self {
        let split = |(head, tail)| SplitObject { head, tail };
        Self::from_parts(split(plain), split(end))
    }

    #[doc(hidden)]
    pub fn plain_pieces(&self) -> (Bytes, Bytes) {
        let SplitObject { head, tail } = self.plain_parts().clone();
        (head, tail)
    }

    #[doc(hidden)]
    pub fn end_pieces(&self) -> (Bytes, Bytes) {
        let SplitObject { head, tail } = self.end_parts().clone();
        (head, tail)
    }
}

impl ContentRelease {
    #[doc(hidden)]
    pub fn is_like(self, other: Self) -> bool {
        self.is_compatible_with(other)
    }
}

impl Interest {
    #[doc(hidden)]
    pub fn looks_at_fields(&self) -> bool {
        self.uses_selectable_fields()
    }
}

impl WindowBounds {
    #[doc(hidden)]
    pub fn of_one_in(shards: usize) -> Self {
        Self::per_shard(shards)
    }
}

/// Some of the dotted API groups built into kube-apiserver.
const BUILT_IN_GROUPS: [&str; 18] = [
    "admissionregistration.k8s.io",
    "apiextensions.k8s.io",
    "apiregistration.k8s.io",
    "authentication.k8s.io",
    "authorization.k8s.io",
    "certificates.k8s.io",
    "coordination.k8s.io",
    "discovery.k8s.io",
    "events.k8s.io",
    "flowcontrol.apiserver.k8s.io",
    "internal.apiserver.k8s.io",
    "networking.k8s.io",
    "node.k8s.io",
    "rbac.authorization.k8s.io",
    "resource.k8s.io",
    "scheduling.k8s.io",
    "storage.k8s.io",
    "storagemigration.k8s.io",
];

impl GroupVersionResource {
    /// Guesses from the group whether the resource is built in. Only discovery can tell for certain.
    #[doc(hidden)]
    pub fn likely_family(&self) -> Family {
        if !self.group.contains('.') || BUILT_IN_GROUPS.contains(&&*self.group) {
            Family::BuiltIn
        } else {
            Family::Custom
        }
    }
}
