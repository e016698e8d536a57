//! The identity of a mirror: its resource and representation.
//!
//! Each representation has its own mirror. JSON and protobuf arrive on separate watches, so in one store for both,
//! each event would wait until both watches had delivered it. Nor are metadata-only responses derived from
//! the mirror of whole objects: that mirror may not be running, and for custom resources the result would
//! differ from the apiserver's bytes.

use std::fmt;

use crate::representation::{Format, Representation};
use crate::resource::{GroupResource, GroupVersionResource};

/// Identifies a mirror: one upstream collection in one representation. Mirrors of the same resource share only its
/// resourceVersions.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MirrorId {
    /// The collection.
    pub resource: GroupVersionResource,
    /// The form of the stored objects.
    pub representation: Representation,
}

impl MirrorId {
    /// The mirror of full objects in JSON for this resource.
    pub fn json(group: &str, version: &str, resource: &str) -> Self {
        GroupVersionResource::new(group, version, resource).mirrored_as(Representation::JSON)
    }

    /// The mirror of this resource's Tables.
    pub fn table(resource: &GroupVersionResource) -> Self {
        resource.clone().mirrored_as(Representation::Table)
    }

    /// The `Accept` header of the mirror's upstream lists.
    pub fn accept_list(&self) -> String {
        self.representation.accept_list()
    }

    /// The `Accept` header of the mirror's upstream watches.
    pub fn accept_watch(&self) -> String {
        self.representation.accept_watch()
    }

    /// The resource without its version.
    pub fn group_resource(&self) -> GroupResource {
        self.resource.group_resource()
    }
}

impl fmt::Display for MirrorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.resource.fmt(f)?;
        f.write_str(match self.representation {
            Representation::Objects(Format::Json) => "",
            Representation::Objects(Format::Protobuf) => " in protobuf",
            Representation::Metadata(Format::Json) => " in JSON, metadata only",
            Representation::Metadata(Format::Protobuf) => " in protobuf, metadata only",
            Representation::Table => " as a Table",
        })
    }
}

impl GroupVersionResource {
    /// The ID of this resource's mirror in `representation`.
    pub fn mirrored_as(self, representation: Representation) -> MirrorId {
        MirrorId { resource: self, representation }
    }
}
