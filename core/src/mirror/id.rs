//! The identity of a mirror: its resource and encoding.

use std::fmt;

use crate::encoding::MirrorEncoding;
use crate::resource::{GroupResource, GroupVersionResource};

/// Identifies a mirror: one upstream collection in one encoding. Mirrors of the same resource share only its
/// resourceVersions.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MirrorId {
    /// The collection.
    pub resource: GroupVersionResource,
    /// The encoding of the stored objects.
    pub encoding: MirrorEncoding,
}

impl MirrorId {
    /// The mirror of full objects in JSON for this resource.
    pub fn json(group: &str, version: &str, resource: &str) -> Self {
        GroupVersionResource::new(group, version, resource).mirrored_as(MirrorEncoding::JSON)
    }

    /// The resource without its version.
    pub fn group_resource(&self) -> GroupResource {
        self.resource.group_resource()
    }
}

impl fmt::Display for MirrorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.resource.fmt(f)?;
        match self.encoding.name() {
            Some(name) => write!(f, " in {name}"),
            None => Ok(()),
        }
    }
}

impl GroupVersionResource {
    /// The ID of this resource's mirror in `encoding`.
    pub fn mirrored_as(self, encoding: MirrorEncoding) -> MirrorId {
        MirrorId { resource: self, encoding }
    }
}
