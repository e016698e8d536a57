//! Applies the liveness rule to one mirror, by its own clock, and acts on the result.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{error, info};
use weir_core::MirrorId;
use weir_core::mirror::Health;
use weir_daemon::aligned_interval;
use weir_proto::liveness::FeedReport;
use weir_shard_node::{Content, FeedHandle, LastContact, Liveness, Observation};
use weir_upstream::Upstream;

use crate::hub::fanout::Fanout;
use crate::peers::Peers;

const OBSERVATION_INTERVAL: Duration = Duration::from_millis(250);
/// The age from which a mirror has missed a report, so its feed may have moved to another node.
const UNREPORTED_AGE: Duration = Duration::from_millis(1_500);

/// Where the feeds of a mirror run.
pub(super) enum ReportSource {
    Local(Arc<FeedHandle>),
    Nodes(Arc<Peers>),
}

/// Declares one mirror stale, and live again.
pub(super) struct Watchdog<'a> {
    pub(super) id: &'a MirrorId,
    /// Publishes the result to requests.
    pub(super) health: &'a watch::Sender<Health>,
    pub(super) contact: &'a LastContact,
    pub(super) is_suspended: &'a AtomicBool,
    pub(super) source: ReportSource,
    pub(super) fanout: &'a Fanout,
    pub(super) upstream: &'a Upstream,
}

impl Watchdog<'_> {
    /// Runs until dropped.
    pub(super) async fn run(self) {
        let mut liveness = Liveness::default();
        let mut ticks = aligned_interval(OBSERVATION_INTERVAL);
        ticks.tick().await;
        loop {
            let started = Instant::now();
            ticks.tick().await;
            let observation = Observation {
                feeds: &self.reports(liveness.age()),
                content: self.content(),
                upstream_responds: liveness.needs_probe().then(|| self.upstream.responds()).flatten(),
            };
            let health = liveness.observe(started.elapsed(), &observation);
            self.contact.record(liveness.age());
            if self.is_suspended.load(Ordering::Acquire) {
                self.publish(Health::Stale, "it has failed its consistency check repeatedly");
            } else {
                self.publish(health, liveness.cause(&observation));
            }
        }
    }

    /// The reports on the mirror's feeds. Asks the nodes for more unless a single feed keeps its `age` low.
    fn reports(&self, age: Duration) -> Vec<FeedReport> {
        let peers = match &self.source {
            ReportSource::Local(feed) => return vec![feed.report()],
            ReportSource::Nodes(peers) => peers,
        };
        let mut reports = peers.feed_reports(self.id);
        if reports.len() != 1 || age >= UNREPORTED_AGE {
            peers.look_for_new_feeds();
            reports.extend(peers.relayed_reports(self.id));
        }
        reports
    }

    fn content(&self) -> Content {
        if matches!(&self.source, ReportSource::Nodes(peers) if !peers.unavailable_shards().is_empty()) {
            return Content::MissingShard;
        }
        let frontier = *self.fanout.frontier().borrow();
        match self.fanout.shards().history() {
            Some(history) if !frontier.is_zero() => Content::At(history, frontier),
            Some(_) | None => Content::Empty,
        }
    }

    fn publish(&self, health: Health, cause: &str) {
        let previous = *self.health.borrow();
        if health == previous {
            return;
        }
        // The order keeps a client from opening a watch that would end at once.
        if health == Health::Stale {
            error!(resource = %self.id, cause, "mirror is stale; its watches end and its reads pass through");
            self.health.send_replace(health);
            self.fanout.set_stale(true);
            return;
        }
        if previous == Health::Stale {
            info!(resource = %self.id, "mirror serves again");
            self.fanout.set_stale(false);
        }
        self.health.send_replace(health);
    }
}
