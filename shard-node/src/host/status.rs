//! Reports the state of a shard node's mirrors, and tracks when each was last known to be current.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use weir_core::MirrorId;
use weir_daemon::aligned_interval;
use weir_proto::FollowedReports;

use super::{Host, Started};
use crate::liveness::{Content, Liveness, Observation, STALE_TIMEOUT};
use crate::mirror_status::{LastContact, MirrorPhase, MirrorStatus};
use crate::shard::cell::ShardCell;

/// Other nodes report on their feeds at most once a second.
const OBSERVATION_INTERVAL: Duration = Duration::from_millis(500);

impl Host {
    /// The mirrors, sorted by ID. Clients can invent resources and versions, so a mirror that upstream has not
    /// described is listed only if it is configured, and only once for its resource.
    pub fn status(&self) -> Vec<MirrorStatus> {
        let mut entries = self.mirrors.all();
        entries.sort_by(|a, b| a.id.cmp(&b.id));
        let is_described = |entry: &Started| matches!(*entry.follower.spec.borrow(), Some(Ok(_)));
        let described = entries.iter().filter(|entry| is_described(entry));
        let mut listed: BTreeSet<_> = described.map(|entry| entry.id.group_resource()).collect();
        entries.retain(|entry| {
            is_described(entry) || (self.policy.pins(&entry.id) && listed.insert(entry.id.group_resource()))
        });
        entries.into_iter().map(|entry| entry.status(entry.id.clone())).collect()
    }

    /// The reports on the followed feeds. Each came from its feed's own node, so none is relayed twice.
    pub(super) fn followed_reports(&self) -> FollowedReports {
        let mut reports = FollowedReports::default();
        for entry in self.mirrors.all() {
            let Some(node) = entry.followed.borrow().clone() else { continue };
            let report = if node == *self.nodes.own_address() {
                self.feeds.report(&entry.id)
            } else {
                self.nodes.feed_report(&node, &entry.id)
            };
            reports
                .0
                .entry(node.to_string())
                .or_default()
                .push((entry.id.clone(), report.unwrap_or_default()));
        }
        reports
    }

    /// Measures a store's age by the rule that proxies apply. Only a proxy acts on it. Runs until dropped.
    pub(super) async fn track_contact(&self, id: &MirrorId, cell: &ShardCell, contact: &LastContact) {
        let mut liveness = Liveness::default();
        let mut ticks = aligned_interval(OBSERVATION_INTERVAL);
        ticks.tick().await;
        loop {
            let started = Instant::now();
            ticks.tick().await;
            let mut feeds = self.nodes.feed_reports(id);
            feeds.extend(self.feeds.report(id));
            let content = cell.history_and_window();
            let observation = Observation {
                content: content
                    .map_or(Content::Empty, |(history, window)| Content::At(history, window.frontier)),
                feeds: &feeds,
                upstream_responds: None,
            };
            liveness.observe(started.elapsed(), &observation);
            contact.record(liveness.age());
        }
    }
}

impl Started {
    fn status(&self, id: MirrorId) -> MirrorStatus {
        if matches!(*self.follower.spec.borrow(), Some(Err(_))) {
            let phase = MirrorPhase::Refused;
            return MirrorStatus { id, phase, objects: None, bytes: None, since_contact: None };
        }
        let since_contact = self.contact.elapsed();
        let phase = match self.cell.window() {
            None => MirrorPhase::Loading,
            Some(_) if since_contact >= STALE_TIMEOUT => MirrorPhase::Outdated,
            Some(_) => MirrorPhase::Ready,
        };
        let stats = self.cell.stats();
        MirrorStatus {
            id,
            phase,
            objects: Some(stats.live_objects),
            bytes: Some(stats.accounted()),
            since_contact: Some(since_contact),
        }
    }
}
