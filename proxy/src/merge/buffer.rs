//! Puts the events of several shards in the apiserver's order: by revision, and within a revision by key.

use std::collections::BTreeMap;

use weir_core::message::InterestEvent;
use weir_core::{ObjectKey, ResourceVersion};

/// Events that wait until all shards have reached them, each with a `T`.
#[derive(Debug)]
pub(crate) struct EventBuffer<T>(BTreeMap<(ResourceVersion, ObjectKey), (InterestEvent, T)>);

impl<T> Default for EventBuffer<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> EventBuffer<T> {
    pub(crate) fn insert(&mut self, event: InterestEvent, value: T) {
        self.0.insert((event.rv, event.object.key().clone()), (event, value));
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn first_revision(&self) -> Option<ResourceVersion> {
        self.0.first_key_value().map(|((revision, _), _)| *revision)
    }

    pub(super) fn last_revision(&self) -> Option<ResourceVersion> {
        self.0.last_key_value().map(|((revision, _), _)| *revision)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.values().map(|(_, value)| value)
    }

    /// Removes the events up to `revision`, in order.
    pub(crate) fn take_up_to(
        &mut self,
        revision: ResourceVersion,
    ) -> impl Iterator<Item = (InterestEvent, T)> {
        std::iter::from_fn(move || {
            Some(self.0.first_entry().filter(|first| first.key().0 <= revision)?.remove())
        })
    }
}
