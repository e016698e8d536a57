//! A stand-in for the host, whose mirrors a test starts and stops itself.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::watch;
use weir_core::{MirrorId, SlotSet};
use weir_proto::session::UnmirroredReason;

use crate::host::HostedMirror;

/// The mirrors of a test. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct FixedMirrors {
    slots: SlotSet,
    hosted: Arc<watch::Sender<HashMap<MirrorId, FixedMirror>>>,
}

/// A mirror, or a placeholder for one that is starting.
#[derive(Clone, Debug)]
enum FixedMirror {
    Starting,
    Running(Arc<HostedMirror>),
}

impl FixedMirrors {
    /// Creates an empty set whose mirrors will hold these slots.
    pub(crate) fn new(slots: SlotSet) -> Self {
        Self { slots, hosted: Arc::default() }
    }

    /// Marks a mirror as starting, so that attaching to it waits.
    pub(crate) fn announce(&self, id: MirrorId) {
        self.hosted.send_modify(|hosted| drop(hosted.insert(id, FixedMirror::Starting)));
    }

    /// Adds a mirror.
    pub(crate) fn insert(&self, mirror: HostedMirror) -> Arc<HostedMirror> {
        let mirror = Arc::new(mirror);
        let entry = (mirror.id().clone(), FixedMirror::Running(mirror.clone()));
        self.hosted.send_modify(|hosted| hosted.extend([entry]));
        mirror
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
    pub(crate) async fn attach(&self, id: &MirrorId) -> Result<Arc<HostedMirror>, UnmirroredReason> {
        let mut hosted = self.hosted.subscribe();
        let is_settled =
            |hosted: &HashMap<_, FixedMirror>| !matches!(hosted.get(id), Some(FixedMirror::Starting));
        let settled = hosted.wait_for(is_settled).await;
        let found = settled.ok().and_then(|hosted| hosted.get(id)?.running());
        found.ok_or(UnmirroredReason::NotServed)
    }

    /// Returns a mirror if it is running.
    pub(crate) fn hosted(&self, id: &MirrorId) -> Option<Arc<HostedMirror>> {
        self.hosted.borrow().get(id)?.running()
    }

    /// All mirrors.
    pub(crate) fn all(&self) -> Vec<Arc<HostedMirror>> {
        self.hosted.borrow().values().filter_map(FixedMirror::running).collect()
    }
}

impl FixedMirror {
    fn running(&self) -> Option<Arc<HostedMirror>> {
        match self {
            Self::Starting => None,
            Self::Running(hosted) => Some(hosted.clone()),
        }
    }
}
