//! The three ways in which an object gets its slots.

use kube::Resource;

use crate::slots::{Slots, slot_of};

/// Says which uids give an object its slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    /// The object's own uid.
    Primary,
    /// The uid of the controlling owner, or the object's own without one.
    Controlled,
    /// The uid of `Controlled`, and those of all other owners.
    Owned,
}

impl Key {
    pub(crate) fn uids<K: Resource>(self, object: &K) -> impl Iterator<Item = &str> {
        let metadata = object.meta();
        let owners = metadata.owner_references.iter().flatten().filter(move |owner| match self {
            Self::Primary => false,
            Self::Controlled => owner.controller == Some(true),
            Self::Owned => true,
        });
        let has_controller = owners.clone().any(|owner| owner.controller == Some(true));
        let own = (!has_controller).then(|| metadata.uid.as_deref().unwrap_or_default());
        owners.map(|owner| owner.uid.as_str()).chain(own)
    }

    pub(crate) fn slots<K: Resource>(self, object: &K) -> Slots {
        self.uids(object).map(slot_of).collect()
    }

    pub(crate) fn is_in<K: Resource>(self, slots: Slots, object: &K) -> bool {
        self.uids(object).any(|uid| slots.has(slot_of(uid)))
    }

    /// The field of a `shardSelector`. No server selects by owners that are not controllers.
    pub(crate) fn field(self) -> Option<&'static str> {
        match self {
            Self::Primary => Some("object.metadata.uid"),
            Self::Controlled => Some("object.metadata.controllerUID"),
            Self::Owned => None,
        }
    }
}
