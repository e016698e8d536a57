//! When requests are due. All times follow from the rate and the beginning, none from how earlier requests fared: whoever
//! waits for an answer before asking again asks a slow server less, and never sees how slow it was to others.

use std::num::NonZeroU32;
use std::str::FromStr;
use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;

/// The most that is scheduled in one run: 100,000 a second for ten minutes do not fit, which nobody could hold anyway.
const MOST: u64 = 50_000_000;

/// Below this share of its schedule a row says nothing about the rate that it names.
const HELD: f64 = 0.95;

/// How often a second.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd, Serialize)]
#[serde(transparent)]
pub struct Rate(f64);

/// No rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a rate is a number above 0 and at most 1,000,000, a second")]
pub struct NoRate;

/// A plan of requests.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    began: Instant,
    rate: Rate,
    burst: u64,
    len: u64,
}

/// What is planned: how often, for how long, and how many at once.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// How often a second, on average.
    pub rate: Rate,
    /// For how long.
    pub duration: Duration,
    /// At most so many.
    pub most: Option<u64>,
    /// How many are due at the same moment.
    pub burst: NonZeroU32,
}

/// How much of a schedule was held: 1 is all of it.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd, Serialize)]
#[serde(transparent)]
pub struct Held(pub f64);

// === impl Rate ===

impl Rate {
    /// So many a second.
    pub fn new(per_second: f64) -> Result<Self, NoRate> {
        let is_rate = per_second > 0.0 && per_second <= 1e6;
        if is_rate { Ok(Self(per_second)) } else { Err(NoRate) }
    }

    /// How many a second.
    pub fn per_second(self) -> f64 {
        self.0
    }
}

impl FromStr for Rate {
    type Err = NoRate;

    fn from_str(text: &str) -> Result<Self, NoRate> {
        text.parse().map_err(|_| NoRate).and_then(Self::new)
    }
}

// === impl Plan ===

impl Plan {
    /// Single requests at this rate for so long.
    pub fn steady(rate: Rate, duration: Duration) -> Self {
        Self { rate, duration, most: None, burst: NonZeroU32::MIN }
    }

    /// One of so many equal parts of it.
    #[must_use]
    pub fn part(self, of: u32) -> Self {
        Self { duration: self.duration / of, most: self.most.map(|most| most.div_ceil(of.into())), ..self }
    }

    /// The plan from a moment on.
    pub fn begin(self, began: Instant) -> Schedule {
        let Self { rate, duration, most, burst } = self;
        let fits = (rate.0 * duration.as_secs_f64()).round().max(1.0) as u64;
        Schedule { began, rate, burst: burst.get().into(), len: fits.min(most.unwrap_or(MOST)).min(MOST) }
    }
}

// === impl Schedule ===

impl Schedule {
    /// How many requests there are.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// When it began.
    pub fn began(&self) -> Instant {
        self.began
    }

    /// When a request is due.
    pub fn due(&self, number: u64) -> Instant {
        let first_of_burst = number - number % self.burst;
        self.began + Duration::from_secs_f64(first_of_burst as f64 / self.rate.0)
    }

    /// How long the first so many requests have: until the next one is due.
    pub fn time_for(&self, count: u64) -> Duration {
        self.due(count.next_multiple_of(self.burst)).duration_since(self.began)
    }

    /// How much of it was held, by when the answers came, counted from the beginning, and how long the fastest took.
    pub fn held(&self, mut came: Vec<Duration>, fastest: Duration) -> Held {
        let answered = came.len() as f64 / self.len.max(1) as f64;
        Held(answered * pace(&mut came, fastest, |count| self.time_for(count as u64)))
    }
}

// === impl Held ===

impl Held {
    /// Whether the rate stands for what was measured.
    pub fn is_void(self) -> bool {
        self.0 < HELD
    }
}

/// How fast answers came to how fast they were planned, at most 1; `planned` says when so many were to be there. The
/// slowest hundredth is left out: one answer that is late at the very end says nothing of the rate.
pub(super) fn pace(came: &mut [Duration], fastest: Duration, planned: impl Fn(usize) -> Duration) -> f64 {
    const LEAST: Duration = Duration::from_millis(1);
    came.sort_unstable();
    let counted = (came.len() * 99).div_ceil(100);
    let Some(last) = counted.checked_sub(1).map(|last| came[last]) else { return 0.0 };
    let needed = last.saturating_sub(fastest).max(LEAST);
    (planned(counted).max(LEAST).as_secs_f64() / needed.as_secs_f64()).min(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(burst: u32) -> Schedule {
        let mut plan = Plan::steady(Rate::new(100.0).unwrap(), Duration::from_secs(2));
        plan.burst = NonZeroU32::new(burst).unwrap();
        plan.begin(Instant::now())
    }

    #[tokio::test]
    async fn requests_are_due_at_fixed_times() {
        let one = schedule(1);
        assert_eq!(one.len(), 200);
        assert_eq!(one.due(150) - one.began(), Duration::from_millis(1_500));
        let bursts = schedule(16);
        let offsets: Vec<_> = [0, 15, 16, 31].map(|n| bursts.due(n) - bursts.began()).to_vec();
        let (first, second) = (Duration::ZERO, Duration::from_millis(160));
        assert_eq!(offsets, [first, first, second, second]);
    }

    #[tokio::test]
    async fn answers_in_time_hold_the_schedule_however_long_each_took() {
        let schedule = schedule(1);
        let took = Duration::from_millis(900);
        let came: Vec<_> = (0..200).map(|n| schedule.due(n) - schedule.began() + took).collect();
        assert!(!schedule.held(came.clone(), took).is_void());
        let mut one_late = came;
        one_late[199] += Duration::from_secs(30);
        assert!(!schedule.held(one_late, took).is_void());
    }

    #[tokio::test]
    async fn of_a_few_requests_the_last_has_until_the_next_would_be_due() {
        let schedule = Plan::steady(Rate::new(0.5).unwrap(), Duration::from_secs(6)).begin(Instant::now());
        let is_void =
            |last| schedule.held([0, 2, last].map(Duration::from_secs).into(), Duration::ZERO).is_void();
        assert!(!is_void(5) && is_void(7));
    }

    #[tokio::test]
    async fn a_server_that_falls_behind_voids_it() {
        let schedule = schedule(1);
        let came = (0..200).map(|n| (schedule.due(n) - schedule.began()).mul_f64(1.1)).collect();
        assert!(schedule.held(came, Duration::ZERO).is_void());
    }

    #[tokio::test]
    async fn refused_requests_void_it() {
        let schedule = schedule(1);
        let came = (0..180).map(|n| schedule.due(n) - schedule.began()).collect();
        assert!(schedule.held(came, Duration::ZERO).is_void());
        assert!(schedule.held(Vec::new(), Duration::ZERO).is_void());
    }

    #[test]
    fn a_rate_is_positive() {
        assert_eq!("2.5".parse::<Rate>().unwrap().per_second(), 2.5);
        for text in ["0", "-1", "inf", "NaN", "", "1e9", "ten"] {
            assert_eq!(text.parse::<Rate>(), Err(NoRate), "{text}");
        }
    }
}
