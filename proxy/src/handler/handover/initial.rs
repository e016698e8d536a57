//! Decides how long a watch that is passed through holds the list permit for its initial events.
//!
//! Other informers wait for that permit, so it is held only while upstream is busy sending.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::flow_control::fallback::FallbackPermit;

/// Initial events without an end bookmark have ended once fewer than so many bytes arrive in this time.
const BURST_BYTES: u64 = 16 << 10;
const QUIET_TIME: Duration = Duration::from_millis(100);
/// The total time for which a slow client may keep the permit from the others.
const MAX_BACKPRESSURE: Duration = Duration::from_secs(5);

/// The list permit of a watch.
pub(super) struct InitialPermit {
    _permit: Arc<FallbackPermit>,
    /// The time at which the initial events count as ended. `None` if upstream marks their end.
    pub(super) quiet_at: Option<Instant>,
    /// The bytes since that time was set.
    bytes: u64,
    sent_at: Instant,
    backpressure: Duration,
}

impl InitialPermit {
    pub(super) fn new(permit: Arc<FallbackPermit>, is_marked: bool, now: Instant) -> Self {
        let quiet_at = (!is_marked).then_some(now + QUIET_TIME);
        Self { _permit: permit, quiet_at, bytes: 0, sent_at: now, backpressure: Duration::ZERO }
    }

    /// Records bytes from upstream that are handed to the client.
    pub(super) fn on_sent(&mut self, bytes: usize, now: Instant) {
        self.sent_at = now;
        self.bytes += bytes as u64;
        if self.bytes >= BURST_BYTES {
            self.bytes = 0;
            self.quiet_at = self.quiet_at.and(Some(now + QUIET_TIME));
        }
    }

    /// Records that the client wants more, and returns whether it is too slow to keep the permit.
    pub(super) fn on_polled(&mut self, now: Instant) -> bool {
        let waited = now - self.sent_at;
        self.quiet_at = self.quiet_at.map(|at| at + waited);
        self.backpressure += waited;
        self.backpressure >= MAX_BACKPRESSURE
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flow_control::fallback::{FallbackLimiter, ListSize};

    fn permit(is_marked: bool, now: Instant) -> InitialPermit {
        InitialPermit::new(
            Arc::new(FallbackLimiter::new().list(ListSize::Large, None).unwrap()),
            is_marked,
            now,
        )
    }

    #[test]
    fn a_burst_extends_unmarked_initial_events_and_a_trickle_does_not() {
        let start = Instant::now();
        let mut permit = permit(false, start);
        permit.on_sent(1_000, start + QUIET_TIME / 2);
        assert_eq!(permit.quiet_at, Some(start + QUIET_TIME));
        permit.on_sent(16_000, start + QUIET_TIME);
        assert_eq!(permit.quiet_at, Some(start + 2 * QUIET_TIME));
    }

    #[test]
    fn a_slow_client_loses_the_permit_and_a_slow_upstream_does_not() {
        let start = Instant::now();
        let mut permit = permit(true, start);
        let lost = [100, 200, 300].map(|second| {
            permit.on_sent(1 << 20, start + Duration::from_secs(second));
            permit.on_polled(start + Duration::from_secs(second + 2))
        });
        assert_eq!((lost, permit.quiet_at), ([false, false, true], None));
    }
}
