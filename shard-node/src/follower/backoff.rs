//! Limits a follower's moves: backoff after failures, demotion of feeds that have stalled, and a budget for new feeds.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use weir_daemon::backoff::Backoff;
use weir_peer::members::NodeAddress;

/// A feed that is left again within this time has a lasting fault.
const DEPARTURE_MEMORY: Duration = Duration::from_secs(15 * 60);
/// How many suspensions a node stays away from a feed that has lagged, or has hung repeatedly. A slow link looks healthy
/// once its followers have left. Their return stalls clients again, and drives the node's other mirrors to new feeds.
const ABSENCE_SUSPENSIONS: u32 = 6;

/// Lag starts at most so many feeds in this period. If they are no better, the cause is not the feed.
const MAX_NEW_FEEDS: usize = 2;
const NEW_FEED_PERIOD: Duration = Duration::from_secs(5 * 60);

/// The times at which lag has recently made a follower start a feed.
#[derive(Debug, Default)]
pub(super) struct NewFeedBudget(Vec<Instant>);

impl NewFeedBudget {
    /// Returns whether a feed may start, and if so counts it.
    pub(super) fn take(&mut self) -> bool {
        self.0.retain(|started| started.elapsed() < NEW_FEED_PERIOD);
        let has_room = self.0.len() < MAX_NEW_FEEDS;
        self.0.extend(has_room.then(Instant::now));
        has_room
    }

    /// Counts the feed that replaces a hanging one. That is never refused, and always leaves room for one more.
    pub(super) fn count_forced(&mut self) {
        if self.0.iter().all(|started| started.elapsed() >= NEW_FEED_PERIOD) {
            self.take();
        }
    }
}

/// The backoff state of each node's feed.
#[derive(Debug, Default)]
pub(super) struct FeedBackoffs(HashMap<NodeAddress, FeedBackoff>);

#[derive(Debug)]
struct FeedBackoff {
    delays: Backoff,
    not_before: Option<Instant>,
    suspended_until: Option<Instant>,
    /// When the feed was last left for a fault, and whether that fault seems to last.
    departure: Option<(Instant, bool)>,
}

impl Default for FeedBackoff {
    fn default() -> Self {
        Self { delays: Backoff::peer(), not_before: None, suspended_until: None, departure: None }
    }
}

impl FeedBackoffs {
    /// Records a failure to connect, subscribe or make progress. Returns the backoff.
    pub(super) fn on_failure(&mut self, address: &NodeAddress) -> Duration {
        let feed = self.0.entry(address.clone()).or_default();
        let delay = feed.delays.next_delay();
        feed.not_before = Some(Instant::now() + delay);
        delay
    }

    /// Delays the next attempt on a feed that reads from another apiserver release, which will not change
    /// soon.
    pub(super) fn postpone(&mut self, address: &NodeAddress, duration: Duration) {
        self.0.entry(address.clone()).or_default().not_before = Some(Instant::now() + duration);
    }

    /// Resets the backoff.
    pub(super) fn on_success(&mut self, address: &NodeAddress) {
        if let Some(feed) = self.0.get_mut(address) {
            feed.delays.reset();
            feed.not_before = None;
        }
    }

    /// Ranks a stalled feed last for `duration`.
    pub(super) fn suspend(&mut self, address: &NodeAddress, duration: Duration) {
        self.0.entry(address.clone()).or_default().suspended_until = Some(Instant::now() + duration);
    }

    /// Records that a feed was left because it hung or lagged.
    pub(super) fn on_departure(&mut self, address: &NodeAddress, has_lagged: bool) {
        let feed = self.0.entry(address.clone()).or_default();
        let recent = feed.departure.filter(|(at, _)| at.elapsed() < DEPARTURE_MEMORY);
        feed.departure = Some((Instant::now(), has_lagged || recent.is_some()));
    }

    /// Whether the node may leave a feed that works for this one.
    pub(super) fn may_return(&self, address: &NodeAddress, suspension: Duration) -> bool {
        let departure = self.0.get(address).and_then(|feed| feed.departure);
        departure.is_none_or(|(at, is_lasting)| {
            !is_lasting || at.elapsed() >= suspension.saturating_mul(ABSENCE_SUSPENSIONS)
        })
    }

    /// Ranks a feed as usual again.
    pub(super) fn end_suspension(&mut self, address: &NodeAddress) {
        self.0.entry(address.clone()).or_default().suspended_until = None;
    }

    /// Whether the backoff has ended.
    pub(super) fn is_due(&self, address: &NodeAddress) -> bool {
        let not_before = self.0.get(address).and_then(|feed| feed.not_before);
        not_before.is_none_or(|not_before| Instant::now() >= not_before)
    }

    /// Whether the feed is ranked last.
    pub(super) fn is_suspended(&self, address: &NodeAddress) -> bool {
        let until = self.0.get(address).and_then(|feed| feed.suspended_until);
        until.is_some_and(|until| Instant::now() < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lasting_fault_starts_two_feeds_in_five_minutes_and_is_returned_to_rarely() {
        let address: NodeAddress = "127.0.0.1:1".parse().unwrap();
        let minute = Duration::from_secs(60);
        let mut backoffs = FeedBackoffs::default();
        let mut budget = NewFeedBudget::default();
        let mut returns = Vec::new();
        let mut starts = Vec::new();
        for at in 0..13 {
            starts.extend(budget.take().then_some(at));
            if backoffs.may_return(&address, minute) {
                returns.push(at);
                backoffs.on_departure(&address, false);
            }
            tokio::time::advance(minute).await;
        }
        assert_eq!(starts, [0, 1, 5, 6, 10, 11]);
        assert_eq!(returns, [0, 1, 7]);
        tokio::time::advance(DEPARTURE_MEMORY).await;
        backoffs.on_departure(&address, false);
        assert!(backoffs.may_return(&address, minute));
        tokio::time::advance(DEPARTURE_MEMORY).await;
        backoffs.on_departure(&address, true);
        assert!(!backoffs.may_return(&address, minute), "one lag is enough");
        budget.count_forced();
        budget.count_forced();
        assert_eq!([budget.take(), budget.take()], [true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn backoff_doubles_up_to_a_cap_and_resets_on_success() {
        let address: NodeAddress = "127.0.0.1:1".parse().unwrap();
        let mut backoffs = FeedBackoffs::default();
        assert!(backoffs.is_due(&address));
        let delays: Vec<_> = (0..8).map(|_| backoffs.on_failure(&address).as_millis()).collect();
        for (delay, most) in delays.iter().zip([50, 100, 200, 400, 800, 1_000, 1_000, 1_000]) {
            assert!((most / 2..=most).contains(delay), "{delays:?}");
        }
        assert!(!backoffs.is_due(&address));
        tokio::time::advance(Backoff::peer().max_delay()).await;
        assert!(backoffs.is_due(&address));
        backoffs.on_success(&address);
        assert!((25..=50).contains(&backoffs.on_failure(&address).as_millis()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_feed_may_be_tried_but_is_ranked_last() {
        let address: NodeAddress = "127.0.0.1:1".parse().unwrap();
        let mut backoffs = FeedBackoffs::default();
        backoffs.suspend(&address, Duration::from_secs(60));
        assert!(backoffs.is_due(&address) && backoffs.is_suspended(&address));
        tokio::time::advance(Duration::from_secs(60)).await;
        assert!(!backoffs.is_suspended(&address));
    }
}
