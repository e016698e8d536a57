//! Measures the CPU time of a poll.
//!
//! By wall-clock time, every client of a busy machine would be heavy. But reading a thread's CPU clock is a
//! system call, and two of them are a noticeable part of delivering one event. So a short poll, which cannot
//! have waited long for a core, counts with its wall-clock time.
//!
//! The result is never too low, and too high by at most [`TOLERANCE`]. In simulated time, it is zero.

use std::cell::Cell;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

/// The longest poll that counts with its wall-clock time, and the greatest age of a reading that is reused.
const TOLERANCE: Duration = Duration::from_micros(100);

thread_local! {
    /// This thread's latest reading.
    static LATEST: Cell<Option<Reading>> = const { Cell::new(None) };
}

/// A reading of the thread's CPU clock.
#[derive(Clone, Copy)]
struct Reading {
    taken: Instant,
    cpu_time: Duration,
}

/// Calls `poll`, and returns its result with the CPU time that it took.
pub(super) fn measure<T>(poll: impl FnOnce() -> T) -> (T, Duration) {
    let started = Instant::now();
    let recent = LATEST.get().filter(|reading| started.duration_since(reading.taken) < TOLERANCE);
    let before = recent.map_or_else(|| read(started), |reading| reading.cpu_time);
    let output = poll();
    let ended = Instant::now();
    let elapsed = ended.duration_since(started);
    if elapsed < TOLERANCE {
        return (output, elapsed);
    }
    (output, read(ended).saturating_sub(before).min(elapsed))
}

/// Reads the thread's CPU clock and keeps the reading.
fn read(now: Instant) -> Duration {
    let cpu_time = clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default();
    LATEST.set(Some(Reading { taken: now, cpu_time }));
    cpu_time
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORK: Duration = Duration::from_millis(50);

    fn cpu_time() -> Duration {
        clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
    }

    fn compute(length: Duration) {
        let end = cpu_time() + length;
        while cpu_time() < end {}
    }

    #[test]
    fn computing_counts_in_one_long_poll_and_in_many_short_ones() {
        let ((), long) = measure(|| compute(WORK));
        let short: Duration = (0..5_000).map(|_| measure(|| compute(WORK / 5_000)).1).sum();
        // The two clocks may run at slightly different rates.
        assert!(long.min(short) >= WORK * 9 / 10, "{long:?}, {short:?}");
    }

    #[test]
    fn neither_waiting_nor_earlier_work_of_the_thread_counts() {
        measure(|| ());
        compute(WORK);
        let ((), counted) = measure(|| std::thread::park_timeout(WORK));
        assert!(counted < WORK / 2, "{counted:?}");
    }
}
