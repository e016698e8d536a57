//! The released names of renamed items. Nothing else in the workspace may use them.

mod macros;

use bytes::Bytes;

use crate::interest::Interest;
use crate::internal::{renamed_items, renamed_methods};
use crate::mirror::{BookmarkTemplate, SplitObject};
use crate::release::ContentRelease;
use crate::resource::{Family, GroupVersionResource};
use crate::window::WindowBounds;

renamed_items! {
    pub(crate) mod accept in crate::accept {
        type Asked<'a> = NegotiationRequest;
        type Negotiated = NegotiatedFormat;
        use ReadVerb as Want;
        use accepts_gzip as takes_gzip;
    }
    pub(crate) mod message in crate::message { type Counted = ObjectCount; use ShardReadError as Unanswered; }
    pub(crate) mod options in crate::options { use ListScope as Reach; }
    pub(crate) mod release in crate::release {
        type Imprint = MirrorDigest;
        type Written = ReleaseAnnouncement;
        use ContentRelease as Writer;
    }
    pub(crate) mod request_info in crate::request_info { use UnservedReason as Unserved; }
    pub(crate) mod scan in crate::scan { type Scanned<'a> = ScannedObject; }
    pub(crate) mod statement in crate::statement { type Malformed = MalformedStatement; }
}

renamed_methods! {
    impl ContentRelease { fn is_like(self, other: Self) -> bool = is_compatible_with; }
    impl Interest { fn looks_at_fields(&self) -> bool = uses_selectable_fields; }
    impl WindowBounds { fn of_one_in(shards: usize) -> Self = per_shard; }
}

#[doc(hidden)]
impl BookmarkTemplate {
    #[deprecated = "use `from_parts`"]
    pub fn from_pieces(plain: (Bytes, Bytes), end: (Bytes, Bytes)) -> Self {
        let split = |(head, tail)| SplitObject { head, tail };
        Self::from_parts(split(plain), split(end))
    }

    #[deprecated = "use `plain_parts`"]
    pub fn plain_pieces(&self) -> (Bytes, Bytes) {
        let SplitObject { head, tail } = self.plain_parts().clone();
        (head, tail)
    }

    #[deprecated = "use `end_parts`"]
    pub fn end_pieces(&self) -> (Bytes, Bytes) {
        let SplitObject { head, tail } = self.end_parts().clone();
        (head, tail)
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

#[doc(hidden)]
impl GroupVersionResource {
    /// Guesses from the group whether the resource is built in. Only discovery can tell for certain.
    #[deprecated = "use the family that discovery reports"]
    pub fn likely_family(&self) -> Family {
        if !self.group.contains('.') || BUILT_IN_GROUPS.contains(&&*self.group) {
            Family::BuiltIn
        } else {
            Family::Custom
        }
    }
}
