//! The task that follows feeds for one mirror: a warm start, then one feed after another. It ends when it is
//! dropped, or when feeds report that the resource is gone or its spec has changed.

mod handover;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};
use weir_core::MirrorId;
use weir_core::mirror::MirrorSpec;
use weir_daemon::members::NodeAddress;
use weir_proto::liveness::{FeedPhase, FeedReport};
use weir_proto::session::Unmirrored;

use self::handover::{Chosen, Left};
use super::backoff::Trials;
use super::stream::{FollowError, Stream, Wanted};
use super::{FollowMetrics, FollowTimeouts, FollowerState};
use crate::feed::ring::Standing;
use crate::feed_registry::Feeds;
use crate::follower::local::standing;
use crate::peers::PeerNodes;
use crate::shard::cell::ShardCell;
use crate::warm::{self, Donor};

/// The retry interval while no feed accepts a subscription.
const TRY_AGAIN: Duration = Duration::from_millis(50);

/// The dependencies of a [`FeedFollower`].
#[derive(Debug)]
pub struct FollowerParts {
    /// The mirror to follow.
    pub mirror: MirrorId,
    /// The shard to fill.
    pub cell: Arc<ShardCell>,
    /// The epoch of the store's clock.
    pub started: Instant,
    /// The feeds of this process.
    pub feeds: Arc<Feeds>,
    /// The other shard nodes.
    pub nodes: Arc<PeerNodes>,
    /// The timeouts for leaving a feed.
    pub timeouts: FollowTimeouts,
    /// The metrics to update.
    pub metrics: FollowMetrics,
}

/// Keeps one mirror's shard subscribed to a feed.
#[derive(Debug)]
pub struct FeedFollower {
    mirror: MirrorId,
    cell: Arc<ShardCell>,
    feeds: Arc<Feeds>,
    nodes: Arc<PeerNodes>,
    state: Arc<FollowerState>,
    metrics: FollowMetrics,
    timeouts: FollowTimeouts,
    trials: Trials,
    /// Whether a list may replace the store's log, because no replica can supply the missing events.
    takes_lists: bool,
    /// The epoch of the store's clock.
    started: Instant,
    /// When the node started waiting for its first content.
    empty_since: Instant,
}

/// Collects the feeds' refusals of a known mirror. One is not enough: that feed's apiserver may be lagging.
#[derive(Debug, Default)]
struct Refused {
    reason: Option<Unmirrored>,
    is_doubtful: bool,
}

// === impl FeedFollower ===

impl FeedFollower {
    /// Creates a follower. It does nothing until [`Self::run`] is polled.
    pub fn from_parts(parts: FollowerParts) -> Self {
        let FollowerParts { mirror, cell, started, feeds, nodes, timeouts, metrics } = parts;
        Self {
            mirror,
            cell,
            feeds,
            nodes,
            state: Arc::default(),
            metrics,
            timeouts,
            trials: Trials::default(),
            takes_lists: false,
            started,
            empty_since: Instant::now(),
        }
    }

    /// The state that this follower publishes.
    pub fn state(&self) -> Arc<FollowerState> {
        self.state.clone()
    }

    /// Follows feeds until it is dropped or the mirror is refused.
    pub async fn run(mut self) {
        if let Err(reason) = self.begin().await {
            self.refuse(reason);
            return;
        }
        let mut preferred = None;
        loop {
            let standing = standing(&self.cell);
            let chosen = match self.choose(preferred.take(), standing).await {
                Ok(stream) => Chosen::new(stream, self.timeouts),
                Err(reason) => {
                    self.refuse(reason);
                    return;
                }
            };
            preferred = self.follow(chosen).await;
        }
    }

    /// Copies a replica, if one has content. The mirror's spec comes from a feed first; subscribing at the
    /// replica's position avoids an upstream list.
    async fn begin(&mut self) -> Result<(), Unmirrored> {
        // Members that are not resolved in time can be found later.
        let _ = timeout(self.timeouts.first_choice, self.nodes.wait_for_members()).await;
        let donors = self.donors().await;
        let Some(Donor { history, window, .. }) = donors.first() else { return Ok(()) };
        let stream = self.choose(None, Standing::at(*history, window.frontier)).await?;
        let spec = stream.spec.clone();
        self.learn(&spec);
        drop(stream);
        if warm::copy_replica(&self.nodes, &donors, &spec, &self.cell, self.started).await {
            self.metrics.warm_starts.inc();
            self.state.has_content.send_replace(true);
        }
        Ok(())
    }

    async fn donors(&self) -> Vec<Donor> {
        if self.cell.window().is_some() {
            return Vec::new();
        }
        let slots = self.cell.slots();
        let donors = warm::donors(&self.nodes, &self.mirror, &slots).await;
        if !donors.is_empty() {
            return donors;
        }
        // Retry once in case a replica was too busy to respond: the alternative is an upstream list.
        warm::donors(&self.nodes, &self.mirror, &slots).await
    }

    /// Reads a feed, and those that it hands over to, until one is left. Returns the node to try first next.
    async fn follow(&mut self, mut chosen: Chosen) -> Option<NodeAddress> {
        info!(resource = %self.mirror, feed = %chosen.address(), at = %chosen.at(), "subscribed");
        self.learn(&chosen.spec());
        self.metrics.subscriptions.inc();
        let left = chosen.run(self).await;
        self.metrics.subscriptions.dec();
        self.metrics.feeds_lost.inc();
        let address = chosen.address().clone();
        match left {
            Left::Lost(error) => {
                let wait = self.trials.failed(&address);
                warn!(
                    resource = %self.mirror, feed = %address,
                    error = &error as &dyn std::error::Error, "feed lost"
                );
                sleep(wait).await;
            }
            Left::Unled => {
                let wait = self.trials.failed(&address);
                warn!(resource = %self.mirror, feed = %address, "feed does not lead on, subscribing again");
                sleep(wait).await;
            }
            Left::Listing => {
                let donors = warm::donors(&self.nodes, &self.mirror, &self.cell.slots()).await;

                self.takes_lists =
                    !warm::catch_up(&self.nodes, &donors, &chosen.spec(), &self.cell, self.started).await;
                info!(resource = %self.mirror, is_led = !self.takes_lists, "upstream has lost the log, asked replicas");
            }
            Left::Rewritten => {
                // Every replica has the old serialization too.
                self.takes_lists = true;
                info!(resource = %self.mirror, feed = %address, "another release of upstream writes it otherwise");
            }
            Left::Hanging => {
                warn!(resource = %self.mirror, feed = %address, "node of the feed hangs, leaving it");
                return None;
            }
            Left::Behind { others } => {
                warn!(resource = %self.mirror, feed = %address, %others, "feed stands still, leaving it");
                self.trials.suspend(&address, self.timeouts.suspended);
                return None;
            }
        }
        Some(address)
    }

    /// Subscribes to the first feed that accepts, in order of preference and starting with `preferred`.
    async fn choose(
        &mut self,
        preferred: Option<NodeAddress>,
        standing: Standing,
    ) -> Result<Stream, Unmirrored> {
        let wanted = Wanted { mirror: self.mirror.clone(), slots: self.cell.slots(), standing };
        let mut changed = self.nodes.changed();
        loop {
            changed.mark_unchanged();
            let mut refused = Refused::default();
            for address in self.candidates(preferred.as_ref(), standing) {
                match Stream::open((&self.nodes, &self.feeds), &address, &wanted).await {
                    Ok(stream) if self.is_another(&stream.spec) => return Err(Unmirrored::NotServed),
                    Ok(stream) => return Ok(stream),
                    Err(FollowError::Unmirrored(reason)) if self.is_unknown() => return Err(reason),
                    Err(error) => {
                        refused.take(&error);
                        let error: &dyn std::error::Error = &error;
                        debug!(resource = %self.mirror, feed = %address, error, "no feed");
                        self.trials.failed(&address);
                    }
                }
            }
            if let Some(reason) = refused.by_all() {
                return Err(reason);
            }
            tokio::select! {
                Ok(()) = changed.changed() => {}
                () = sleep(TRY_AGAIN) => {}
            }
        }
    }

    /// The nodes to try now, in order.
    fn candidates(&self, preferred: Option<&NodeAddress>, standing: Standing) -> Vec<NodeAddress> {
        let is_waiting = self.empty_since.elapsed() < self.timeouts.first_choice;
        let mut order = if standing.after.is_none() && self.is_empty() && is_waiting {
            self.nodes.feed_order(&self.mirror).into_iter().take(1).collect()
        } else {
            self.order(preferred)
        };
        let is_due = |address: &NodeAddress| self.trials.is_due(address) && !self.nodes.is_hanging(address);
        order.retain(is_due);
        order
    }

    /// All nodes in order of preference as this mirror's feed, with suspect ones last.
    fn order(&self, preferred: Option<&NodeAddress>) -> Vec<NodeAddress> {
        let mut order = self.nodes.feed_order(&self.mirror);
        // A feed that has just begun a list works, whatever it last reported. Another feed would list again.
        let is_listing = |address: &NodeAddress| self.takes_lists && preferred == Some(address);
        // The sort is stable.
        order.sort_by_key(|address| {
            (!is_listing(address) && self.is_doubtful(address), preferred != Some(address))
        });
        order
    }

    /// Whether a node is unreachable, or its feed is failing or has recently stalled.
    fn is_doubtful(&self, address: &NodeAddress) -> bool {
        self.trials.is_suspended(address)
            || self.nodes.is_down(address)
            || self.feed_report(address).is_some_and(|report| report.phase == FeedPhase::Failing)
    }

    /// A node's last report on its feed of this mirror.
    fn feed_report(&self, address: &NodeAddress) -> Option<FeedReport> {
        if address == self.nodes.own_address() {
            return self.feeds.report(&self.mirror);
        }
        self.nodes.feed_report(address, &self.mirror)
    }

    /// Whether the node has never had content.
    fn is_empty(&self) -> bool {
        !*self.state.has_content.borrow()
    }

    /// Whether a feed's spec differs from the one that this node already follows.
    fn is_another(&self, spec: &MirrorSpec) -> bool {
        matches!(&*self.state.spec.borrow(), Some(Ok(known)) if !known.is_same(spec))
    }

    fn is_unknown(&self) -> bool {
        self.state.spec.borrow().is_none()
    }

    fn learn(&self, spec: &Arc<MirrorSpec>) {
        self.state.spec.send_if_modified(|known| {
            let is_news = known.is_none();
            if is_news {
                *known = Some(Ok(spec.clone()));
            }
            is_news
        });
    }

    fn refuse(&self, reason: Unmirrored) {
        self.state.spec.send_replace(Some(Err(reason)));
    }
}

// === impl Refused ===

impl Refused {
    fn take(&mut self, error: &FollowError) {
        match error {
            FollowError::Unmirrored(reason) => self.reason = Some(*reason),
            // An unreachable node counts neither way.
            FollowError::Dial(_) | FollowError::Lost(_) | FollowError::Silent => {}
            FollowError::Local(_)
            | FollowError::Protocol(_)
            | FollowError::Ended
            | FollowError::Passed(_) => self.is_doubtful = true,
        }
    }

    fn by_all(&self) -> Option<Unmirrored> {
        self.reason.filter(|_| !self.is_doubtful)
    }
}
