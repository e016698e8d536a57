//! The clients that a concurrency limiter has refused, in the order of their first refusal.
//!
//! A client that obeys Retry-After loses every race for a free permit against clients that retry at once. So a client
//! that retries and is refused again reserves a permit against all clients refused after it, and is told to retry
//! soon. The client that has waited longest therefore gets the next free permit. A client that does not retry reserves
//! nothing, and one that stops retrying loses its reservation within seconds.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// Clients that are remembered: 16,384 × 72 bytes ≈ 1 MiB. Further clients join the queue as it drains.
const MAX_CLIENTS: usize = 16_384;
/// How long after its Retry-After a client keeps its position. client-go's reflector backs off for up to 60 s.
const KEEP_POSITION: Duration = Duration::from_secs(90);
/// How long after its Retry-After a client keeps its reservation, in addition to the delay of its last retry.
const KEEP_RESERVATION: Duration = Duration::from_secs(2);

/// Refused clients, the longest waiting first.
#[derive(Debug)]
pub(super) struct RefusedClients {
    max_reservations: usize,
    queue: VecDeque<RefusedClient>,
}

/// The position of one client in the queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct RefusedClient {
    client: u64,
    first_refused: Instant,
    /// When its first Retry-After ended.
    first_retry: Instant,
    /// When its latest Retry-After ends.
    next_retry: Instant,
    reserved_until: Option<Instant>,
}

impl RefusedClients {
    /// An empty queue, in which at most `max_reservations` permits are kept from any one client.
    pub(super) fn new(max_reservations: usize) -> Self {
        Self { max_reservations, queue: VecDeque::new() }
    }

    /// The number of permits that are reserved for clients that have waited longer than `client`.
    pub(super) fn reserved_ahead_of(&self, client: u64, now: Instant) -> usize {
        let ahead = self.queue.iter().take_while(|refused| refused.client != client);
        let reserving = ahead.filter(|refused| refused.reserved_until.is_some_and(|until| now < until));
        reserving.take(self.max_reservations).count()
    }

    /// Reserves a permit for a client that is refused again and must retry after `wait`. Returns false if this is not
    /// a retry, or if clients ahead of it hold all reservations.
    pub(super) fn reserve(&mut self, client: u64, wait: Duration, now: Instant) -> bool {
        self.queue.retain(|refused| now < refused.next_retry + KEEP_POSITION);
        if self.reserved_ahead_of(client, now) >= self.max_reservations {
            return false;
        }
        let Some(refused) = self.find(client).filter(|refused| now >= refused.first_retry) else {
            return false;
        };
        refused.reserve(wait, now);
        true
    }

    /// Records a refusal without a reservation. A client that is already queued keeps its position.
    pub(super) fn record(&mut self, client: u64, wait: Duration, now: Instant) {
        let next_retry = now + wait;
        if let Some(refused) = self.find(client) {
            refused.next_retry = next_retry;
            refused.reserved_until = None;
        } else if self.max_reservations > 0 && self.queue.len() < MAX_CLIENTS {
            self.queue.push_back(RefusedClient {
                client,
                first_refused: now,
                first_retry: next_retry,
                next_retry,
                reserved_until: None,
            });
        }
    }

    /// Removes a client and returns its position.
    pub(super) fn remove(&mut self, client: u64) -> Option<RefusedClient> {
        let index = self.queue.iter().position(|refused| refused.client == client)?;
        self.queue.remove(index)
    }

    /// Returns a removed client to its position, with a reservation for its retry after `wait`.
    pub(super) fn restore(&mut self, mut refused: RefusedClient, wait: Duration, now: Instant) {
        self.remove(refused.client);
        refused.reserve(wait, now);
        let index = self.queue.partition_point(|other| other.first_refused < refused.first_refused);
        self.queue.insert(index, refused);
    }

    fn find(&mut self, client: u64) -> Option<&mut RefusedClient> {
        self.queue.iter_mut().find(|refused| refused.client == client)
    }
}

impl RefusedClient {
    fn reserve(&mut self, wait: Duration, now: Instant) {
        // A client with its own backoff retries late, and may double the delay.
        let delay = now.saturating_duration_since(self.next_retry);
        self.next_retry = now + wait;
        self.reserved_until = Some(self.next_retry + KEEP_RESERVATION + 2 * delay);
    }
}
