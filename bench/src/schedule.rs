//! Open-loop request schedules. Send times depend only on the rate and the start time, never on earlier
//! responses: a closed loop would send less to a slow server and under-report its latency (coordinated
//! omission).

use std::num::NonZeroU32;
use std::str::FromStr;
use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;

/// Maximum number of requests in one run. It is less than ten minutes at 100,000 per second, a rate that
/// could not be sustained anyway.
pub(crate) const MAX_REQUESTS: u64 = 50_000_000;

/// Minimum achieved fraction of the schedule for a row to be valid at its planned rate.
const MIN_ACHIEVED: f64 = 0.95;

/// A rate per second.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd, Serialize)]
#[serde(transparent)]
pub struct Rate(f64);

/// Error for an invalid rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the rate must be from 0.000001 to 1,000,000 per second")]
pub struct InvalidRate;

/// A plan with a start time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    started_at: Instant,
    rate: Rate,
    burst: u64,
    len: u64,
}

/// Rate, duration and burst size of a load.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Average request rate.
    pub rate: Rate,
    /// Duration of the load.
    pub duration: Duration,
    /// Maximum number of requests.
    pub most: Option<u64>,
    /// Number of requests scheduled at the same instant.
    pub burst: NonZeroU32,
}

/// Achieved fraction of a schedule, from 0 to 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, PartialOrd, Serialize)]
#[serde(transparent)]
pub struct AchievedFraction(pub f64);

/// One of the equal parts into which a comparison or a soak test divides its load.
#[derive(Clone, Copy)]
pub(crate) struct Round {
    /// Counts from zero.
    pub(crate) index: u32,
    pub(crate) of: u32,
}

impl Round {
    pub(crate) fn is_last(self) -> bool {
        self.index + 1 == self.of
    }

    /// Adds the round to the name of a step, unless it is the only one.
    pub(crate) fn describe(self, step: &str) -> String {
        if self.of == 1 {
            step.to_owned()
        } else {
            format!("round {} of {}, {step}", self.index + 1, self.of)
        }
    }
}

impl Rate {
    pub(crate) const MAX: Self = Self(1e6);

    /// Creates a rate, which must be from 0.000001 to 1,000,000.
    pub fn new(per_second: f64) -> Result<Self, InvalidRate> {
        let is_rate = (1e-6..=1e6).contains(&per_second);
        if is_rate { Ok(Self(per_second)) } else { Err(InvalidRate) }
    }

    /// The rate per second.
    pub fn per_second(self) -> f64 {
        self.0
    }
}

impl FromStr for Rate {
    type Err = InvalidRate;

    fn from_str(text: &str) -> Result<Self, InvalidRate> {
        text.parse().map_err(|_| InvalidRate).and_then(Self::new)
    }
}

impl Plan {
    /// A plan without bursts.
    pub fn steady(rate: Rate, duration: Duration) -> Self {
        Self { rate, duration, most: None, burst: NonZeroU32::MIN }
    }

    /// One of `of` equal parts of the plan.
    #[must_use]
    pub(crate) fn part(self, of: u32) -> Self {
        Self { duration: self.duration / of, most: self.most.map(|max| max.div_ceil(of.into())), ..self }
    }

    /// Schedules the plan to start at `started_at`.
    pub(crate) fn begin(self, started_at: Instant) -> Schedule {
        let Self { rate, duration, most: max_requests, burst } = self;
        let fits = (rate.0 * duration.as_secs_f64()).round().max(1.0) as u64;
        Schedule {
            started_at,
            rate,
            burst: burst.get().into(),
            len: fits.min(max_requests.unwrap_or(MAX_REQUESTS)).min(MAX_REQUESTS),
        }
    }
}

impl Schedule {
    /// Number of requests.
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// The start time.
    pub(crate) fn started_at(&self) -> Instant {
        self.started_at
    }

    /// The scheduled time of a request.
    pub(crate) fn due(&self, number: u64) -> Instant {
        let first_of_burst = number - number % self.burst;
        self.started_at + Duration::from_secs_f64(first_of_burst as f64 / self.rate.0)
    }

    /// Time allotted to the first `count` requests: until the next burst is due.
    pub(crate) fn time_for(&self, count: u64) -> Duration {
        self.due(count.next_multiple_of(self.burst)).duration_since(self.started_at)
    }

    /// The achieved fraction if `count` requests succeeded, all but the stragglers within `needed`.
    pub(crate) fn achieved_by(&self, count: u64, needed: Duration) -> AchievedFraction {
        // The plan also allotted time to the requests that failed.
        let planned = self.time_for(without_stragglers(count) + self.len.saturating_sub(count));
        AchievedFraction(count as f64 / self.len.max(1) as f64 * pace(planned, needed))
    }
}

impl AchievedFraction {
    /// Whether too little of the schedule was achieved for the results to be valid.
    pub(crate) fn is_void(self) -> bool {
        self.0 < MIN_ACHIEVED
    }
}

/// The responses that count for the rate. The last 1 % do not, because a straggler says nothing about it.
pub(crate) fn without_stragglers(count: u64) -> u64 {
    (count * 99).div_ceil(100)
}

/// Ratio of the achieved to the planned rate, capped at 1.
pub(crate) fn pace(planned: Duration, needed: Duration) -> f64 {
    const MIN_DURATION: Duration = Duration::from_millis(1);
    planned.max(MIN_DURATION).div_duration_f64(needed.max(MIN_DURATION)).min(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::{Outcome, Tally};

    fn schedule(burst: u32) -> Schedule {
        let mut plan = Plan::steady(Rate::new(100.0).unwrap(), Duration::from_secs(2));
        plan.burst = NonZeroU32::new(burst).unwrap();
        plan.begin(Instant::now())
    }

    /// Tallies responses that arrive at these times since the start, each after `latency`.
    fn achieved(schedule: &Schedule, arrivals: Vec<Duration>, latency: Duration) -> AchievedFraction {
        let mut tally = Tally::new(schedule.started_at());
        for arrival in arrivals {
            tally.record(Outcome::Succeeded {
                latency,
                at: schedule.started_at() + arrival,
                bytes: 0,
                wire_bytes: 0,
            });
        }
        tally.achieved(schedule)
    }

    #[tokio::test]
    async fn requests_are_due_at_fixed_times() {
        let one = schedule(1);
        assert_eq!(one.len(), 200);
        assert_eq!(one.due(150) - one.started_at(), Duration::from_millis(1_500));
        let bursts = schedule(16);
        let offsets: Vec<_> = [0, 15, 16, 31].map(|n| bursts.due(n) - bursts.started_at()).to_vec();
        let first = Duration::ZERO;
        let second = Duration::from_millis(160);
        assert_eq!(offsets, [first, first, second, second]);
    }

    #[tokio::test]
    async fn constant_latency_does_not_void_the_schedule() {
        let schedule = schedule(1);
        let latency = Duration::from_millis(900);
        let arrivals: Vec<_> = (0..200).map(|n| schedule.due(n) - schedule.started_at() + latency).collect();
        assert!(!achieved(&schedule, arrivals.clone(), latency).is_void());
        let mut one_late = arrivals;
        one_late[199] += Duration::from_secs(30);
        assert!(!achieved(&schedule, one_late, latency).is_void());
    }

    #[tokio::test]
    async fn last_request_may_take_one_full_interval() {
        let schedule = Plan::steady(Rate::new(0.5).unwrap(), Duration::from_secs(6)).begin(Instant::now());
        let is_void = |last| {
            achieved(&schedule, [0, 2, last].map(Duration::from_secs).into(), Duration::ZERO).is_void()
        };
        assert!(!is_void(5) && is_void(7));
    }

    #[tokio::test]
    async fn lagging_server_voids_the_schedule() {
        let schedule = schedule(1);
        let arrivals = (0..200).map(|n| (schedule.due(n) - schedule.started_at()).mul_f64(1.1)).collect();
        assert!(achieved(&schedule, arrivals, Duration::ZERO).is_void());
    }

    #[tokio::test]
    async fn rejected_requests_void_the_schedule() {
        let schedule = schedule(1);
        let arrivals = (0..180).map(|n| schedule.due(n) - schedule.started_at()).collect();
        assert!(achieved(&schedule, arrivals, Duration::ZERO).is_void());
        assert!(achieved(&schedule, Vec::new(), Duration::ZERO).is_void());
    }

    #[tokio::test]
    async fn a_failed_request_counts_once() {
        let schedule = schedule(1);
        let arrivals = (0..200).step_by(2).map(|n| schedule.due(n) - schedule.started_at()).collect();
        assert_eq!(achieved(&schedule, arrivals, Duration::ZERO), AchievedFraction(0.5));
    }

    #[test]
    fn a_rate_is_positive() {
        assert_eq!("2.5".parse::<Rate>().unwrap().per_second(), 2.5);
        for text in ["0", "-1", "inf", "NaN", "", "1e9", "1e-300", "ten"] {
            assert_eq!(text.parse::<Rate>(), Err(InvalidRate), "{text}");
        }
    }
}
