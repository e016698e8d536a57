//! No client is refused indefinitely while others are served.

use std::collections::BTreeMap;

use tokio::time::{Instant, advance};

use super::tests::refused;
use super::*;

const STEP: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);

type Acquire = fn(&FallbackLimiter, u64) -> Result<FallbackPermit, Rejection>;

const SMALL_LIST: Acquire = |limiter, client| limiter.list(ListSize::Small, Some(client));
const LARGE_LIST: Acquire = |limiter, client| limiter.list(ListSize::Large, Some(client));
const WATCH: Acquire = |limiter, client| limiter.watch(Some(client));

/// Two greedy clients take every permit as soon as it is free, while patient clients obey Retry-After.
struct Contention {
    greedy: Acquire,
    patient: Acquire,
    patient_clients: u64,
    /// How long every permit is held.
    hold: Duration,
    /// How much longer than Retry-After a patient client waits.
    backoff: Duration,
}

impl Contention {
    /// The number of patient clients that have had no permit by the end of `length`.
    async fn starved_after(&self, length: Duration) -> usize {
        let limiter = FallbackLimiter::new(50);
        let end = Instant::now() + length;
        let mut permits: Vec<(Instant, FallbackPermit)> = Vec::new();
        let mut retries: BTreeMap<u64, Instant> =
            (0..self.patient_clients).map(|client| (100 + client, Instant::now())).collect();
        while !retries.is_empty() && Instant::now() < end {
            let now = Instant::now();
            permits.retain(|(until, _)| now < *until);
            for client in [1, 2] {
                while let Ok(permit) = (self.greedy)(&limiter, client) {
                    permits.push((now + self.hold, permit));
                }
            }
            retries.retain(|client, retry| {
                if now < *retry {
                    return true;
                }
                match (self.patient)(&limiter, *client) {
                    Ok(permit) => {
                        permits.push((now + self.hold, permit));
                        false
                    }
                    rejected => {
                        *retry = now + SECOND * refused(rejected) + self.backoff;
                        true
                    }
                }
            });
            advance(STEP).await;
        }
        retries.len()
    }
}

#[tokio::test(start_paused = true)]
async fn clients_that_obey_retry_after_get_a_permit_despite_greedy_ones() {
    let cases = [
        ("lists", SMALL_LIST, SMALL_LIST, SECOND),
        ("large lists", LARGE_LIST, LARGE_LIST, SECOND),
        ("large lists against small ones", SMALL_LIST, LARGE_LIST, SECOND),
        ("watches", WATCH, WATCH, 100 * SECOND),
    ];
    for (name, greedy, patient, hold) in cases {
        for backoff in [Duration::ZERO, 20 * SECOND] {
            let contention = Contention { greedy, patient, patient_clients: 10, hold, backoff };
            assert_eq!(contention.starved_after(900 * SECOND).await, 0, "{name}, backoff {backoff:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_retry_reserves_nothing() {
    let limiter = FallbackLimiter::new(50);
    let first = LARGE_LIST(&limiter, 1).unwrap();
    LARGE_LIST(&limiter, 2).unwrap_err();
    drop(first);
    LARGE_LIST(&limiter, 3).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_reservation_ends_soon_after_its_client_stops_retrying() {
    let limiter = FallbackLimiter::new(50);
    let first = LARGE_LIST(&limiter, 1).unwrap();
    LARGE_LIST(&limiter, 2).unwrap_err();
    advance(SECOND).await;
    assert_eq!(refused(LARGE_LIST(&limiter, 2)), 1);
    drop(first);
    LARGE_LIST(&limiter, 3).expect_err("the permit is reserved");
    advance(3 * SECOND).await;
    LARGE_LIST(&limiter, 3).unwrap();
}
