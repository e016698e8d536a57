//! Backoff for rebuilding a mirror after a failed consistency check. A rebuild makes weir and every client
//! relist, so repeated failures, which relisting does not fix, trigger it less and less often.

use std::time::Duration;

use tokio::time::Instant;

/// The initial backoff.
const FIRST_APART: Duration = Duration::from_secs(60);
/// The maximum backoff. It also resets after this long without a failure.
const LONGEST_APART: Duration = Duration::from_secs(3_600);

/// The rebuild backoff of one mirror.
#[derive(Debug)]
pub(super) struct Rebuilds {
    last: Option<Instant>,
    failed: Option<Instant>,
    apart: Duration,
}

// === impl Rebuilds ===

impl Rebuilds {
    pub(super) fn new() -> Self {
        Self { last: None, failed: None, apart: FIRST_APART }
    }

    /// Records a failed check. Returns whether to rebuild now, and if so records the rebuild.
    pub(super) fn take(&mut self) -> bool {
        let now = Instant::now();
        let since = |then: Option<Instant>| then.map(|then| now.duration_since(then));
        let failed_before = since(self.failed.replace(now));
        if failed_before.is_none_or(|before| before >= LONGEST_APART) {
            self.apart = FIRST_APART;
        } else if since(self.last).is_some_and(|rebuilt| rebuilt < self.apart) {
            return false;
        } else {
            self.apart = LONGEST_APART.min(self.apart * 2);
        }
        self.last = Some(now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// The minutes in which a mirror that fails every minute is rebuilt.
    async fn rebuilt(rebuilds: &mut Rebuilds, minutes: u32) -> Vec<u32> {
        let mut rebuilt = Vec::new();
        for minute in 0..minutes {
            if rebuilds.take() {
                rebuilt.push(minute);
            }
            tokio::time::advance(MINUTE).await;
        }
        rebuilt
    }

    #[tokio::test(start_paused = true)]
    async fn repeated_failures_back_off_exponentially() {
        let mut rebuilds = Rebuilds::new();
        assert_eq!(rebuilt(&mut rebuilds, 250).await, [0, 1, 3, 7, 15, 31, 63, 123, 183, 243]);
        tokio::time::advance(LONGEST_APART).await;
        assert_eq!(rebuilt(&mut rebuilds, 6).await, [0, 1, 3], "an hour without a failure");
    }
}
