//! Applies the liveness rule to one mirror, by its own clock, and acts on the result.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{error, info};
use weir_core::MirrorId;
use weir_core::mirror::Health;
use weir_proto::liveness::FeedReport;
use weir_shard_node::feed::handle::FeedHandle;
use weir_shard_node::liveness::probe::UpstreamProbe;
use weir_shard_node::liveness::{Content, Liveness, Observation};

use crate::hub::fanout::Fanout;
use crate::peers::Peers;

const INTERVAL: Duration = Duration::from_millis(250);

/// Where the feeds of a mirror run.
pub(super) enum Feeds {
    Local(Arc<FeedHandle>),
    Nodes(Arc<Peers>),
}

/// Declares one mirror stale, and live again.
pub(super) struct Watchdog {
    pub(super) id: MirrorId,
    pub(super) feeds: Feeds,
    pub(super) fanout: Arc<Fanout>,
    pub(super) probe: Arc<UpstreamProbe>,
}

// === impl Watchdog ===

impl Watchdog {
    /// Publishes the result in `published`, where requests read it. Runs until dropped.
    pub(super) async fn run(self, published: &watch::Sender<Health>) {
        let mut liveness = Liveness::default();
        loop {
            let began = Instant::now();
            sleep(INTERVAL).await;
            let seen = Observation {
                feeds: &self.reports(),
                content: self.content(),
                has_unreported_feed: matches!(&self.feeds, Feeds::Nodes(peers) if peers.has_unreported_feeds()),
                upstream_answers: liveness.needs_probe().then(|| self.probe.answers()).flatten(),
            };
            let health = liveness.observe(began.elapsed(), &seen);
            self.publish(published, health, liveness.cause(&seen));
        }
    }

    fn reports(&self) -> Vec<FeedReport> {
        match &self.feeds {
            Feeds::Local(feed) => vec![feed.report()],
            Feeds::Nodes(peers) => peers.feed_reports(&self.id),
        }
    }

    fn content(&self) -> Content {
        if matches!(&self.feeds, Feeds::Nodes(peers) if !peers.unavailable_shards().is_empty()) {
            return Content::MissingShard;
        }
        let frontier = *self.fanout.frontier().borrow();
        match self.fanout.shards().history() {
            Some(history) if !frontier.is_zero() => Content::At(history, frontier),
            Some(_) | None => Content::Empty,
        }
    }

    fn publish(&self, published: &watch::Sender<Health>, health: Health, cause: &str) {
        let before = *published.borrow();
        if health == before {
            return;
        }
        // The order keeps a client from opening a watch that would end at once.
        if health == Health::Stale {
            error!(resource = %self.id, cause, "mirror is stale; its watches end and its reads pass through");
            published.send_replace(health);
            self.fanout.set_stale(true);
            return;
        }
        if before == Health::Stale {
            info!(resource = %self.id, "mirror serves again");
            self.fanout.set_stale(false);
        }
        published.send_replace(health);
    }
}
