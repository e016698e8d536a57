//! Warm start: an empty node copies a replica's snapshot and log instead of causing an upstream list. The
//! result equals the replica's content, except for the oldest part of the log.
//!
//! A copy takes two separate reads: the snapshot at a revision F, and the log after F. The floor is checked
//! for every chunk of both, so a window that moves meanwhile causes a retry, never a gap. Nothing is
//! installed until the copy is complete.
//!
//! After a change of the shard count, a node may have no replica. It then joins copies from the nodes that share
//! its slots: a list would start its window above the positions of the open watches.
//!
//! A node whose position upstream no longer serves catches up from a replica's log in the same way.
//!
//! If no replica has content, the node waits for its preferred feed before it tries another, and that feed
//! keeps its list for the nodes that subscribe later. Nodes that start together thus cost the apiserver one
//! list, and not one list each.

mod copy;

use std::sync::Arc;

use tokio::time::Instant;
use tracing::{info, warn};
use weir_core::mirror::MirrorSpec;
use weir_core::release::ContentRelease;
use weir_core::window::Window;
use weir_core::{History, MirrorId, SlotSet};
use weir_peer::members::NodeAddress;
use weir_proto::read::Windows;

use self::copy::DonorClient;
use crate::peers::PeerNodes;
use crate::shard::cell::{ShardCell, StoreStatus};
pub(crate) use copy::CopyError;

/// A replica that has content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Donor {
    /// The replica's address.
    pub address: NodeAddress,
    /// The history of its content.
    pub history: History,
    /// Its window at the time of the request.
    pub window: Window,
    /// The apiserver release that serialized its content.
    pub writer: ContentRelease,
}

/// Finds the replicas of these slots that have content for a mirror, ordered by newest history and then
/// highest frontier.
pub(crate) async fn donors(nodes: &PeerNodes, mirror: &MirrorId, slots: &SlotSet) -> Vec<Donor> {
    donors_among(&nodes.all_windows(std::slice::from_ref(mirror)).await, mirror, slots)
}

/// Like [`donors`], with the windows that the nodes have reported.
pub(crate) fn donors_among(
    nodes: &[(NodeAddress, Windows)],
    mirror: &MirrorId,
    slots: &SlotSet,
) -> Vec<Donor> {
    let mut donors = Vec::new();
    for (address, windows) in nodes.iter().filter(|(_, windows)| windows.slots.covers(slots)) {
        let address = address.clone();
        let entry = windows.mirrors.iter().find(|entry| entry.mirror == *mirror);
        let content = entry.and_then(|entry| Some((entry.history, entry.window?, entry.writer)));
        donors.extend(content.map(|(history, window, writer)| Donor { address, history, window, writer }));
    }
    donors.sort_by_key(|donor| std::cmp::Reverse((donor.history, donor.window.frontier)));
    donors
}

/// Donors of one history and serialization, each with the slots to copy from it. Together they hold a shard.
pub(crate) type Parts = Vec<(Donor, SlotSet)>;

/// Finds the ways to copy these slots, best first: each replica, or else several nodes together.
pub(crate) async fn find_parts(nodes: &PeerNodes, mirror: &MirrorId, slots: SlotSet) -> Vec<Parts> {
    let nodes = nodes.all_windows(std::slice::from_ref(mirror)).await;
    let replicas = donors_among(&nodes, mirror, &slots);
    if replicas.is_empty() {
        return Vec::from_iter(split_among(&nodes, mirror, slots));
    }
    replicas.into_iter().map(|replica| vec![(replica, slots)]).collect()
}

fn split_among(nodes: &[(NodeAddress, Windows)], mirror: &MirrorId, mut missing: SlotSet) -> Option<Parts> {
    let donors = donors_among(nodes, mirror, &SlotSet::EMPTY);
    let newest = donors.first()?;
    let mut parts = Parts::new();
    for donor in
        donors.iter().filter(|donor| (donor.history, donor.writer) == (newest.history, newest.writer))
    {
        let (_, windows) = nodes.iter().find(|(address, _)| *address == donor.address)?;
        let part = missing.intersection(&windows.slots);
        if !part.is_empty() {
            parts.push((donor.clone(), part));
            missing = missing.intersection(&SlotSet::from_bits(&part.to_bits().map(|byte| !byte)));
        }
    }
    missing.is_empty().then_some(parts)
}

/// Copies the first of the `ways` that works, and returns false if none does. `started` is the epoch of the store's clock.
pub async fn copy_parts(
    nodes: &PeerNodes,
    ways: &[Parts],
    spec: &MirrorSpec,
    cell: &ShardCell,
    started: Instant,
) -> bool {
    for parts in ways {
        let Some((donor, _)) = parts.first() else { continue };
        let clients: Vec<_> =
            parts.iter().map(|(donor, slots)| DonorClient { nodes, donor, spec, slots: *slots }).collect();
        match copy::fetch_all(&clients).await {
            Ok(copy) => {
                let objects = copy.object_count();
                let events = copy.event_count();
                let window = copy.install(cell, started.elapsed());
                cell.set_writer(donor.writer);
                info!(resource = %spec.id.resource, donor = %donor.address, ?window, objects, events, "warm start from a replica complete");
                return true;
            }
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                warn!(resource = %spec.id.resource, donor = %donor.address, error, "cannot copy replica");
            }
        }
    }
    false
}

/// Copies a donor's newest state without its older log, for a store that leaves old revisions to the donor.
pub(crate) async fn copy_newest(
    nodes: &PeerNodes,
    donor: &Donor,
    spec: &MirrorSpec,
    cell: Arc<ShardCell>,
    started: Instant,
) -> Result<(), CopyError> {
    let client = DonorClient { nodes, donor, spec, slots: cell.slots() };
    let copy = client.copy_from(donor.window.frontier).await?;
    let writer = donor.writer;
    // Building a large store would stall the clients of a worker thread.
    let installed = tokio::task::spawn_blocking(move || {
        copy.install(&cell, started.elapsed());
        cell.set_writer(writer);
    });
    installed.await.map_err(|_| CopyError::Short)
}

/// Catches a node up from the first replica whose log covers the node's frontier. Returns false if none does.
pub(crate) async fn catch_up(
    nodes: &PeerNodes,
    donors: &[Donor],
    spec: &MirrorSpec,
    cell: &ShardCell,
    started: Instant,
) -> bool {
    let StoreStatus { history, window: Some(Window { frontier, .. }), writer, source: _ } = cell.status()
    else {
        return false;
    };
    let has_log = |donor: &&Donor| {
        let is_compatible = donor.history == history && donor.writer.is_compatible_with(writer);
        is_compatible && donor.window.contains(frontier) && donor.window.frontier > frontier
    };
    for donor in donors.iter().filter(has_log) {
        let client = DonorClient { nodes, donor, spec, slots: cell.slots() };
        match client.fetch_log(frontier).await {
            Ok(log) => {
                log.install(cell, started.elapsed());
                return cell.history_and_window().is_some_and(|(_, window)| window.frontier > frontier);
            }
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                warn!(resource = %spec.id.resource, donor = %donor.address, error, "cannot read replica's log");
            }
        }
    }
    false
}
