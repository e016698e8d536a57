//! Fills the stores of a proxy's local replica: copies every shard from a node, then follows one feed passively.
//!
//! The replica lives as long as that one subscription. A restore, a relist, another apiserver release or another
//! feed all end it, and a new copy replaces it. So upstream never does any work for it, and its content descends
//! from the nodes' content without a break, which matters because feeds compare only the nodes with upstream.
//!
//! An ordinary subscription can make a feed start, keep running, list again or fetch older events, and every
//! proxy would then cause such work. A passive subscription gets only the events that are still in the feed's
//! ring. The node refuses or ends it if the node runs no feed of the mirror, if the ring lacks the events
//! that the replica needs next, or if no shard node reads that feed any more.
//!
//! A replica never resumes at another feed. That feed's check for a restored etcd covers only the shard
//! nodes, so a replica that was ahead of the nodes would keep events that the restore has undone.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, try_join_all};
use tokio::time::Instant;
use tracing::debug;
use weir_core::message::{FeedMessage, ObjectCount};
use weir_core::mirror::MirrorSpec;
use weir_core::{History, Object, SlotSet};
use weir_daemon::aligned_interval;
use weir_peer::members::NodeAddress;

use super::local::resume_position;
use super::stream::{FeedEvent, FeedStream, FollowError, SubscribeParams};
use crate::feed::ring::ResumePosition;
use crate::peers::PeerNodes;
use crate::shard::cell::ShardCell;
use crate::store::TREE_BYTES;
use crate::warm::{self, CopyError, Donor};

/// The interval at which the stores are trimmed and the feed is checked for silence.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The checks in a row, 2 s, in which the feed may be silent although a node is ahead of the stores.
const MAX_SILENT_CHECKS: u32 = 8;
/// An allowance for the key, labels and fields of an object.
const METADATA_BYTES: usize = 128;

/// The reason why a local replica could not start, or has ended.
#[derive(Debug, thiserror::Error)]
pub enum PassiveError {
    /// The shards cannot all be copied now.
    #[error("a shard has no content, or the shards differ in history or apiserver release")]
    NoDonors,
    /// A copy failed.
    #[error("cannot copy a shard")]
    Copy(#[from] CopyError),
    /// No node accepts the subscription.
    #[error("no running feed continues from the shard nodes' position")]
    NoFeed,
    /// The subscription has ended.
    #[error(transparent)]
    Lost(#[from] FollowError),
    /// The feed sent a message that does not continue from the stores' position.
    #[error("the feed does not continue from the replica's position")]
    Discontinuous,
    /// The feed's node hangs, or the nodes have left the feed.
    #[error("the feed is silent or slow while the shard nodes advance")]
    Silent,
}

/// The subscription that keeps a local replica current.
#[derive(Debug)]
pub struct PassiveFollower {
    stream: FeedStream,
    cells: Vec<Arc<ShardCell>>,
    /// The epoch of the stores' clock.
    started: Instant,
}

/// The accounted bytes that stores will need for the counted objects.
pub fn estimated_bytes(count: ObjectCount) -> usize {
    let overhead = count.objects.saturating_mul(TREE_BYTES + size_of::<Object>() + METADATA_BYTES);
    usize::try_from(count.list_bytes).unwrap_or(usize::MAX).saturating_add(overhead)
}

impl PassiveFollower {
    /// Fills the empty `cells`, one for each shard, and subscribes where the copies end.
    pub async fn start(
        nodes: &PeerNodes,
        spec: &MirrorSpec,
        cells: &[Arc<ShardCell>],
    ) -> Result<Self, PassiveError> {
        let started = Instant::now();
        let (windows, feeds) =
            join(nodes.all_windows(std::slice::from_ref(&spec.id)), nodes.most_followed(&spec.id)).await;
        let donor_of =
            |cell: &Arc<ShardCell>| warm::donors_among(&windows, &spec.id, &cell.slots()).into_iter().next();
        let donors: Option<Vec<Donor>> = cells.iter().map(donor_of).collect();
        let donors = donors.ok_or(PassiveError::NoDonors)?;
        // A trial subscription saves a copy that no feed would continue.
        let resume = common_position(donors.iter().map(position_of))?;
        drop(subscribe(nodes, &feeds, spec, resume).await?);
        let mut copies = Vec::new();
        for (donor, cell) in donors.iter().zip(cells) {
            copies.push(warm::copy_newest(nodes, donor, spec, cell.clone(), started));
        }
        try_join_all(copies).await?;
        let resume = common_position(cells.iter().map(|cell| resume_position(cell)))?;
        let stream = subscribe(nodes, &feeds, spec, resume).await?;
        Ok(Self { stream, cells: cells.to_vec(), started })
    }

    /// The history of the stores' content, which never changes.
    pub fn history(&self) -> History {
        self.cells.first().map_or(History::FIRST, |cell| cell.history())
    }

    /// Applies the feed's statements until the replica cannot continue. `is_behind` tells whether a node is
    /// ahead of a store.
    pub async fn run(mut self, is_behind: impl Fn(&ShardCell) -> bool) -> PassiveError {
        let mut checks = aligned_interval(CHECK_INTERVAL);
        let mut silent_checks = 0;
        while silent_checks < MAX_SILENT_CHECKS {
            tokio::select! {
                biased;
                _ = checks.tick() => {
                    self.cells.iter().for_each(|cell| cell.trim(self.started.elapsed()));
                    let is_any_behind = self.cells.iter().any(|cell| is_behind(cell));
                    silent_checks = if is_any_behind { silent_checks + 1 } else { 0 };
                }
                event = self.stream.next() => {
                    silent_checks = 0;
                    let message = match event {
                        Ok(FeedEvent::Message(message @ FeedMessage::Statement(_))) => message,
                        Ok(FeedEvent::Message(_)) => return PassiveError::Discontinuous,
                        // The proxy's sessions carry the facts.
                        Ok(FeedEvent::Facts(_)) => continue,
                        Err(error) => return error.into(),
                    };
                    for cell in &self.cells {
                        if !super::local::apply(cell, message.narrowed(&cell.slots()), self.started).await {
                            return PassiveError::Discontinuous;
                        }
                    }
                }
            }
        }
        PassiveError::Silent
    }
}

fn position_of(donor: &Donor) -> ResumePosition {
    ResumePosition { history: donor.history, after: Some(donor.window.frontier), writer: donor.writer }
}

/// The position from which one subscription serves all shards: the lowest, if they agree in everything else.
fn common_position(shards: impl Iterator<Item = ResumePosition>) -> Result<ResumePosition, PassiveError> {
    let shards: Vec<_> = shards.collect();
    let lowest = shards.iter().copied().min_by_key(|shard| shard.after);
    let agrees = |lowest: &ResumePosition| {
        lowest.after.is_some()
            && shards.iter().all(|shard| shard.history == lowest.history && shard.writer == lowest.writer)
    };
    lowest.filter(agrees).ok_or(PassiveError::NoDonors)
}

/// Subscribes to all slots at the first of `feeds` that continues from `resume`.
async fn subscribe(
    nodes: &PeerNodes,
    feeds: &[NodeAddress],
    spec: &MirrorSpec,
    resume: ResumePosition,
) -> Result<FeedStream, PassiveError> {
    let params = SubscribeParams { mirror: spec.id.clone(), slots: SlotSet::ALL, resume, is_passive: true };
    for address in feeds {
        let opened = match nodes.dial(address).await {
            Ok(channel) => FeedStream::open_remote(channel, address, &params).await,
            Err(error) => Err(error.into()),
        };
        match opened {
            Ok(stream) if stream.spec.is_same(spec) && stream.history == resume.history => return Ok(stream),
            Ok(_) => {}
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                debug!(resource = %spec.id, feed = %address, error, "cannot subscribe to feed");
            }
        }
    }
    Err(PassiveError::NoFeed)
}

#[cfg(test)]
mod tests {
    use weir_core::release::{ContentRelease, Release};

    use super::*;
    use crate::testing::rv;

    #[test]
    fn shards_share_a_subscription_only_if_they_agree_in_history_and_release() {
        let at = |after| ResumePosition::at(History::FIRST, rv(after));
        let common = |other| common_position([at(7), other].into_iter()).ok();
        assert_eq!(common(at(5)), Some(at(5)));
        assert_eq!(common(at(9)), Some(at(7)));
        let writer = ContentRelease::Release(Release::named("v1.37.0"));
        assert_eq!(common(ResumePosition { writer, ..at(9) }), None);
        assert_eq!(common(ResumePosition::at(History::new(1), rv(9))), None);
        assert_eq!(common(ResumePosition::nothing(History::FIRST)), None);
    }
}
