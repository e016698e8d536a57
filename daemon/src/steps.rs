//! Periodic checks: their timer, and the count of steps by which they judge a peer.

use std::time::{Duration, SystemTime};

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// Waking up costs an idle process more than its checks do, so timers share the multiples of this time. They are
/// those of the system clock, which also lets a process handle its peers' periodic messages together. Nothing
/// else depends on clocks that agree.
const ALIGNMENT: Duration = Duration::from_millis(250);

/// The latest time at which a timer with this period could have started to fire together with the others.
pub fn aligned_start(period: Duration) -> Instant {
    let now = Instant::now();
    let nanos = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().subsec_nanos();
    let excess = nanos % period.min(ALIGNMENT).subsec_nanos().max(1);
    now.checked_sub(Duration::from_nanos(excess.into())).unwrap_or(now)
}

/// An interval that ticks at once and then together with the others. It skips the ticks that it has missed.
pub fn aligned_interval(period: Duration) -> Interval {
    let mut interval = interval_at(aligned_start(period), period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
    interval
}

/// Counts the steps in which a peer stood still while others made progress. Unlike a timeout, it does not run
/// out in an idle cluster or on a machine that is slow for everyone.
#[derive(Clone, Copy, Debug, Default)]
pub struct MissedSteps<const LIMIT: u32>(u32);

impl<const LIMIT: u32> MissedSteps<LIMIT> {
    /// Records one step. Progress of the peer clears the count.
    pub fn step(&mut self, has_progressed: bool, have_others_progressed: bool) {
        self.0 = if has_progressed { 0 } else { self.0.saturating_add(have_others_progressed.into()) };
    }

    /// Whether the peer has missed `LIMIT` steps.
    pub fn is_stalled(self) -> bool {
        self.0 >= LIMIT
    }
}

/// Counts the steps for which a position has stayed below one that a peer had. A position that is always a little
/// behind keeps a low count, and one that advances too slowly does not.
#[derive(Clone, Copy, Debug)]
pub struct Lag<P> {
    target: Option<P>,
    steps: u32,
}

impl<P> Default for Lag<P> {
    fn default() -> Self {
        Self { target: None, steps: 0 }
    }
}

impl<P: Copy + Ord> Lag<P> {
    /// Records one step, and returns the steps since the target was seen. The target lapses if no peer has it any more.
    pub fn step(&mut self, own: P, furthest: P) -> u32 {
        if self.target.is_some_and(|target| own < target && target <= furthest) {
            self.steps = self.steps.saturating_add(1);
        } else {
            *self = Self { target: (own < furthest).then_some(furthest), steps: 0 };
        }
        self.steps
    }

    /// The position to reach. `None` if the last step found no peer ahead.
    pub fn target(&self) -> Option<P> {
        self.target
    }
}
