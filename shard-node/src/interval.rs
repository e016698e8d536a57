//! The timer of periodic work.

use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior};

/// Creates an interval that does not make up for missed ticks with a burst.
pub(crate) fn delayed_interval(period: Duration) -> Interval {
    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}
