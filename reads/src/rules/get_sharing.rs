//! Decides which consistent gets of a mirror wait for a shared probe.
//!
//! A probe costs upstream about as much as a get, so sharing pays only for frequent gets. The wait would throttle a
//! client that sends one get after the other, so only the gets of clients that send few take part.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use weir_daemon::backoff::Backoff;

use super::threshold::Threshold;

/// The gets that start sharing. They are counted period by period, and a feed sends at most 15 prompt probes in one.
pub const SHARED_GETS: Threshold = Threshold { count: 40, period: Duration::from_millis(500) };
/// The gets in a period that the mirror must serve for sharing to continue.
const MIN_SERVED: u32 = 25;
/// Sharing also ends unless this many gets are served for each that waits in vain.
const SERVED_PER_LATE: u32 = 4;
/// The pause after that, unless no get has waited, as while the authorizer catches up. It doubles each time.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// The most gets of one client in a period. A client with more is left out until it has sent none for a period.
const MAX_OF_CLIENT: u32 = 5;
/// The most clients in a period. Further ones are left out.
const MAX_CLIENTS: usize = 16_384;

/// The recent consistent gets of one mirror.
#[derive(Debug)]
pub struct GetSharing {
    /// The start of the current period.
    started_at: Instant,
    is_sharing: bool,
    counts: Counts,
    by_client: HashMap<u64, u32>,
    paused_until: Instant,
    pauses: Backoff,
}

#[derive(Debug, Default)]
struct Counts {
    arrived: usize,
    served: u32,
    late: u32,
}

impl GetSharing {
    /// Starts the first period.
    pub fn new(now: Instant) -> Self {
        Self {
            started_at: now,
            is_sharing: false,
            counts: Counts::default(),
            by_client: HashMap::new(),
            paused_until: now,
            pauses: Backoff::new(MIN_PAUSE, MAX_PAUSE),
        }
    }

    /// Counts a client's get, and returns whether it should wait for a probe.
    pub fn admit(&mut self, client: u64, now: Instant) -> bool {
        if now >= self.started_at + SHARED_GETS.period {
            self.start_period(now);
        }
        if self.by_client.len() >= MAX_CLIENTS {
            return false;
        }
        let of_client = self.by_client.entry(client).or_default();
        *of_client += 1;
        let is_few = *of_client <= MAX_OF_CLIENT;
        self.counts.arrived += usize::from(is_few);
        is_few && self.is_sharing
    }

    /// Counts a get that the mirror has served.
    pub fn record_served(&mut self) {
        self.counts.served += 1;
    }

    /// Counts a get that has waited in vain.
    pub fn record_late(&mut self) {
        self.counts.late += 1;
    }

    fn start_period(&mut self, now: Instant) {
        let Counts { arrived, served, late } = std::mem::take(&mut self.counts);
        let has_paid = served >= MIN_SERVED.max(late * SERVED_PER_LATE);
        if has_paid {
            self.pauses.reset();
        } else if self.is_sharing && served + late > 0 {
            self.paused_until = now + self.pauses.next_delay();
        }
        let is_recent = now < self.started_at + 2 * SHARED_GETS.period;
        self.is_sharing = is_recent && (has_paid || arrived >= SHARED_GETS.count && now >= self.paused_until);
        self.by_client.retain(|_, gets| std::mem::replace(gets, MAX_OF_CLIENT) > MAX_OF_CLIENT);
        self.started_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends gets of the clients in turn for a minute, and returns the share that waited. Each `late`th wait is in vain.
    fn waiting_share(per_second: u32, clients: u32, late: u32) -> f64 {
        let start = Instant::now();
        let mut sharing = GetSharing::new(start);
        let mut waited = 0;
        for get in 0..60 * per_second {
            if sharing.admit((get % clients).into(), start + Duration::from_secs(1) / per_second * get) {
                waited += 1;
                if waited % late == 0 { sharing.record_late() } else { sharing.record_served() }
            }
        }
        f64::from(waited) / f64::from(60 * per_second)
    }

    #[test]
    fn only_frequent_gets_of_many_clients_keep_waiting() {
        assert!(waiting_share(200, 100, 20) > 0.99);
        assert!(waiting_share(50, 100, 20) < f64::EPSILON, "too rare");
        assert!(waiting_share(500, 10, 20) < f64::EPSILON, "ten clients with 50 a second each");
        assert!(waiting_share(500, 500, 2) < 0.06, "half of the probes are late");
    }

    #[test]
    fn gets_that_are_passed_through_at_once_cause_no_pause() {
        let start = Instant::now();
        let mut sharing = GetSharing::new(start);
        for period in 0..4 {
            let now = start + period * SHARED_GETS.period;
            assert!((0..100).all(|client| sharing.admit(client, now) == (period > 0)), "{period}");
        }
    }

    #[test]
    fn an_earlier_burst_delays_no_get() {
        let start = Instant::now();
        let mut sharing = GetSharing::new(start);
        assert!((0..1_000).all(|client| !sharing.admit(client, start)));
        assert!(!sharing.admit(0, start + 2 * SHARED_GETS.period));
    }
}
