//! A stand-in for the host, whose mirrors a test starts and stops itself.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::watch;
use weir_core::{MirrorId, SlotSet};
use weir_proto::session::Unmirrored;

use crate::host::Hosted;

/// The mirrors of a test. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Fixed {
    slots: SlotSet,
    hosted: Arc<watch::Sender<HashMap<MirrorId, Announced>>>,
}

/// A mirror, or a placeholder for one that is starting.
#[derive(Clone, Debug)]
enum Announced {
    Coming,
    Here(Arc<Hosted>),
}

// === impl Fixed ===

impl Fixed {
    /// Creates an empty set whose mirrors will hold these slots.
    pub(crate) fn new(slots: SlotSet) -> Self {
        Self { slots, hosted: Arc::default() }
    }

    /// Marks a mirror as starting, so that attaching to it waits.
    pub(crate) fn announce(&self, id: MirrorId) {
        self.hosted.send_modify(|hosted| drop(hosted.insert(id, Announced::Coming)));
    }

    /// Adds a mirror.
    pub(crate) fn insert(&self, one: Hosted) -> Arc<Hosted> {
        let one = Arc::new(one);
        let entry = (one.id().clone(), Announced::Here(one.clone()));
        self.hosted.send_modify(|hosted| hosted.extend([entry]));
        one
    }

    /// Removes a mirror.
    pub(crate) fn remove(&self, id: &MirrorId) {
        self.hosted.send_modify(|hosted| drop(hosted.remove(id)));
    }

    /// The slots of every mirror.
    pub(crate) fn slots(&self) -> SlotSet {
        self.slots
    }

    /// Returns a mirror, waiting if it is starting.
    pub(crate) async fn attach(&self, id: &MirrorId) -> Result<Arc<Hosted>, Unmirrored> {
        let mut hosted = self.hosted.subscribe();
        let is_known = |hosted: &HashMap<_, Announced>| !matches!(hosted.get(id), Some(Announced::Coming));
        let known = hosted.wait_for(is_known).await;
        let found = known.ok().and_then(|hosted| hosted.get(id)?.here());
        found.ok_or(Unmirrored::NotServed)
    }

    /// Returns a mirror if it is running.
    pub(crate) fn hosted(&self, id: &MirrorId) -> Option<Arc<Hosted>> {
        self.hosted.borrow().get(id)?.here()
    }

    /// All mirrors.
    pub(crate) fn all(&self) -> Vec<Arc<Hosted>> {
        self.hosted.borrow().values().filter_map(Announced::here).collect()
    }
}

// === impl Announced ===

impl Announced {
    fn here(&self) -> Option<Arc<Hosted>> {
        match self {
            Self::Coming => None,
            Self::Here(hosted) => Some(hosted.clone()),
        }
    }
}
