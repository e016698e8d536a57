//! CPU time of this process: user and system, over all threads. Unlike wall time, it excludes time spent
//! waiting for a core on a busy machine.

use std::fmt;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// CPU utilization as a fraction of one core.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub struct Utilization(f64);

/// CPU time used so far.
pub fn used() -> Duration {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(used.tv_sec as u64, used.tv_nsec as u32)
}

impl Utilization {
    /// Utilization from `used` CPU time in `within` wall time.
    pub fn of(used: Duration, within: Duration) -> Self {
        Self(used.as_secs_f64() / within.as_secs_f64())
    }

    /// The excess over `other`, or zero.
    #[must_use]
    pub fn beyond(self, other: Self) -> Self {
        Self((self.0 - other.0).max(0.0))
    }

    /// Whether it is below `percent` % of a core.
    pub fn is_below(self, percent: f64) -> bool {
        self.0 * 100.0 < percent
    }
}

impl fmt::Display for Utilization {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} %", self.0 * 100.0)
    }
}

pub use crate::compat::cpu::*;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computation_increases_cpu_time() {
        let before = used();
        let mut sum = 0_u64;
        while used() - before < Duration::from_millis(20) {
            sum = std::hint::black_box(sum.wrapping_mul(3) + 1);
        }
        assert!(used() > before);
    }

    #[test]
    fn share_is_relative_to_one_core() {
        let share = Utilization::of(Duration::from_millis(300), Duration::from_secs(2));
        assert_eq!(share.to_string(), "15.0 %");
        assert!(share.is_below(15.1) && !share.is_below(15.0));
        assert_eq!(
            share.beyond(Utilization::of(Duration::from_secs(1), Duration::from_secs(1))),
            Utilization(0.0)
        );
    }
}
