//! The source of the service's mirrors: the host, or a fixed set in tests.

#[cfg(test)]
pub(super) mod fixed;

use std::sync::Arc;

use weir_core::{MirrorId, SlotSet};
use weir_proto::DemandReport;
use weir_proto::session::UnmirroredReason;

#[cfg(test)]
use self::fixed::FixedMirrors;
use crate::host::{Host, HostedMirror};
use crate::peers::PeerNodes;

/// The mirrors that are served. Clones share the same mirrors.
#[derive(Clone, Debug)]
pub struct ServedMirrors(MirrorSource);

/// The source of the mirrors.
#[derive(Clone, Debug)]
enum MirrorSource {
    /// The host of this process.
    Host(Arc<Host>),
    /// The mirrors of a test.
    #[cfg(test)]
    Fixed(FixedMirrors),
}

impl ServedMirrors {
    /// Serves the mirrors of a host, which starts them on demand.
    pub fn of(host: Arc<Host>) -> Self {
        Self(MirrorSource::Host(host))
    }

    /// Serves the mirrors that a test starts.
    #[cfg(test)]
    pub(super) fn fixed(fixed: FixedMirrors) -> Self {
        Self(MirrorSource::Fixed(fixed))
    }

    /// The slots that this process holds of every mirror.
    pub(super) fn slots(&self) -> SlotSet {
        match &self.0 {
            MirrorSource::Host(host) => host.slots(),
            #[cfg(test)]
            MirrorSource::Fixed(fixed) => fixed.slots(),
        }
    }

    /// Returns a mirror, starting it if necessary, which can be slow.
    pub(super) async fn attach(&self, id: &MirrorId) -> Result<Arc<HostedMirror>, UnmirroredReason> {
        match &self.0 {
            MirrorSource::Host(host) => host.attach(id).await,
            #[cfg(test)]
            MirrorSource::Fixed(fixed) => fixed.attach(id).await,
        }
    }

    /// Returns a mirror if it is running.
    pub(super) fn hosted(&self, id: &MirrorId) -> Option<Arc<HostedMirror>> {
        match &self.0 {
            MirrorSource::Host(host) => host.hosted(id),
            #[cfg(test)]
            MirrorSource::Fixed(fixed) => fixed.hosted(id),
        }
    }

    /// The reason that sessions are given for the end of a mirror.
    pub(super) fn end_reason(&self, id: &MirrorId) -> UnmirroredReason {
        match &self.0 {
            MirrorSource::Host(host) => host.refusal(id).map_or(UnmirroredReason::NotServed, Into::into),
            #[cfg(test)]
            MirrorSource::Fixed(_) => UnmirroredReason::NotServed,
        }
    }

    /// The host's view of the other nodes.
    pub(super) fn nodes(&self) -> Option<&PeerNodes> {
        match &self.0 {
            MirrorSource::Host(host) => Some(host.nodes()),
            #[cfg(test)]
            MirrorSource::Fixed(_) => None,
        }
    }

    pub(super) fn record_demand(&self, report: DemandReport) {
        match &self.0 {
            MirrorSource::Host(host) => host.demand.record(report),
            #[cfg(test)]
            MirrorSource::Fixed(_) => {}
        }
    }

    /// All mirrors.
    pub(super) fn all(&self) -> Vec<Arc<HostedMirror>> {
        match &self.0 {
            MirrorSource::Host(host) => host.all(),
            #[cfg(test)]
            MirrorSource::Fixed(fixed) => fixed.all(),
        }
    }
}
