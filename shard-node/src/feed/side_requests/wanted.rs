//! Waits for subscriber demand that no side request in flight covers.

use tokio::time::Instant;

use crate::feed::handle::FeedHandle;
use crate::feed::ring::SubscriberDemand;

/// The side requests that are in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Busy {
    pub(super) backfill: bool,
    pub(super) list: bool,
    pub(super) ahead: bool,
}

// === impl Busy ===

impl Busy {
    fn leaves_something(self, wanted: &SubscriberDemand) -> bool {
        let SubscriberDemand { history, log, list, ahead, rewritten } = *wanted;
        history.is_some()
            || rewritten
            || (log.is_some() && !self.backfill)
            || (list && !self.list)
            || (ahead.is_some() && !self.ahead)
    }
}

/// Waits until `not_before`, and then for demand that is not already being served.
pub(super) async fn wanted(feed: &FeedHandle, busy: Busy, not_before: Instant) -> SubscriberDemand {
    tokio::time::sleep_until(not_before).await;
    feed.wanted(|wanted| busy.leaves_something(wanted)).await
}
