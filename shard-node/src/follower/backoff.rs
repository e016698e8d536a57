//! Per-feed backoff after failures, and demotion of feeds that have stalled.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use weir_daemon::backoff::Backoff;
use weir_daemon::members::NodeAddress;

const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// The backoff state of each node's feed.
#[derive(Debug, Default)]
pub(super) struct FeedBackoffs(HashMap<NodeAddress, FeedBackoff>);

#[derive(Debug)]
struct FeedBackoff {
    delays: Backoff,
    not_before: Option<Instant>,
    suspended_until: Option<Instant>,
}

impl Default for FeedBackoff {
    fn default() -> Self {
        Self { delays: Backoff::new(MIN_BACKOFF, MAX_BACKOFF), not_before: None, suspended_until: None }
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
    async fn backoff_doubles_up_to_a_cap_and_resets_on_success() {
        let address: NodeAddress = "127.0.0.1:1".parse().unwrap();
        let mut backoffs = FeedBackoffs::default();
        assert!(backoffs.is_due(&address));
        let delays: Vec<_> = (0..8).map(|_| backoffs.on_failure(&address).as_millis()).collect();
        assert_eq!(delays, [50, 100, 200, 400, 800, 1_600, 2_000, 2_000]);
        assert!(!backoffs.is_due(&address));
        tokio::time::advance(MAX_BACKOFF).await;
        assert!(backoffs.is_due(&address));
        backoffs.on_success(&address);
        assert_eq!(backoffs.on_failure(&address), MIN_BACKOFF);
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
