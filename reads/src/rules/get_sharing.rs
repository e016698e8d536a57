//! Decides which consistent gets of a mirror wait for a shared probe.
//!
//! A probe costs upstream about as much as a get, so sharing pays only for frequent gets. The wait would throttle a
//! client that sends one get after the other, so only the gets of clients that send few take part.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weir_daemon::backoff::Backoff;

/// The time over which gets are counted. A feed sends at most 15 prompt probes in it.
const PERIOD: Duration = Duration::from_millis(500);
/// The gets in a period that start sharing, and those that the mirror must serve for it to continue.
const MIN_ARRIVED: u32 = 40;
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
pub struct GetSharing(Mutex<Period>);

#[derive(Debug)]
struct Period {
    started_at: Instant,
    is_sharing: bool,
    counts: Counts,
    by_client: HashMap<u64, u32>,
    paused_until: Instant,
    pauses: Backoff,
}

#[derive(Debug, Default)]
struct Counts {
    arrived: u32,
    served: u32,
    late: u32,
}

impl Default for GetSharing {
    fn default() -> Self {
        Self(Mutex::new(Period {
            started_at: Instant::now(),
            is_sharing: false,
            counts: Counts::default(),
            by_client: HashMap::new(),
            paused_until: Instant::now(),
            pauses: Backoff::new(MIN_PAUSE, MAX_PAUSE),
        }))
    }
}

impl GetSharing {
    /// Counts a client's get, and returns whether it should wait for a probe.
    pub fn admit(&self, client: u64) -> bool {
        let mut period = self.0.lock();
        let now = Instant::now();
        if now >= period.started_at + PERIOD {
            period.restart(now);
        }
        if period.by_client.len() >= MAX_CLIENTS {
            return false;
        }
        let of_client = period.by_client.entry(client).or_default();
        *of_client += 1;
        let is_few = *of_client <= MAX_OF_CLIENT;
        period.counts.arrived += u32::from(is_few);
        is_few && period.is_sharing
    }

    /// Counts a get that the mirror has served.
    pub fn record_served(&self) {
        self.0.lock().counts.served += 1;
    }

    /// Counts a get that has waited in vain.
    pub fn record_late(&self) {
        self.0.lock().counts.late += 1;
    }
}

impl Period {
    fn restart(&mut self, now: Instant) {
        let Counts { arrived, served, late } = std::mem::take(&mut self.counts);
        let has_paid = served >= MIN_SERVED.max(late * SERVED_PER_LATE);
        if has_paid {
            self.pauses.reset();
        } else if self.is_sharing && served + late > 0 {
            self.paused_until = now + self.pauses.next_delay();
        }
        let is_recent = now < self.started_at + 2 * PERIOD;
        self.is_sharing = is_recent && (has_paid || arrived >= MIN_ARRIVED && now >= self.paused_until);
        self.by_client.retain(|_, gets| std::mem::replace(gets, MAX_OF_CLIENT) > MAX_OF_CLIENT);
        self.started_at = now;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Sends gets of the clients in turn for a minute, and returns the share that waited. Each `late`th wait is in vain.
    async fn waiting_share(per_second: u32, clients: u32, late: u32) -> f64 {
        let sharing = GetSharing::default();
        let mut waited = 0;
        for get in 0..60 * per_second {
            if sharing.admit((get % clients).into()) {
                waited += 1;
                if waited % late == 0 { sharing.record_late() } else { sharing.record_served() }
            }
            advance(Duration::from_secs(1) / per_second).await;
        }
        f64::from(waited) / f64::from(60 * per_second)
    }

    #[tokio::test(start_paused = true)]
    async fn only_frequent_gets_of_many_clients_keep_waiting() {
        assert!(waiting_share(200, 100, 20).await > 0.99);
        assert!(waiting_share(50, 100, 20).await < f64::EPSILON, "too rare");
        assert!(waiting_share(500, 10, 20).await < f64::EPSILON, "ten clients with 50 a second each");
        assert!(waiting_share(500, 500, 2).await < 0.06, "half of the probes are late");
    }

    #[tokio::test(start_paused = true)]
    async fn gets_that_are_passed_through_at_once_cause_no_pause() {
        let sharing = GetSharing::default();
        for period in 0..4 {
            assert!((0..100).all(|client| sharing.admit(client) == (period > 0)), "{period}");
            advance(PERIOD).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_earlier_burst_delays_no_get() {
        let sharing = GetSharing::default();
        assert!((0..1_000).all(|client| !sharing.admit(client)));
        advance(2 * PERIOD).await;
        assert!(!sharing.admit(0));
    }
}
