//! The current usage of all clients and users.

use std::sync::{Arc, Weak};

use fnv::FnvHashMap;
use http::request::Parts;
use parking_lot::Mutex;

use super::config::ClientLimits;
use super::cpu::accounting::CpuAccounting;
use super::in_flight::{InFlight, LimitExceeded};
use super::metrics::ClientMetrics;
use super::rate::RateLimiter;
use super::rejection::Rejection;
use super::users::{RefusedUsers, User};
use crate::request::ReadKind;

/// The minimum size of `InFlightByClient` at which its dead entries are swept.
pub(super) const MIN_SWEEP_SIZE: usize = 1_000;

/// The limits and counters that a limiter shares with its guards.
#[derive(Debug)]
pub(super) struct Shared {
    /// `None` if limits are disabled.
    pub(super) limits: Option<ClientLimits>,
    pub(super) rates: RateLimiter,
    pub(super) refused: RefusedUsers,
    pub(super) by_client: Mutex<InFlightByClient>,
    pub(super) total: InFlight,
    pub(super) cpu: Arc<CpuAccounting>,
    pub(super) metrics: ClientMetrics,
}

/// The in-flight state of each client and user. Sweeps keep it to about twice the number of live entries.
#[derive(Debug, Default)]
pub(super) struct InFlightByClient {
    pub(super) clients: FnvHashMap<u64, Weak<InFlight>>,
    sweep_at: usize,
}

impl Shared {
    /// A user's requests in flight. Its limits are the total's, so it only counts.
    pub(super) fn in_flight_of(&self, User(user): User) -> Arc<InFlight> {
        self.by_client.lock().get_or_insert(user, || InFlight::new(self.limits.unwrap_or_default().total))
    }

    /// Rejects a request at a limit of the whole process, and records that its user waits.
    pub(super) fn reject_total(&self, parts: &Parts, kind: ReadKind, exceeded: LimitExceeded) -> Rejection {
        if let Some(User(user)) = parts.extensions.get() {
            self.refused.of(kind).record(*user);
        }
        self.metrics.reject_total(exceeded)
    }
}

impl InFlightByClient {
    pub(super) fn get_or_insert(&mut self, client: u64, new: impl FnOnce() -> InFlight) -> Arc<InFlight> {
        if let Some(in_flight) = self.clients.get(&client).and_then(Weak::upgrade) {
            return in_flight;
        }
        if self.clients.len() >= self.sweep_at {
            self.clients.retain(|_, in_flight| in_flight.strong_count() > 0);
            self.sweep_at = MIN_SWEEP_SIZE.max(2 * self.clients.len());
        }
        let in_flight = Arc::new(new());
        self.clients.insert(client, Arc::downgrade(&in_flight));
        in_flight
    }
}
