//! Reports the state of a proxy's mirrors.

use std::sync::atomic::Ordering;

use weir_core::mirror::Health;
use weir_shard_node::mirror_status::{MirrorPhase, MirrorStatus};

use super::registry::{Entry, MirrorState, Mirrors};

impl Mirrors {
    /// The mirrors, sorted by ID. Clients can invent resources, so a mirror is listed only if it is configured
    /// or upstream has described its resource.
    pub fn status(&self) -> Vec<MirrorStatus> {
        let mut entries = self.entries();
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
