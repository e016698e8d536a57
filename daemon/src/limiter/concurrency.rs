//! A concurrency limiter with a total and a per-client limit.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::refused::{RefusedClient, RefusedClients};

const MIN_RETRY_AFTER: Duration = Duration::from_secs(1);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);

/// The configuration of a [`ConcurrencyLimiter`].
#[derive(Clone, Copy, Debug)]
pub struct ConcurrencyLimits {
    total: usize,
    per_client: usize,
    reservations: usize,
    hold_time: Duration,
}

/// Limits the permits in use, in total and per client. A client is a hash of its identity; a caller without
/// one has no per-client limit. Clones share the permits.
///
/// ```
/// use weir_daemon::limiter::{ConcurrencyLimiter, ConcurrencyLimits, Exceeded};
///
/// let limiter = ConcurrencyLimiter::new(ConcurrencyLimits::total(8).per_client(1));
/// let permit = limiter.try_acquire(Some(7));
/// assert_eq!(limiter.try_acquire(Some(7)).unwrap_err().exceeded, Exceeded::PerClient);
/// drop(permit);
/// assert!(limiter.try_acquire(Some(7)).is_ok());
/// ```
#[derive(Clone, Debug)]
pub struct ConcurrencyLimiter(Arc<Shared>);

/// The limit that refused a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exceeded {
    /// All permits are in use or reserved.
    Total,
    /// The client holds as many permits as it may.
    PerClient,
}

/// The result of a failed [`ConcurrencyLimiter::try_acquire`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The limit that was reached.
    pub exceeded: Exceeded,
    /// Retry-After in seconds, from 1 to 30. It spreads refused requests at the rate at which permits return.
    pub retry_after: u32,
}

/// A permit of a [`ConcurrencyLimiter`], released on drop.
#[derive(Debug)]
pub struct LimiterPermit {
    shared: Arc<Shared>,
    client: Option<u64>,
    client_permit: Option<OwnedSemaphorePermit>,
    total_permit: Option<OwnedSemaphorePermit>,
    acquired_at: Instant,
    /// The position among the refused clients that the client gave up for this permit.
    position: Option<Box<RefusedClient>>,
}

#[derive(Debug)]
struct Shared {
    limits: ConcurrencyLimits,
    total: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The moving average of the time for which a permit is held. The latest sample has weight 1/8.
    hold_time: Duration,
    /// The estimated time by which all refused requests will have had a permit.
    backlog_until: Instant,
    /// At most one entry per permit or waiter.
    clients: HashMap<u64, ClientSlot>,
    refused: RefusedClients,
}

#[derive(Debug)]
struct ClientSlot {
    permits: Arc<Semaphore>,
    /// The client's permits and waiters.
    users: usize,
}

impl ConcurrencyLimits {
    /// At most `permits` in use, any number of them by one client. `usize::MAX` is unlimited.
    pub fn total(permits: usize) -> Self {
        let total = permits.min(Semaphore::MAX_PERMITS);
        Self { total, per_client: total, reservations: 0, hold_time: Duration::ZERO }
    }

    /// Sets the per-client limit.
    #[must_use]
    pub fn per_client(self, permits: usize) -> Self {
        Self { per_client: permits.min(self.total), ..self }
    }

    /// Lets refused clients reserve up to `permits`, so that one that obeys Retry-After does not starve.
    #[must_use]
    pub fn reservations(self, permits: usize) -> Self {
        Self { reservations: permits, ..self }
    }

    /// Sets the initial estimate of the time for which a permit is held, for Retry-After.
    #[must_use]
    pub fn hold_time(self, hold_time: Duration) -> Self {
        Self { hold_time, ..self }
    }
}

impl ConcurrencyLimiter {
    /// Creates a limiter with all permits free.
    pub fn new(limits: ConcurrencyLimits) -> Self {
        let state = State {
            hold_time: limits.hold_time,
            backlog_until: Instant::now(),
            clients: HashMap::new(),
            refused: RefusedClients::new(limits.reservations),
        };
        let total = Arc::new(Semaphore::new(limits.total));
        Self(Arc::new(Shared { limits, total, state: Mutex::new(state) }))
    }

    /// Takes a permit without waiting. A client cannot take those reserved for clients refused before it.
    pub fn try_acquire(&self, client: Option<u64>) -> Result<LimiterPermit, Refusal> {
        // Declared before the lock, because dropping it takes the lock.
        let (mut permit, client_permits) = self.register(client);
        let now = permit.acquired_at;
        let mut state = self.0.state.lock();
        if let Some((client, permits)) = client.zip(client_permits) {
            permit.client_permit = permits.try_acquire_owned().ok();
            if permit.client_permit.is_none() {
                state.refused.remove(client);
                let retry_after = state.next_retry_after(self.0.limits.total);
                return Err(Refusal { exceeded: Exceeded::PerClient, retry_after });
            }
        }
        let reserved = client.map_or(0, |client| state.refused.reserved_ahead_of(client, now));
        if self.0.total.available_permits() > reserved {
            permit.total_permit = self.0.total.clone().try_acquire_owned().ok();
        }
        if permit.total_permit.is_none() {
            // Released under the lock, or a concurrent request would find the client at its limit.
            permit.client_permit = None;
            let retry_after = state.refuse(client, self.0.limits.total, now);
            return Err(Refusal { exceeded: Exceeded::Total, retry_after });
        }
        permit.position = client.and_then(|client| state.refused.remove(client)).map(Box::new);
        Ok(permit)
    }

    /// Waits for a permit, first in first out. A client at its own limit delays no other. Dropping the future
    /// leaves the queue, so the caller sets the timeout.
    pub async fn acquire(&self, client: Option<u64>) -> LimiterPermit {
        let (mut permit, client_permits) = self.register(client);
        // The semaphores are never closed.
        if let Some(permits) = client_permits {
            permit.client_permit = permits.acquire_owned().await.ok();
        }
        permit.total_permit = self.0.total.clone().acquire_owned().await.ok();
        permit.acquired_at = Instant::now();
        permit
    }

    /// Retry-After in seconds for a request that is refused for another reason. It joins the backlog.
    pub fn next_retry_after(&self) -> u32 {
        self.0.state.lock().next_retry_after(self.0.limits.total)
    }

    /// The number of permits in use.
    pub fn in_flight(&self) -> usize {
        self.0.limits.total - self.0.total.available_permits()
    }

    /// The per-client limit.
    pub fn per_client_limit(&self) -> usize {
        self.0.limits.per_client
    }

    /// Returns a permit that holds nothing yet but keeps the client's slot, and the slot's semaphore.
    fn register(&self, client: Option<u64>) -> (LimiterPermit, Option<Arc<Semaphore>>) {
        let client_permits = client.map(|client| {
            let permits = || Arc::new(Semaphore::new(self.0.limits.per_client));
            let mut state = self.0.state.lock();
            let slot =
                state.clients.entry(client).or_insert_with(|| ClientSlot { permits: permits(), users: 0 });
            slot.users += 1;
            slot.permits.clone()
        });
        let permit = LimiterPermit {
            shared: self.0.clone(),
            client,
            client_permit: None,
            total_permit: None,
            acquired_at: Instant::now(),
            position: None,
        };
        (permit, client_permits)
    }
}

impl State {
    /// Records a refusal at the total limit and returns its Retry-After.
    fn refuse(&mut self, client: Option<u64>, total: usize, now: Instant) -> u32 {
        if client.is_some_and(|client| self.refused.reserve(client, MIN_RETRY_AFTER, now)) {
            return whole_seconds(MIN_RETRY_AFTER);
        }
        let retry_after = self.next_retry_after(total);
        if let Some(client) = client {
            self.refused.record(client, Duration::from_secs(retry_after.into()), now);
        }
        retry_after
    }

    fn next_retry_after(&mut self, total: usize) -> u32 {
        let now = Instant::now();
        let interval = self.hold_time / u32::try_from(total.max(1)).unwrap_or(u32::MAX);
        self.backlog_until = (self.backlog_until.max(now) + interval).min(now + MAX_RETRY_AFTER);
        whole_seconds(self.backlog_until.duration_since(now).max(MIN_RETRY_AFTER))
    }
}

impl LimiterPermit {
    /// Returns the permit of a request that another limiter refused for `retry_after` seconds. The client
    /// keeps its position among the refused clients.
    pub fn cancel(mut self, retry_after: u32) {
        let Some(position) = self.position.take() else { return };
        let wait = Duration::from_secs(retry_after.into());
        self.shared.state.lock().refused.restore(*position, wait, Instant::now());
    }
}

impl Drop for LimiterPermit {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        if self.total_permit.is_some() {
            state.hold_time = (state.hold_time * 7 + self.acquired_at.elapsed()) / 8;
        }
        let Some(client) = self.client else { return };
        let Some(slot) = state.clients.get_mut(&client) else { return };
        slot.users -= 1;
        if slot.users == 0 {
            state.clients.remove(&client);
        }
    }
}

fn whole_seconds(wait: Duration) -> u32 {
    u32::try_from(wait.as_millis().div_ceil(1_000)).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn exceeded(limiter: &ConcurrencyLimiter, client: Option<u64>) -> Exceeded {
        limiter.try_acquire(client).unwrap_err().exceeded
    }

    #[test]
    fn both_limits_apply_and_released_permits_leave_no_state() {
        let limiter = ConcurrencyLimiter::new(ConcurrencyLimits::total(3).per_client(2));
        let mut permits = vec![limiter.try_acquire(Some(1)).unwrap(), limiter.try_acquire(Some(1)).unwrap()];
        assert_eq!(exceeded(&limiter, Some(1)), Exceeded::PerClient);
        permits.push(limiter.try_acquire(None).unwrap());
        assert_eq!(exceeded(&limiter, Some(2)), Exceeded::Total);
        assert_eq!(exceeded(&limiter, None), Exceeded::Total);
        assert_eq!(limiter.in_flight(), 3);
        drop(permits);
        assert_eq!((limiter.in_flight(), limiter.0.state.lock().clients.len()), (0, 0));
    }

    #[tokio::test]
    async fn waiters_are_served_in_order_except_those_at_their_own_limit() {
        let limiter = ConcurrencyLimiter::new(ConcurrencyLimits::total(2).per_client(1));
        let _first = limiter.acquire(Some(1)).await;
        let second = limiter.acquire(Some(2)).await;
        let mut waiters = [1, 3, 4].map(|client| Box::pin(limiter.acquire(Some(client))));
        assert!(waiters.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        drop(second);
        let served = waiters.each_mut().map(FutureExt::now_or_never);
        assert_eq!(served.each_ref().map(Option::is_some), [false, true, false]);
        drop((served, waiters));
        assert_eq!((limiter.in_flight(), limiter.0.state.lock().clients.len()), (1, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_client_reserves_a_permit_only_if_reservations_are_configured() {
        for (reservations, is_reserved) in [(0, false), (1, true)] {
            let limiter = ConcurrencyLimiter::new(ConcurrencyLimits::total(1).reservations(reservations));
            let permit = limiter.try_acquire(Some(1)).unwrap();
            assert_eq!(exceeded(&limiter, Some(2)), Exceeded::Total);
            tokio::time::advance(MIN_RETRY_AFTER).await;
            assert_eq!(exceeded(&limiter, Some(2)), Exceeded::Total);
            drop(permit);
            assert_eq!(limiter.try_acquire(Some(1)).is_err(), is_reserved);
            assert!(limiter.try_acquire(Some(2)).is_ok());
        }
    }
}
