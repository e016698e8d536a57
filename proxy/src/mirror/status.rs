//! Reports the state of a proxy's mirrors.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use weir_core::mirror::Health;
use weir_shard_node::{MirrorPhase, MirrorStatus};

use super::registry::{Entry, MirrorState, Mirrors};

/// The local replica and the reads of one mirror.
#[derive(Clone, Debug)]
pub struct ReplicaReport {
    /// The mirror.
    pub mirror: MirrorStatus,
    /// The bytes of its local replica; `None` unless one serves.
    pub local_bytes: Option<usize>,
    /// Whether it gets no local replica for a while, because it lost one for lack of memory or the nodes refused.
    pub is_postponed: bool,
    /// The bytes of the objects read from stores in this process.
    pub read_locally: u64,
    /// The bytes of the objects read from shard nodes, without the copies for local replicas.
    pub read_from_nodes: u64,
}

impl Mirrors {
    /// The mirrors that have loaded, sorted by ID, each with its local replica.
    pub fn replica_status(&self) -> Vec<ReplicaReport> {
        let report = |entry: &Arc<Entry>| {
            let read = entry.ready()?.shards().read_bytes();
            Some(ReplicaReport {
                mirror: status(entry)?,
                local_bytes: self.local_replicas.as_ref().and_then(|replicas| replicas.bytes_of(&entry.id)),
                is_postponed: self
                    .local_replicas
                    .as_ref()
                    .is_some_and(|replicas| replicas.is_postponed(&entry.id)),
                read_locally: read.local,
                read_from_nodes: read.remote,
            })
        };
        let mut reports: Vec<_> = self.running.all().iter().filter_map(report).collect();
        reports.sort_by(|a, b| a.mirror.id.cmp(&b.mirror.id));
        reports
    }

    /// The mirrors, sorted by ID. Clients can invent resources, so a mirror is listed only if it is configured
    /// or upstream has described its resource.
    pub fn status(&self) -> Vec<MirrorStatus> {
        let mut entries = self.running.all();
        entries.retain(|entry| {
            entry.is_configured.load(Ordering::Relaxed) || self.family(&entry.id.resource).is_some()
        });
        entries.sort_by(|a, b| a.id.cmp(&b.id));
        entries.iter().filter_map(|entry| status(entry)).collect()
    }
}

/// `None` if the mirror has ended.
fn status(entry: &Entry) -> Option<MirrorStatus> {
    let state = entry.state.borrow().clone();
    let health = *entry.health.borrow();
    let phase = match (state, health) {
        (MirrorState::Over, _) => return None,
        (MirrorState::Refused, _) => MirrorPhase::Refused,
        (_, Health::Stale) => MirrorPhase::Stale,
        (MirrorState::Loading, _) => MirrorPhase::Loading,
        // A mirror is emptied when it has to list again.
        (MirrorState::Ready(mirror), _) if mirror.window().is_none() => MirrorPhase::Loading,
        (MirrorState::Ready(_), Health::Outdated { .. }) => MirrorPhase::Outdated,
        (MirrorState::Ready(_), Health::Live) => MirrorPhase::Ready,
    };
    let assembly = entry.assembly.get();
    Some(MirrorStatus {
        id: entry.id.clone(),
        phase,
        objects: assembly.map(|assembly| assembly.cells().iter().map(|cell| cell.stats().live_objects).sum()),
        bytes: assembly.map(|assembly| assembly.footprint().stored()),
        since_contact: (phase != MirrorPhase::Refused).then(|| entry.contact.elapsed()),
    })
}
