//! Notices that upstream has broken the order of its events.
//!
//! A bookmark promises that every event up to its revision has been sent. kine, the store of k3s, could send one too
//! early. The feed then moves past the event, and would take it for a duplicate when it arrives. Within one watch that
//! shows as an event out of order. Across a main watch and a catch-up it shows only against a record of the events that
//! the feed has delivered.
//!
//! The lost event cannot be delivered late, since clients have been told of a later revision. So the feed starts a new
//! history. kube-apiserver orders events and bookmarks in one goroutine, so there are no false alarms.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;
use weir_core::ResourceVersion;
use weir_core::message::Change;
use weir_core::statement::Statement;
use weir_daemon::backoff::Backoff;

use super::Reflector;
use crate::feed::error::ReadError;

/// The record takes 8 KiB at most. The events of a watch that lags further behind the other are not checked.
const MAX_RECORDED_EVENTS: usize = 1_024;

const CALM_PERIOD: Duration = Duration::from_secs(600);

/// The revisions of the latest events that the feed has delivered.
#[derive(Debug)]
pub(super) struct DeliveredEvents {
    /// `revisions` has every delivered event above this revision, in order.
    complete_above: ResourceVersion,
    revisions: VecDeque<ResourceVersion>,
    frontier: ResourceVersion,
}

/// The backoff between the histories that broken order causes, each of which costs upstream a list. A successful list
/// does not reset it, but `CALM_PERIOD` without a fault does.
#[derive(Debug)]
pub(super) struct OrderBackoff {
    backoff: Backoff,
    last_fault: Instant,
}

impl DeliveredEvents {
    pub(super) fn after(frontier: ResourceVersion) -> Self {
        Self { complete_above: frontier, revisions: VecDeque::new(), frontier }
    }

    /// The revision up to which the feed has delivered everything.
    pub(super) fn frontier(&self) -> ResourceVersion {
        self.frontier
    }

    /// Records a statement of any watch. Fails if it has an event that the feed has moved past without delivering it.
    pub(super) fn record(&mut self, statement: &Statement<Change>) -> Result<(), ReadError> {
        for revision in statement.events().iter().map(|change| change.rv) {
            if revision > self.frontier {
                self.push(revision);
            } else if revision > self.complete_above && self.revisions.binary_search(&revision).is_err() {
                return Err(ReadError::LateEvent { revision, frontier: self.frontier });
            }
        }
        self.frontier = self.frontier.max(statement.to());
        Ok(())
    }

    fn push(&mut self, revision: ResourceVersion) {
        if self.revisions.len() == MAX_RECORDED_EVENTS
            && let Some(oldest) = self.revisions.pop_front()
        {
            self.complete_above = oldest;
        }
        self.revisions.push_back(revision);
    }
}

impl OrderBackoff {
    pub(super) fn new() -> Self {
        Self { backoff: Backoff::costly(), last_fault: Instant::now() }
    }

    fn next_delay(&mut self, now: Instant) -> Duration {
        if now - std::mem::replace(&mut self.last_fault, now) >= CALM_PERIOD {
            self.backoff.reset();
        }
        self.backoff.next_delay()
    }
}

impl Reflector {
    /// Starts a new history, and returns the least delay before its list.
    pub(super) fn on_broken_order(&mut self, error: &ReadError) -> Duration {
        let error: &dyn std::error::Error = error;
        warn!(resource = %self.spec.id.resource, error, "upstream has sent an event out of order; listing again");
        self.feed.counters().order_violations.inc();
        self.start_history(self.feed.history().next());
        self.order_backoff.next_delay(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use weir_core::SourceId;

    use super::*;
    use crate::testing::{Pod, rv};

    fn statement(after: u64, to: u64, events: impl IntoIterator<Item = u64>) -> Statement<Change> {
        let pod = Pod::new("ns", "pod", "uid");
        let events = events.into_iter().map(|at| pod.put(at)).collect();
        Statement::new(SourceId(1), rv(after), rv(to), events).unwrap()
    }

    #[test]
    fn an_event_below_the_frontier_must_be_a_duplicate() {
        for (events, is_in_order) in [(&[9, 12, 21][..], true), (&[12, 15], false), (&[20, 21], false)] {
            let mut delivered = DeliveredEvents::after(rv(10));
            delivered.record(&statement(10, 20, [12])).unwrap();
            assert_eq!(
                delivered.record(&statement(5, 21, events.to_vec())).is_ok(),
                is_in_order,
                "{events:?}"
            );
        }
    }

    #[test]
    fn a_watch_that_lags_beyond_the_record_raises_no_alarm() {
        let mut delivered = DeliveredEvents::after(rv(0));
        for _ in 0..2 {
            delivered.record(&statement(0, 3_000, 1..=2_000)).unwrap();
        }
        assert_eq!(delivered.revisions.len(), MAX_RECORDED_EVENTS);
        assert!(delivered.record(&statement(2_000, 3_000, [2_500])).is_err());
    }

    #[test]
    fn the_backoff_grows_until_upstream_has_kept_its_order_for_ten_minutes() {
        let start = Instant::now();
        let mut backoff = OrderBackoff::new();
        let delays = [0, 100, 200, 799, 1_399].map(|at| backoff.next_delay(start + Duration::from_secs(at)));
        for (delay, least) in delays.into_iter().zip([500, 1_000, 2_000, 4_000, 500]) {
            assert!((least..=2 * least).contains(&delay.as_millis()), "{delays:?}");
        }
    }
}
