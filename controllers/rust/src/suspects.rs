//! The names of a primary kind that may have got a successor: they were deleted, or their children go.

use std::any::TypeId;
use std::collections::HashSet;

use kube::Resource;
use kube::core::ClusterResourceScope;
use parking_lot::Mutex;

/// The names that wait for a request, at about 100 bytes each. With more, all slots are swept instead.
const MAX_NAMES: usize = 50_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Name {
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
}

#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) names: HashSet<Name>,
    /// Further names were dropped.
    pub(crate) has_overflown: bool,
}

#[derive(Debug)]
pub(crate) struct Suspects {
    is_namespaced: bool,
    batch: Mutex<Batch>,
}

impl Suspects {
    pub(crate) fn new<K: Resource + 'static>() -> Self {
        let is_namespaced = TypeId::of::<K::Scope>() != TypeId::of::<ClusterResourceScope>();
        Self { is_namespaced, batch: Mutex::default() }
    }

    pub(crate) fn add(&self, mut name: Name) {
        name.namespace.take_if(|_| !self.is_namespaced);
        let mut batch = self.batch.lock();
        if batch.names.len() < MAX_NAMES {
            batch.names.insert(name);
        } else {
            batch.has_overflown = true;
        }
    }

    pub(crate) fn take(&self) -> Batch {
        std::mem::take(&mut self.batch.lock())
    }
}
