//! Backoff for rebuilding a mirror after a failed consistency check. A rebuild makes weir and every client
//! relist, so repeated failures, which relisting does not fix, trigger it less and less often.

use std::time::Duration;

use tokio::time::Instant;
use weir_daemon::backoff::Backoff;

const MIN_BACKOFF: Duration = Duration::from_secs(60);
/// The backoff also resets after this long without a failure.
const MAX_BACKOFF: Duration = Duration::from_secs(3_600);

/// The rebuild backoff of one mirror.
#[derive(Debug)]
pub(super) struct RebuildBackoff {
    backoff: Backoff,
    last_failure: Option<Instant>,
    not_before: Instant,
}

impl RebuildBackoff {
    pub(super) fn new() -> Self {
        Self {
            backoff: Backoff::new(MIN_BACKOFF, MAX_BACKOFF),
            last_failure: None,
            not_before: Instant::now(),
        }
    }

    /// Records a failed check. Returns whether to rebuild now, and if so starts the next backoff.
    pub(super) fn on_failure(&mut self) -> bool {
        let now = Instant::now();
        if self.last_failure.replace(now).is_none_or(|previous| now - previous >= MAX_BACKOFF) {
            self.backoff.reset();
        } else if now < self.not_before {
            return false;
        }
        self.not_before = now + self.backoff.next_delay();
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// The minutes in which a mirror that fails every minute is rebuilt.
    async fn rebuilt(rebuilds: &mut RebuildBackoff, minutes: u32) -> Vec<u32> {
        let mut rebuilt = Vec::new();
        for minute in 0..minutes {
            if rebuilds.on_failure() {
                rebuilt.push(minute);
            }
            tokio::time::advance(MINUTE).await;
        }
        rebuilt
    }

    #[tokio::test(start_paused = true)]
    async fn repeated_failures_back_off_exponentially() {
        let mut rebuilds = RebuildBackoff::new();
        assert_eq!(rebuilt(&mut rebuilds, 250).await, [0, 1, 3, 7, 15, 31, 63, 123, 183, 243]);
        tokio::time::advance(MAX_BACKOFF).await;
        assert_eq!(rebuilt(&mut rebuilds, 6).await, [0, 1, 3], "an hour without a failure");
    }
}
