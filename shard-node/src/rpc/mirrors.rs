//! The mirrors that the service serves: those of the host. Tests of the service start mirrors themselves.

use std::sync::Arc;

use weir_core::{MirrorId, SlotSet};
use weir_proto::session::Unmirrored;

#[cfg(test)]
use super::testing::fixed::Fixed;
use crate::host::{Host, Hosted};

/// The mirrors that are served. Clones are the same.
#[derive(Clone, Debug)]
pub struct Mirrors(Origin);

/// Where mirrors come from.
#[derive(Clone, Debug)]
enum Origin {
    /// The host of this process.
    Host(Arc<Host>),
    /// A test.
    #[cfg(test)]
    Fixed(Fixed),
}

// === impl Mirrors ===

impl Mirrors {
    /// Those of a host, which starts what is asked for.
    pub fn of(host: Arc<Host>) -> Self {
        Self(Origin::Host(host))
    }

    /// Those that a test starts.
    #[cfg(test)]
    pub(super) fn fixed(fixed: Fixed) -> Self {
        Self(Origin::Fixed(fixed))
    }

    /// What every mirror of this process holds.
    pub(super) fn slots(&self) -> SlotSet {
        match &self.0 {
            Origin::Host(host) => host.slots(),
            #[cfg(test)]
            Origin::Fixed(fixed) => fixed.slots(),
        }
    }

    /// The mirror of a collection, started if need be; may take long.
    pub(super) async fn attach(&self, id: &MirrorId) -> Result<Arc<Hosted>, Unmirrored> {
        match &self.0 {
            Origin::Host(host) => host.attach(id).await,
            #[cfg(test)]
            Origin::Fixed(fixed) => fixed.attach(id).await,
        }
    }

    /// The mirror of a collection, if there is one.
    pub(super) fn hosted(&self, id: &MirrorId) -> Option<Arc<Hosted>> {
        match &self.0 {
            Origin::Host(host) => host.hosted(id),
            #[cfg(test)]
            Origin::Fixed(fixed) => fixed.hosted(id),
        }
    }

    /// The reason that sessions are given for the end of a mirror.
    pub(super) fn end_reason(&self, id: &MirrorId) -> Unmirrored {
        match &self.0 {
            Origin::Host(host) => host.end_reason(id),
            #[cfg(test)]
            Origin::Fixed(_) => Unmirrored::NotServed,
        }
    }

    /// All mirrors.
    pub(super) fn all(&self) -> Vec<Arc<Hosted>> {
        match &self.0 {
            Origin::Host(host) => host.all(),
            #[cfg(test)]
            Origin::Fixed(fixed) => fixed.all(),
        }
    }
}
