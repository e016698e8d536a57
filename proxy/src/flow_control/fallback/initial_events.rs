//! The list permit of a watch's initial events. Other informers wait for it, so a slow client must not keep it.
//!
//! A response that is not read is not polled either. The permit therefore belongs to a task with a timer.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use weir_daemon::Lifecycle;

use super::FallbackPermit;

/// The total time for which a client may keep the permit from the others.
const MAX_BACKPRESSURE: Duration = Duration::from_secs(5);

/// Holds a permit until it is dropped, or has waited too long for its client. The initial events go on in any case.
#[derive(Debug)]
pub(crate) struct InitialEventsPermit {
    is_waiting_for_client: watch::Sender<bool>,
}

impl InitialEventsPermit {
    /// The client's time starts at once.
    pub(crate) fn new(permit: FallbackPermit, lifecycle: &Lifecycle) -> Self {
        let (is_waiting_for_client, receiver) = watch::channel(true);
        lifecycle.spawn_until_shutdown("permit of initial events", hold(permit, receiver));
        Self { is_waiting_for_client }
    }

    pub(crate) fn wait_for_client(&self) {
        self.is_waiting_for_client.send_replace(true);
    }

    pub(crate) fn wait_for_upstream(&self) {
        self.is_waiting_for_client.send_replace(false);
    }
}

async fn hold(_permit: FallbackPermit, mut is_waiting_for_client: watch::Receiver<bool>) {
    let mut left = MAX_BACKPRESSURE;
    while is_waiting_for_client.wait_for(|is_waiting| *is_waiting).await.is_ok() {
        let since = Instant::now();
        if !matches!(timeout(left, is_waiting_for_client.wait_for(|is_waiting| !is_waiting)).await, Ok(Ok(_)))
        {
            return;
        }
        left = left.saturating_sub(since.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::flow_control::fallback::{FallbackLimiter, ListSize};

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_loses_the_permit_and_a_slow_upstream_does_not() {
        let (limiter, lifecycle) = (FallbackLimiter::new(50), Lifecycle::new());
        let permit = InitialEventsPermit::new(limiter.list(ListSize::Large, None).unwrap(), &lifecycle);
        let mut is_free = Vec::new();
        for _ in 0..3 {
            permit.wait_for_upstream();
            sleep(Duration::from_secs(100)).await;
            permit.wait_for_client();
            sleep(Duration::from_secs(2)).await;
            is_free.push(limiter.list(ListSize::Large, None).is_ok());
        }
        assert_eq!(is_free, [false, false, true]);
    }
}
