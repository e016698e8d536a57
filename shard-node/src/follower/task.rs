//! The task that follows feeds for one mirror: a warm start, then one feed after another. It ends when it is
//! dropped, or when feeds report that the resource is gone or its spec has changed.

mod handover;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};
use weir_core::MirrorId;
use weir_core::mirror::MirrorSpec;
use weir_daemon::Retried;
use weir_peer::members::NodeAddress;
use weir_proto::liveness::{FeedPhase, FeedReport};
use weir_proto::session::UnmirroredReason;

use self::handover::{ActiveFeed, LeaveReason};
use super::backoff::{FeedBackoffs, NewFeedBudget};
use super::rule::FeedFault;
use super::stream::{FeedStream, FollowError, SubscribeParams};
use super::{FollowMetrics, FollowTimeouts, FollowerState};
use crate::feed::ring::ResumePosition;
use crate::feed_registry::FeedRegistry;
use crate::follower::local::resume_position;
use crate::peers::PeerNodes;
use crate::shard::cell::ShardCell;
use crate::warm::{self, Donor, Parts};

/// The retry interval while no feed accepts a subscription.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How long a node bears a slow feed after it has found no better one, and how long a new feed has to catch up.
const STAY_PERIOD: Duration = Duration::from_secs(10);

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
    pub feeds: Arc<FeedRegistry>,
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
    feeds: Arc<FeedRegistry>,
    nodes: Arc<PeerNodes>,
    state: Arc<FollowerState>,
    /// The node whose feed is being read.
    pub(crate) followed: watch::Sender<Option<NodeAddress>>,
    metrics: FollowMetrics,
    timeouts: FollowTimeouts,
    backoffs: FeedBackoffs,
    new_feeds: NewFeedBudget,
    /// The end of the last [`STAY_PERIOD`].
    stays_until: Instant,
    /// Whether a list may replace the store's log, because no replica can supply the missing events.
    accepts_relist: bool,
    /// The epoch of the store's clock.
    started: Instant,
    /// When the node started waiting for its first content.
    empty_since: Instant,
}

/// Collects the feeds' refusals of a known mirror. One is not enough: that feed's apiserver may be lagging.
#[derive(Debug, Default)]
struct Refusals {
    reason: Option<UnmirroredReason>,
    /// Whether a feed failed in a way that suggests that it does serve the mirror.
    is_inconclusive: bool,
}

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
            followed: watch::Sender::default(),
            metrics,
            timeouts,
            backoffs: FeedBackoffs::default(),
            new_feeds: NewFeedBudget::default(),
            stays_until: Instant::now(),
            accepts_relist: false,
            started,
            empty_since: Instant::now(),
        }
    }

    /// The state that this follower publishes.
    pub(crate) fn state(&self) -> Arc<FollowerState> {
        self.state.clone()
    }

    /// Follows feeds until it is dropped or the mirror is refused.
    pub async fn run(mut self) {
        let Err(reason) = self.follow_feeds().await;
        self.state.spec.send_replace(Some(Err(reason)));
    }

    async fn follow_feeds(&mut self) -> Result<Infallible, UnmirroredReason> {
        self.warm_start().await?;
        let mut preferred = None;
        loop {
            let resume = resume_position(&self.cell);
            let stream = self.subscribe(preferred.take(), resume).await?;
            preferred = self.follow(ActiveFeed::new(stream, self.timeouts)).await;
        }
    }

    /// Copies a replica, if one has content. The mirror's spec comes from a feed first; subscribing at the
    /// replica's position avoids an upstream list.
    async fn warm_start(&mut self) -> Result<(), UnmirroredReason> {
        // Members that are not resolved in time can be found later.
        let _ = timeout(self.timeouts.first_choice, self.nodes.wait_for_members()).await;
        let donors = self.donors().await;
        let Some((Donor { history, window, .. }, _)) = donors.first().and_then(|parts| parts.first()) else {
            return Ok(());
        };
        let stream = self.subscribe(None, ResumePosition::at(*history, window.frontier)).await?;
        let spec = stream.spec.clone();
        self.publish_spec(&spec);
        drop(stream);
        if warm::copy_parts(&self.nodes, &donors, &spec, &self.cell, self.started).await {
            self.metrics.warm_starts.inc();
            self.state.has_content.send_replace(true);
        }
        Ok(())
    }

    async fn donors(&self) -> Vec<Parts> {
        if self.cell.window().is_some() {
            return Vec::new();
        }
        let slots = self.cell.slots();
        let donors = warm::find_parts(&self.nodes, &self.mirror, slots).await;
        if !donors.is_empty() {
            return donors;
        }
        // Retry once in case a replica was too busy to respond: the alternative is an upstream list.
        warm::find_parts(&self.nodes, &self.mirror, slots).await
    }

    /// Reads a feed, and those that it hands over to, until one is left. Returns the node to try first next.
    async fn follow(&mut self, mut active: ActiveFeed) -> Option<NodeAddress> {
        info!(resource = %self.mirror, feed = %active.current.address, at = %active.current.at, "subscribed");
        self.publish_spec(&active.current.spec);
        self.metrics.subscriptions.inc();
        let reason = active.run(self).await;
        self.followed.send_replace(None);
        self.metrics.subscriptions.dec();
        self.metrics.feeds_lost.inc();
        let address = active.current.address.clone();
        match reason {
            LeaveReason::Lost(error) => {
                let delay = self.backoffs.on_failure(&address);
                self.record_failure(&error);
                warn!(
                    resource = %self.mirror, feed = %address,
                    error = &error as &dyn std::error::Error, "feed subscription lost"
                );
                sleep(delay).await;
            }
            LeaveReason::Discontinuous => {
                let delay = self.backoffs.on_failure(&address);
                self.record_failure(&std::io::Error::other("the feed is discontinuous"));
                warn!(resource = %self.mirror, feed = %address, "feed does not continue from the store's position; resubscribing");
                sleep(delay).await;
            }
            LeaveReason::Relisting => {
                let donors = warm::donors(&self.nodes, &self.mirror, &self.cell.slots()).await;
                self.accepts_relist =
                    !warm::catch_up(&self.nodes, &donors, &active.current.spec, &self.cell, self.started)
                        .await;
                info!(resource = %self.mirror, caught_up = !self.accepts_relist, "upstream no longer has the missing events; tried the replicas");
            }
            LeaveReason::Reserialized => {
                // Every replica has the old serialization too.
                self.accepts_relist = true;
                info!(resource = %self.mirror, feed = %address, "apiserver release serializes objects differently; relisting");
            }
            LeaveReason::Fault { first } => return first,
        }
        Some(address)
    }

    /// Decides where to go after a fault of the feed at `address`. Returns `None` to stay.
    async fn on_fault(&mut self, fault: FeedFault, address: NodeAddress) -> Option<LeaveReason> {
        let mut others = self.nodes.feed_order(&self.mirror);
        if fault == FeedFault::Hanging {
            warn!(resource = %self.mirror, feed = %address, "feed's node is not responding; failing over");
            self.backoffs.on_departure(&address, false);
            self.new_feeds.count_forced();
            // Two feeds of a quiet resource overtake each other with every proof. Having left one is no reason to start a third.
            if let Some(next) = others.iter().skip_while(|other| **other != address).nth(1) {
                self.backoffs.end_suspension(next);
            }
            return Some(LeaveReason::Fault { first: None });
        }

        // A node that is slow itself finds every feed ahead, and would alternate between two.
        others.retain(|other| {
            *other != address && (fault == FeedFault::Silent || !self.backoffs.is_suspended(other))
        });
        let ahead = self.feed_ahead(others).await;
        if let Some(ahead) = &ahead {
            self.backoffs.end_suspension(ahead);
        } else {
            self.stays_until = Instant::now() + STAY_PERIOD;
            if fault == FeedFault::Outpaced || !self.new_feeds.take() {
                warn!(resource = %self.mirror, feed = %address, ?fault, "store lags behind other nodes, and no feed is better");
                return None;
            }
        }
        warn!(resource = %self.mirror, feed = %address, ?fault, "feed lags behind other nodes; failing over");
        self.backoffs.suspend(&address, self.timeouts.suspended);
        self.backoffs.on_departure(&address, true);
        Some(LeaveReason::Fault { first: ahead })
    }

    /// Finds a node among `others` whose running feed has passed the store. That costs upstream nothing, and if only a
    /// bookmark is missing, a new feed would lag as well.
    async fn feed_ahead(&self, others: Vec<NodeAddress>) -> Option<NodeAddress> {
        let own = resume_position(&self.cell);
        let check = |address: NodeAddress| async move {
            let report = if address == *self.nodes.own_address() {
                self.feeds.report(&self.mirror)
            } else {
                self.nodes.request_feed_report(&address, &self.mirror).await
            }?;
            let is_ahead = (report.history, report.position) > (own.history, own.after);
            (is_ahead && report.phase == FeedPhase::Working).then_some(address)
        };
        let checks: FuturesUnordered<_> = others.into_iter().map(check).collect();
        checks.filter_map(std::future::ready).next().await
    }

    /// Subscribes to the first feed that accepts, in order of preference and starting with `preferred`.
    async fn subscribe(
        &mut self,
        preferred: Option<NodeAddress>,
        resume: ResumePosition,
    ) -> Result<FeedStream, UnmirroredReason> {
        let params = SubscribeParams {
            mirror: self.mirror.clone(),
            slots: self.cell.slots(),
            resume,
            is_passive: false,
        };
        let mut changed = self.nodes.changed();
        loop {
            changed.mark_unchanged();
            let mut refusals = Refusals::default();
            for address in self.candidates(preferred.as_ref(), resume) {
                match FeedStream::open(&self.nodes, &self.feeds, &address, &params).await {
                    Ok(stream) if self.has_different_spec(&stream.spec) => {
                        return Err(UnmirroredReason::NotServed);
                    }
                    Ok(stream) => {
                        Retried::Feed.succeeded(self.retry_subject());
                        return Ok(stream);
                    }
                    Err(FollowError::Unmirrored(reason)) if self.is_spec_unknown() => return Err(reason),
                    Err(error) => {
                        self.record_failure(&error);
                        refusals.record(&error);
                        let error: &dyn std::error::Error = &error;
                        debug!(resource = %self.mirror, feed = %address, error, "cannot subscribe to feed");
                        self.backoffs.on_failure(&address);
                    }
                }
            }
            if let Some(reason) = refusals.unanimous_reason() {
                return Err(reason);
            }
            tokio::select! {
                Ok(()) = changed.changed() => {}
                () = sleep(RETRY_INTERVAL) => {}
            }
        }
    }

    fn record_failure(&self, error: &(dyn std::error::Error + 'static)) {
        Retried::Feed.failed(self.retry_subject(), error);
    }

    /// A client may have invented a resource that no feed has described.
    fn retry_subject(&self) -> String {
        if self.is_spec_unknown() { "other".to_owned() } else { self.mirror.to_string() }
    }

    /// The nodes to try now, in order.
    fn candidates(&self, preferred: Option<&NodeAddress>, resume: ResumePosition) -> Vec<NodeAddress> {
        let is_waiting = self.empty_since.elapsed() < self.timeouts.first_choice;
        let mut order = if resume.after.is_none() && self.is_empty() && is_waiting {
            self.nodes.feed_order(&self.mirror).into_iter().take(1).collect()
        } else {
            self.ranked_nodes(preferred)
        };
        let is_due = |address: &NodeAddress| self.backoffs.is_due(address) && !self.nodes.is_hanging(address);
        order.retain(is_due);
        order
    }

    /// All nodes in order of preference as this mirror's feed, with suspect ones last.
    fn ranked_nodes(&self, preferred: Option<&NodeAddress>) -> Vec<NodeAddress> {
        let mut order = self.nodes.feed_order(&self.mirror);
        // A feed that has just begun a list works, whatever it last reported. Another feed would list again.
        let is_listing = |address: &NodeAddress| self.accepts_relist && preferred == Some(address);
        // The sort is stable.
        order.sort_by_key(|address| {
            (!is_listing(address) && self.is_suspect(address), preferred != Some(address))
        });
        order
    }

    /// Whether a node is unreachable, or its feed is failing or has recently stalled.
    fn is_suspect(&self, address: &NodeAddress) -> bool {
        self.backoffs.is_suspended(address)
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
    fn has_different_spec(&self, spec: &MirrorSpec) -> bool {
        matches!(&*self.state.spec.borrow(), Some(Ok(known)) if !known.is_same(spec))
    }

    fn is_spec_unknown(&self) -> bool {
        self.state.spec.borrow().is_none()
    }

    fn publish_spec(&self, spec: &Arc<MirrorSpec>) {
        self.state.spec.send_if_modified(|known| {
            let is_new = known.is_none();
            if is_new {
                *known = Some(Ok(spec.clone()));
            }
            is_new
        });
    }
}

impl Refusals {
    fn record(&mut self, error: &FollowError) {
        match error {
            FollowError::Unmirrored(reason) => self.reason = Some(*reason),
            // An unreachable node counts neither way.
            FollowError::Dial(_) | FollowError::Lost(_) | FollowError::Silent => {}
            FollowError::Local(_)
            | FollowError::Protocol(_)
            | FollowError::Ended
            | FollowError::Passed(_) => self.is_inconclusive = true,
        }
    }

    fn unanimous_reason(&self) -> Option<UnmirroredReason> {
        self.reason.filter(|_| !self.is_inconclusive)
    }
}
