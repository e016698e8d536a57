//! The two ways in which an object gets its slot.

use kube::Resource;

use crate::slots::slot_of;

/// Says which uid gives an object its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    Primary,
    Owned,
}

impl Key {
    pub(crate) fn uid<K: Resource>(self, object: &K) -> &str {
        let metadata = object.meta();
        let mut owners = metadata.owner_references.iter().flatten();
        match owners.find(|owner| self == Self::Owned && owner.controller == Some(true)) {
            Some(owner) => &owner.uid,
            None => metadata.uid.as_deref().unwrap_or_default(),
        }
    }

    pub(crate) fn slot<K: Resource>(self, object: &K) -> u8 {
        slot_of(self.uid(object))
    }

    pub(crate) fn field(self) -> &'static str {
        match self {
            Self::Primary => "object.metadata.uid",
            Self::Owned => "object.metadata.controllerUID",
        }
    }
}
