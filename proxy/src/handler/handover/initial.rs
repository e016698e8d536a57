//! Decides how long a watch that is passed through holds the list permit for its initial events.
//!
//! Other informers wait for that permit, so it is held only while upstream is busy sending.

use std::time::Duration;

use tokio::time::Instant;

use crate::flow_control::fallback::InitialEventsPermit;

/// Initial events without an end bookmark have ended once fewer than so many bytes arrive in this time.
const BURST_BYTES: u64 = 16 << 10;
const QUIET_TIME: Duration = Duration::from_millis(100);

/// The list permit of a watch.
pub(super) struct InitialPermit {
    permit: InitialEventsPermit,
    /// The time at which the initial events count as ended. `None` if upstream marks their end.
    pub(super) quiet_at: Option<Instant>,
    /// The bytes since that time was set.
    bytes: u64,
    sent_at: Instant,
}

impl InitialPermit {
    pub(super) fn new(permit: InitialEventsPermit, is_marked: bool, now: Instant) -> Self {
        let quiet_at = (!is_marked).then_some(now + QUIET_TIME);
        Self { permit, quiet_at, bytes: 0, sent_at: now }
    }

    /// Records bytes from upstream that are handed to the client.
    pub(super) fn on_sent(&mut self, bytes: usize, now: Instant) {
        self.permit.wait_for_client();
        self.sent_at = now;
        self.bytes += bytes as u64;
        if self.bytes >= BURST_BYTES {
            self.bytes = 0;
            self.quiet_at = self.quiet_at.and(Some(now + QUIET_TIME));
        }
    }

    /// Records that the client wants more.
    pub(super) fn on_polled(&mut self, now: Instant) {
        self.permit.wait_for_upstream();
        self.quiet_at = self.quiet_at.map(|at| at + (now - self.sent_at));
    }
}

#[cfg(test)]
mod tests {
    use weir_daemon::Lifecycle;

    use super::*;
    use crate::flow_control::fallback::{FallbackLimiter, ListSize};

    #[tokio::test]
    async fn a_burst_extends_unmarked_initial_events_and_a_trickle_does_not() {
        let start = Instant::now();
        let list = FallbackLimiter::new(50).list(ListSize::Large, None).unwrap();
        let mut permit = InitialPermit::new(InitialEventsPermit::new(list, &Lifecycle::new()), false, start);
        permit.on_sent(1_000, start + QUIET_TIME / 2);
        assert_eq!(permit.quiet_at, Some(start + QUIET_TIME));
        permit.on_sent(16_000, start + QUIET_TIME);
        assert_eq!(permit.quiet_at, Some(start + 2 * QUIET_TIME));
    }
}
