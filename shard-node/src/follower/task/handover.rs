//! Reads the current feed and hands over to a preferred one.
//!
//! During a handover the messages of both feeds are applied, and the old feed is left once the new one has
//! caught up with the store. A feed without a working watch is left for any other that accepts a
//! subscription.

use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use tokio::time::Instant;
use tracing::{debug, info, warn};
use weir_core::message::FeedMessage;
use weir_core::release::ReleaseAnnouncement;
use weir_daemon::aligned_interval;
use weir_peer::members::NodeAddress;

use super::FeedFollower;
use crate::follower::FollowTimeouts;
use crate::follower::local::{self, TRIM_INTERVAL, resume_position};
use crate::follower::rule::{CHECK_INTERVAL, FeedRule, FeedView, Verdict};
use crate::follower::stream::{FeedEvent, FeedStream, FollowError, SubscribeParams};
use crate::liveness::{FeedPhase, Liveness};

/// A check that comes this late shows that the process is overloaded.
const MAX_CHECK_DELAY: Duration = Duration::from_millis(100);
/// The retry delay for a preferred feed that reads from a different apiserver release.
const OTHER_RELEASE_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The reason for leaving a feed.
#[derive(Debug)]
pub(super) enum LeaveReason {
    /// Its stream has ended.
    Lost(FollowError),
    /// Its messages do not continue from the store's position.
    Discontinuous,
    /// It starts a list because upstream no longer has the events that the store needs. A replica may have
    /// them.
    Relisting,
    /// Upstream now serializes the stored objects differently.
    Reserialized,
    /// It hangs or lags. The node tries `first`, and then the others in order.
    Fault { first: Option<NodeAddress> },
}

/// A pending subscription to a better feed.
struct PendingSubscription {
    address: NodeAddress,
    stream: BoxFuture<'static, Result<FeedStream, FollowError>>,
}

/// The current feed and any handover in progress.
pub(super) struct ActiveFeed {
    pub(super) current: FeedStream,
    timeouts: FollowTimeouts,
    last_message_at: Instant,
    /// Whether the last message was a statement, and not a part of a list.
    is_streaming: bool,
    rule: FeedRule,
    pending: Option<PendingSubscription>,
    /// The better feed, once it is subscribed to.
    next: Option<FeedStream>,
    /// The liveness rule for the current feed, and when it was last applied.
    liveness: Liveness,
    liveness_checked_at: Instant,
    /// Whether the rule says to try another feed.
    is_failing: bool,
}

impl ActiveFeed {
    pub(super) fn new(current: FeedStream, timeouts: FollowTimeouts) -> Self {
        Self {
            current,
            timeouts,
            last_message_at: Instant::now(),
            is_streaming: false,
            rule: FeedRule::new(timeouts),
            pending: None,
            next: None,
            liveness: Liveness::default(),
            liveness_checked_at: Instant::now(),
            is_failing: false,
        }
    }

    /// Reads until the feed has to be left, and returns the reason.
    pub(super) async fn run(&mut self, follower: &mut FeedFollower) -> LeaveReason {
        let mut check = aligned_interval(CHECK_INTERVAL);
        let mut members = follower.nodes.changed();
        members.mark_unchanged();
        let mut order = follower.nodes.feed_order(&follower.mirror);
        let mut trim = aligned_interval(TRIM_INTERVAL);
        loop {
            tokio::select! {
                biased;
                _ = trim.tick() => follower.cell.trim(follower.started.elapsed()),
                due = check.tick() => {
                    match self.check_delivery(follower, due) {
                        Verdict::Stay => {}
                        Verdict::PollAll => follower.nodes.raise_alarm(),
                        Verdict::Leave(fault) => {
                            if let Some(reason) = follower.on_fault(fault, self.current.address.clone()).await {
                                return reason;
                            }
                        }
                    }
                    self.check_liveness(follower);
                    self.start_handover(follower, &order);
                    follower.followed.send_replace(Some(self.current.address.clone()));
                }
                Ok(()) = members.changed() => order = follower.nodes.feed_order(&follower.mirror),
                event = self.current.next() => {
                    self.last_message_at = Instant::now();
                    self.is_streaming = matches!(event, Ok(FeedEvent::Message(FeedMessage::Statement(_))));
                    match event {
                        Ok(event) => if let Err(reason) = follower.apply(&self.current, event).await {
                            return reason;
                        },
                        Err(error) if self.switch_feed("feed lost") => debug!(%error, "the old feed has ended"),
                        Err(error) => return LeaveReason::Lost(error),
                    }
                }
                Some(event) = OptionFuture::from(self.next.as_mut().map(FeedStream::next)) => {
                    self.on_next_event(event, follower).await;
                }
                Some(opened) = OptionFuture::from(self.pending.as_mut().map(|pending| &mut pending.stream)) => {
                    self.on_subscribed(opened, follower);
                }
            }
        }
    }

    /// Applies the rule for feeds, in the check that was `due` at this time.
    fn check_delivery(&mut self, follower: &FeedFollower, due: Instant) -> Verdict {
        let store = follower.cell.status();
        self.rule.check(&FeedView {
            feed: &self.current.address,
            is_hanging: follower.nodes.is_hanging(&self.current.address),
            silence: self.last_message_at.elapsed(),
            ignores_lag: !self.is_streaming || due.elapsed() > MAX_CHECK_DELAY,
            is_staying: due < follower.stays_until,
            slots: follower.cell.slots(),
            position: (store.history, store.window.map_or_default(|window| window.frontier)),
            source: store.source,
            others: &follower.nodes.stores(&follower.mirror),
        })
    }

    /// Applies the liveness rule, and leaves a failing feed as soon as another one has accepted a subscription.
    fn check_liveness(&mut self, follower: &mut FeedFollower) {
        let elapsed = std::mem::replace(&mut self.liveness_checked_at, Instant::now()).elapsed();
        let was_failing = self.is_failing;
        self.is_failing = follower.feed_report(&self.current.address).is_some_and(|report| {
            let is_upstream_responding =
                self.liveness.needs_probe().then(|| follower.feeds.upstream().responds()).flatten();
            self.liveness.should_leave(elapsed, &report, is_upstream_responding)
        });
        if self.is_failing && !was_failing {
            // It may be waiting out `back_for`.
            self.pending = None;
        }
        if self.is_failing && self.next.is_some() {
            follower.backoffs.suspend(&self.current.address, self.timeouts.suspended);
            self.switch_feed("feed has no working watch");
        }
    }

    /// Starts subscribing to the best feed that ranks above the current one. Any feed beats a failing one.
    fn start_handover(&mut self, follower: &FeedFollower, order: &[NodeAddress]) {
        let rank =
            |address: &NodeAddress| order.iter().position(|ranked| ranked == address).unwrap_or(order.len());
        let own_rank = if self.is_failing { order.len() } else { rank(&self.current.address) };
        self.pending.take_if(|pending| rank(&pending.address) >= own_rank);
        if self.pending.is_some() || self.next.is_some() {
            return;
        }
        let is_working = |address: &NodeAddress| {
            follower.feed_report(address).is_some_and(|report| report.phase == FeedPhase::Working)
        };
        let is_eligible = |address: &&NodeAddress| {
            **address != self.current.address
                && follower.backoffs.is_due(address)
                && (!follower.is_suspect(address) || self.is_failing && is_working(address))
                && (self.is_failing || follower.backoffs.may_return(address, self.timeouts.suspended))
                && !follower.nodes.is_hanging(address)
        };
        if let Some(better) = order[..own_rank].iter().find(is_eligible) {
            let delay = if self.is_failing { Duration::ZERO } else { self.timeouts.back_for };
            self.pending = Some(subscribe_after(follower, better.clone(), delay));
        }
    }

    fn on_subscribed(&mut self, opened: Result<FeedStream, FollowError>, follower: &mut FeedFollower) {
        let Some(PendingSubscription { address, .. }) = self.pending.take() else { return };
        match opened {
            // The resource has changed upstream, which the old feed will discover by itself.
            Ok(stream) if follower.has_different_spec(&stream.spec) => {
                follower.backoffs.on_failure(&address);
            }
            Ok(stream) => {
                self.next = Some(stream);
                self.check_liveness(follower);
            }
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                debug!(resource = %follower.mirror, feed = %address, error, "preferred feed is not available yet");
                follower.backoffs.on_failure(&address);
            }
        }
        self.finish_handover(follower);
    }

    async fn on_next_event(&mut self, event: Result<FeedEvent, FollowError>, follower: &mut FeedFollower) {
        let Some(next) = &self.next else { return };
        let is_applied = match event {
            // Stay with a feed of the release that serialized the stored objects, as long as there is one.
            // Each comparison costs the other feed a list.
            Ok(FeedEvent::Message(FeedMessage::Written(ReleaseAnnouncement { digest: Some(_), .. })))
                if !self.is_failing =>
            {
                follower.backoffs.postpone(&next.address, OTHER_RELEASE_RETRY_DELAY);
                self.next = None;
                return;
            }
            Ok(event) => follower.apply(next, event).await.is_ok(),
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                warn!(resource = %follower.mirror, feed = %next.address, error, "subscription to the preferred feed lost");
                false
            }
        };
        if is_applied {
            self.finish_handover(follower);
        } else {
            follower.backoffs.on_failure(&next.address);
            self.next = None;
        }
    }

    /// Leaves the old feed once the new one has caught up with the store.
    fn finish_handover(&mut self, follower: &FeedFollower) {
        let resume = resume_position(&follower.cell);
        let has_caught_up = |next: &FeedStream| {
            next.history == resume.history && resume.after.is_none_or(|after| next.reached >= after)
        };
        if !self.is_failing
            && self.next.as_ref().is_some_and(has_caught_up)
            && self.switch_feed("preferred feed is available")
        {
            follower.metrics.hand_overs.inc();
        }
    }

    /// Switches to the new feed. Returns false if there is none.
    fn switch_feed(&mut self, reason: &'static str) -> bool {
        let Some(next) = self.next.take() else { return false };
        info!(resource = %next.spec.id.resource, from = %self.current.address, to = %next.address, reason, "feed handed over");
        *self = Self::new(next, self.timeouts);
        true
    }
}

impl FeedFollower {
    /// Applies a message from a feed. After an error the node has to resubscribe.
    async fn apply(&mut self, stream: &FeedStream, event: FeedEvent) -> Result<(), LeaveReason> {
        let message = match event {
            FeedEvent::Facts(facts) => {
                self.state.facts.send_replace(Some(facts));
                return Ok(());
            }
            FeedEvent::Message(message) => message,
        };
        let is_restore = matches!(message, FeedMessage::Restored(_));
        if !is_restore && stream.history != self.cell.history() {
            return Err(LeaveReason::Discontinuous);
        }
        if let FeedMessage::Written(written) = &message {
            return self.cell.on_written(written).await.then_some(()).ok_or(LeaveReason::Reserialized);
        }
        if let FeedMessage::List(chunk) = &message {
            if chunk.seq == 0 && !self.accepts_relist && self.cell.window().is_some() {
                return Err(LeaveReason::Relisting);
            }
            self.accepts_relist &= !chunk.is_last;
        }
        if !local::apply(&self.cell, message, self.started).await {
            return Err(LeaveReason::Discontinuous);
        }
        if self.cell.window().is_some() {
            self.backoffs.on_success(&stream.address);
            self.state.has_content.send_if_modified(|has_content| !std::mem::replace(has_content, true));
        }
        Ok(())
    }
}

/// Connects to a better feed, waits for `delay`, and subscribes from the store's position at that time.
fn subscribe_after(follower: &FeedFollower, address: NodeAddress, delay: Duration) -> PendingSubscription {
    let nodes = follower.nodes.clone();
    let feeds = follower.feeds.clone();
    let mirror = follower.mirror.clone();
    let cell = follower.cell.clone();
    PendingSubscription {
        address: address.clone(),
        stream: Box::pin(async move {
            let channel =
                if address == *nodes.own_address() { None } else { Some(nodes.dial(&address).await?) };
            tokio::time::sleep(delay).await;
            let params = SubscribeParams {
                mirror,
                slots: cell.slots(),
                resume: resume_position(&cell),
                is_passive: false,
            };
            match channel {
                None => FeedStream::open_local(&feeds, &address, &params).await,
                Some(channel) => FeedStream::open_remote(channel, &address, &params).await,
            }
        }),
    }
}
