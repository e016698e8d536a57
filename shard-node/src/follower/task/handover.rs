//! Reads the current feed and hands over to a preferred one.
//!
//! During a handover the messages of both feeds are applied, and the old feed is left once the new one has
//! caught up with the store. A feed without a working watch is left for any other that accepts a
//! subscription.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval};
use tracing::{debug, info, warn};
use weir_core::message::FeedMessage;
use weir_core::mirror::MirrorSpec;
use weir_core::release::Written;
use weir_core::{History, ResourceVersion};
use weir_daemon::members::NodeAddress;

use super::FeedFollower;
use crate::follower::FollowTimeouts;
use crate::follower::local::standing;
use crate::follower::stream::{FollowError, Heard, Stream, Wanted};
use crate::liveness::{FeedPhase, Liveness};

/// The interval at which the feed's health is checked and a better feed is looked for.
const CHECK: Duration = Duration::from_millis(250);
/// The interval at which a quiet window is trimmed; its shortest age bound is 75 s.
const TRIM: Duration = Duration::from_secs(5);
/// The retry delay for a preferred feed that reads from a different apiserver release.
const OTHER_RELEASE: Duration = Duration::from_secs(60);

/// The reason for leaving a feed.
#[derive(Debug)]
pub(super) enum Left {
    /// Its stream has ended.
    Lost(FollowError),
    /// Its messages do not continue from the store's position.
    Unled,
    /// It starts a list because upstream no longer has the events that the store needs. A replica may have
    /// them.
    Listing,
    /// Upstream now serializes the stored objects differently.
    Rewritten,
    /// Its node does not respond while others do.
    Hanging,
    /// It is silent while other nodes are ahead.
    Behind {
        /// The other nodes' highest frontier.
        others: ResourceVersion,
    },
}

/// The result of applying a feed's message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Taken {
    /// The message was applied.
    Led,
    /// The message does not continue from the store's position; the node has to resubscribe.
    Unled,
    /// The message starts a list, which would discard the store's log.
    Declined,
    /// Upstream now serializes the stored objects differently; the node has to resubscribe and report that.
    Rewritten,
}

/// A pending subscription to a better feed.
type Approach = Pin<Box<dyn Future<Output = Result<Stream, FollowError>> + Send>>;

/// The current feed and any handover in progress.
pub(super) struct Chosen {
    current: Stream,
    timeouts: FollowTimeouts,
    heard: Instant,
    /// The other nodes' position when they were first seen to be ahead, and the time of that observation.
    missed: Option<((History, ResourceVersion), Instant)>,
    approach: Option<(NodeAddress, Approach)>,
    /// The better feed, once it is subscribed to.
    next: Option<Stream>,
    /// The liveness rule for the current feed, and when it was last applied.
    liveness: Liveness,
    observed: Instant,
    /// Whether the rule says to try another feed.
    is_failing: bool,
}

// === impl Chosen ===

impl Chosen {
    pub(super) fn new(current: Stream, timeouts: FollowTimeouts) -> Self {
        Self {
            current,
            timeouts,
            heard: Instant::now(),
            missed: None,
            approach: None,
            next: None,
            liveness: Liveness::default(),
            observed: Instant::now(),
            is_failing: false,
        }
    }

    pub(super) fn address(&self) -> &NodeAddress {
        &self.current.address
    }

    pub(super) fn at(&self) -> ResourceVersion {
        self.current.at
    }

    pub(super) fn spec(&self) -> Arc<MirrorSpec> {
        self.current.spec.clone()
    }

    /// Reads until the feed has to be left, and returns the reason.
    pub(super) async fn run(&mut self, follower: &mut FeedFollower) -> Left {
        let (mut check, mut trim) = (every(CHECK), every(TRIM));
        loop {
            tokio::select! {
                biased;
                _ = trim.tick() => follower.cell.trim(follower.started.elapsed()),
                _ = check.tick() => {
                    if let Some(left) = self.judge(follower) {
                        return left;
                    }
                    self.check_liveness(follower);
                    self.look_for_better(follower);
                }
                heard = self.current.next() => {
                    self.heard = Instant::now();
                    match heard {
                        Ok(heard) => match follower.take(&self.current, heard).await {
                            Taken::Led => {}
                            Taken::Unled => return Left::Unled,
                            Taken::Declined => return Left::Listing,
                            Taken::Rewritten => return Left::Rewritten,
                        },
                        Err(error) if self.take_over("feed lost") => debug!(%error, "the old feed has ended"),
                        Err(error) => return Left::Lost(error),
                    }
                }
                heard = next_of(self.next.as_mut()) => self.hear_next(heard, follower).await,
                opened = opened(self.approach.as_mut()) => self.approached(opened, follower),
            }
        }
    }

    /// Checks whether a silent feed hangs or lags.
    fn judge(&mut self, follower: &FeedFollower) -> Option<Left> {
        if self.heard.elapsed() < self.timeouts.silent {
            self.missed = None;
            return None;
        }
        if self.current.address != *follower.nodes.own_address()
            && follower.nodes.is_hanging(&self.current.address)
        {
            return Some(Left::Hanging);
        }
        let standing = standing(&follower.cell);
        let others = follower.nodes.newest_position(&follower.mirror)?;
        let own = (standing.history, standing.after.unwrap_or_default());
        // A node that awaits its first list allows as much time as it did for the feed to appear.
        let patience =
            if standing.after.is_none() { self.timeouts.first_choice } else { self.timeouts.behind };
        match self.missed {
            Some((missed, since)) if missed > own => {
                (since.elapsed() >= patience).then_some(Left::Behind { others: others.1 })
            }
            Some(_) | None => {
                self.missed = (others > own).then(|| (others, Instant::now()));
                None
            }
        }
    }

    /// Applies the liveness rule, and leaves a failing feed as soon as another one has accepted a subscription.
    fn check_liveness(&mut self, follower: &mut FeedFollower) {
        let elapsed = std::mem::replace(&mut self.observed, Instant::now()).elapsed();
        let was_failing = self.is_failing;
        self.is_failing = follower.feed_report(&self.current.address).is_some_and(|report| {
            let answers = self.liveness.needs_probe().then(|| follower.feeds.upstream_answers()).flatten();
            self.liveness.should_leave(elapsed, &report, answers)
        });
        if self.is_failing && !was_failing {
            // It may be waiting out `back_for`.
            self.approach = None;
        }
        if self.is_failing && self.next.is_some() {
            follower.trials.suspend(&self.current.address, self.timeouts.suspended);
            self.take_over("feed has no working watch");
        }
    }

    /// Starts subscribing to the best feed that ranks above the current one. Any feed beats a failing one.
    fn look_for_better(&mut self, follower: &FeedFollower) {
        let order = follower.nodes.feed_order(&follower.mirror);
        let rank = |address: &NodeAddress| order.iter().position(|one| one == address).unwrap_or(order.len());
        let own_rank = if self.is_failing { order.len() } else { rank(&self.current.address) };
        if let Some((address, _)) = &self.approach
            && rank(address) >= own_rank
        {
            self.approach = None;
        }
        if self.approach.is_some() || self.next.is_some() {
            return;
        }
        let is_working = |address: &NodeAddress| {
            follower.feed_report(address).is_some_and(|report| report.phase == FeedPhase::Working)
        };
        let is_well = |address: &&NodeAddress| {
            **address != self.current.address
                && follower.trials.is_due(address)
                && (!follower.is_doubtful(address) || self.is_failing && is_working(address))
                && !follower.nodes.is_hanging(address)
        };
        if let Some(better) = order[..own_rank].iter().find(is_well) {
            let delay = if self.is_failing { Duration::ZERO } else { self.timeouts.back_for };
            let approach = approach(follower, better.clone(), delay);
            self.approach = Some((better.clone(), approach));
        }
    }

    fn approached(&mut self, opened: Result<Stream, FollowError>, follower: &mut FeedFollower) {
        let Some((address, _)) = self.approach.take() else { return };
        match opened {
            // The resource has changed upstream, which the old feed will discover by itself.
            Ok(stream) if follower.is_another(&stream.spec) => {
                follower.trials.failed(&address);
            }
            Ok(stream) => {
                self.next = Some(stream);
                self.check_liveness(follower);
            }
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                debug!(resource = %follower.mirror, feed = %address, error, "better feed not there yet");
                follower.trials.failed(&address);
            }
        }
        self.hand_over(follower);
    }

    async fn hear_next(&mut self, heard: Result<Heard, FollowError>, follower: &mut FeedFollower) {
        let Some(next) = &self.next else { return };
        let is_led = match heard {
            // Stay with a feed of the release that serialized the stored objects, as long as there is one.
            // Each comparison costs the other feed a list.
            Ok(Heard::Message(FeedMessage::Written(Written { imprint: Some(_), .. })))
                if !self.is_failing =>
            {
                follower.trials.put_off(&next.address, OTHER_RELEASE);
                self.next = None;
                return;
            }
            Ok(heard) => follower.take(next, heard).await == Taken::Led,
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                warn!(resource = %follower.mirror, feed = %next.address, error, "better feed lost");
                false
            }
        };
        if is_led {
            self.hand_over(follower);
        } else {
            follower.trials.failed(&next.address);
            self.next = None;
        }
    }

    /// Leaves the old feed once the new one has caught up with the store.
    fn hand_over(&mut self, follower: &FeedFollower) {
        let standing = standing(&follower.cell);
        let is_level = |next: &Stream| {
            next.history == standing.history && standing.after.is_none_or(|after| next.reached >= after)
        };
        if !self.is_failing && self.next.as_ref().is_some_and(is_level) && self.take_over("better feed") {
            follower.metrics.hand_overs.inc();
        }
    }

    /// Switches to the new feed. Returns false if there is none.
    fn take_over(&mut self, why: &'static str) -> bool {
        let Some(next) = self.next.take() else { return false };
        info!(resource = %next.spec.id.resource, from = %self.current.address, to = %next.address, why, "feed handed over");
        *self = Self::new(next, self.timeouts);
        true
    }
}

// === impl FeedFollower ===

impl FeedFollower {
    /// Applies a message from a feed.
    pub(super) async fn take(&mut self, stream: &Stream, heard: Heard) -> Taken {
        let message = match heard {
            Heard::Facts(facts) => {
                self.state.facts.send_replace(Some(facts));
                return Taken::Led;
            }
            Heard::Message(message) => message,
        };
        let is_restore = matches!(message, FeedMessage::Restored(_));
        if !is_restore && stream.history != self.cell.history() {
            return Taken::Unled;
        }
        if let FeedMessage::Written(written) = &message {
            return if self.cell.on_written(written).await { Taken::Led } else { Taken::Rewritten };
        }
        let mut ends_list_at = None;
        if let FeedMessage::List(chunk) = &message {
            if chunk.seq == 0 && !self.takes_lists && self.cell.window().is_some() {
                return Taken::Declined;
            }
            ends_list_at = Some(chunk.at).filter(|_| chunk.is_last);
        }
        if let Err(gap) = self.cell.on_feed(message, self.started.elapsed()) {
            debug!(resource = %self.mirror, feed = %stream.address, %gap, "gap");
            return Taken::Unled;
        }
        let window = self.cell.window();
        if window.is_some() {
            self.trials.succeeded(&stream.address);
            self.state.has_content.send_if_modified(|has_content| !std::mem::replace(has_content, true));
        }
        self.takes_lists &= ends_list_at.is_none();
        let is_led = |at| window.is_some_and(|window| window.frontier >= at);
        if ends_list_at.is_none_or(is_led) { Taken::Led } else { Taken::Unled }
    }
}

/// Connects to a better feed, waits for `back_for`, and subscribes from the store's position at that time.
fn approach(follower: &FeedFollower, address: NodeAddress, back_for: Duration) -> Approach {
    let (nodes, feeds) = (follower.nodes.clone(), follower.feeds.clone());
    let (mirror, cell) = (follower.mirror.clone(), follower.cell.clone());
    Box::pin(async move {
        let channel = if address == *nodes.own_address() { None } else { Some(nodes.dial(&address).await?) };
        tokio::time::sleep(back_for).await;
        let wanted = Wanted { mirror, slots: cell.slots(), standing: standing(&cell) };
        match channel {
            None => Stream::open_here(&feeds, &address, &wanted).await,
            Some(channel) => Stream::open_over(channel, &address, &wanted).await,
        }
    })
}

async fn next_of(stream: Option<&mut Stream>) -> Result<Heard, FollowError> {
    match stream {
        Some(stream) => stream.next().await,
        None => std::future::pending().await,
    }
}

async fn opened(approach: Option<&mut (NodeAddress, Approach)>) -> Result<Stream, FollowError> {
    match approach {
        Some((_, approach)) => approach.await,
        None => std::future::pending().await,
    }
}

fn every(period: Duration) -> Interval {
    let mut interval = interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}
