//! The request guard: holds an admitted request's limiter permits until its response ends, and charges its
//! cost to the client.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};

use http::HeaderValue;
use http::request::Parts;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use weir_core::GroupVersionResource;
use weir_core::interest::Interest;
use weir_daemon::limiter::LimiterPermit;

use super::in_flight::InFlight;
use super::rejection::Rejection;
use super::usage::Shared;
use super::users::User;
use crate::readers::OpenWatch;
use crate::replay_limit::ReplayLimits;
use crate::request::ReadKind;

/// Keyed at random, so that no client can make two interests count as one.
static INTEREST_HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The guard of an admitted request. Its permits are released when the last clone is dropped. It has none if
/// limits are disabled.
#[derive(Clone, Debug)]
pub(crate) struct RequestGuard {
    admitted: Option<Arc<Admitted>>,
    as_reader: OnceLock<Arc<OpenWatch>>,
    as_demand: OnceLock<Arc<()>>,
}

#[derive(Debug)]
struct Admitted {
    client: u64,
    shared: Arc<Shared>,
    /// `None` for a get.
    permits: Option<InFlightPermits>,
    may_be_large: bool,
}

/// The per-client and global permits of a list or watch.
#[derive(Debug)]
pub(super) struct InFlightPermits {
    kind: ReadKind,
    of_client: Arc<InFlight>,
    of_user: OnceLock<UserPermit>,
    shared: Arc<Shared>,
    interest: OnceLock<u64>,
    text_bytes: u64,
    /// Notified when the request starts waiting for memory.
    reserving: Notify,
    is_reserving: AtomicBool,
    _permits: [LimiterPermit; 2],
}

/// The count of a list or watch towards its user.
#[derive(Debug)]
struct UserPermit {
    user: User,
    in_flight: Arc<InFlight>,
    _permit: Option<LimiterPermit>,
}

/// The byte charge for a list or for initial events. Settled on drop, however the response ends.
pub(crate) struct ByteCharge {
    request: Arc<Admitted>,
    reserved: u64,
    sent: u64,
}

impl RequestGuard {
    pub(super) fn new(
        client: u64,
        shared: Arc<Shared>,
        permits: Option<InFlightPermits>,
        may_be_large: bool,
    ) -> Self {
        Self {
            admitted: Some(Arc::new(Admitted { client, shared, permits, may_be_large })),
            ..Self::unlimited()
        }
    }

    pub(crate) fn unlimited() -> Self {
        Self { admitted: None, as_reader: OnceLock::new(), as_demand: OnceLock::new() }
    }

    /// Counts a watch among its mirror's readers until the response ends.
    pub(crate) fn hold(&self, watch: OpenWatch) {
        let _ = self.as_reader.set(Arc::new(watch));
    }

    /// Counts a watch of a resource without a mirror among `watches` until the response ends.
    pub(crate) fn count_in(&self, watches: Arc<()>) {
        let _ = self.as_demand.set(watches);
    }

    /// Counts the request towards its user, who may become known only after the admission.
    pub(crate) fn set_user(&self, user: Option<User>) {
        if let Some((permits, user)) = self.permits().zip(user) {
            permits.count_towards(user);
        }
    }

    /// The client's key. `None` if limits are disabled.
    pub(crate) fn client(&self) -> Option<u64> {
        self.admitted.as_ref().map(|request| request.client)
    }

    /// The key of the user of a list or watch, if that is known.
    pub(crate) fn user(&self) -> Option<u64> {
        self.permits()?.of_user.get().map(|of_user| of_user.user.0)
    }

    /// Whether the guard must live as long as the response.
    pub(crate) fn holds_permits(&self) -> bool {
        self.permits().is_some() || self.as_reader.get().is_some() || self.as_demand.get().is_some()
    }

    /// Whether the response may be a whole collection, and is therefore charged by its bytes.
    pub(crate) fn may_be_large(&self) -> bool {
        self.admitted.as_ref().is_some_and(|request| request.may_be_large)
    }

    /// Charges a request that was rejected through the client's own fault.
    pub(crate) fn charge_rejection(&self) {
        if let Some(request) = &self.admitted {
            request.shared.rates.charge_rejection(request.client);
        }
    }

    /// Charges a watch that could not start from its resourceVersion.
    pub(crate) fn charge_expired_watch(&self) {
        if let Some(request) = &self.admitted {
            request.shared.rates.charge_expired_watch(request.client);
        }
    }

    /// Starts a byte charge. It reserves the size of the client's last large list, so that concurrent lists
    /// cost as much as sequential ones.
    pub(crate) fn start_byte_charge(&self) -> Option<ByteCharge> {
        let request = self.admitted.clone()?;
        Some(ByteCharge { reserved: request.shared.rates.reserve_bytes(request.client), request, sent: 0 })
    }

    /// Replaces the bytes that a list has in flight. A watch's events are not counted.
    pub(crate) fn replace_bytes_in_flight(&self, old: u64, new: u64) {
        if let Some(permits) = self.permits().filter(|permits| permits.kind == ReadKind::List && old != new) {
            permits.counters().for_each(|in_flight| in_flight.replace_bytes(old, new));
        }
    }

    /// Registers a watch's interest, unless that exceeds the per-client or global limit on interests.
    pub(crate) fn register_interest(
        &self,
        parts: &Parts,
        resource: &GroupVersionResource,
        interest: &Interest,
    ) -> Result<(), Rejection> {
        let Some(permits) = self.permits().filter(|_| interest.scope.name.is_none()) else { return Ok(()) };
        if permits.interest.get().is_some() {
            return Ok(());
        }
        let key = INTEREST_HASHER.hash_one((resource, interest));
        let InFlightPermits { of_client, of_user, shared, .. } = permits;
        of_client.add_interest(key).map_err(|exceeded| shared.metrics.reject_client(parts, exceeded))?;
        if let Err(exceeded) = shared.total.add_interest(key) {
            of_client.remove_interest(key);
            return Err(shared.reject_total(parts, ReadKind::Watch, exceeded));
        }
        if let Some(of_user) = of_user.get() {
            // Its limit is the total's, and it has no interest that the total lacks.
            let _ = of_user.in_flight.add_interest(key);
        }
        // A request has at most one interest.
        let _ = permits.interest.set(key);
        Ok(())
    }

    /// The limits on a lagging watch's reads of the shards' logs.
    pub(crate) fn replay_limits(&self) -> ReplayLimits {
        ReplayLimits(
            self.permits().map(|own| [own.of_client.replays.clone(), own.shared.total.replays.clone()]),
        )
    }

    /// Reserves memory for the buffers of a list or of initial events, within the client's limit and the total.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Vec<OwnedSemaphorePermit>> {
        self.buffer_limits().map(|limit| limit.try_reserve(bytes as u64)).collect()
    }

    /// Like [`Self::try_reserve`], but waits.
    pub(crate) async fn reserve(&self, bytes: usize) -> Vec<OwnedSemaphorePermit> {
        let Some(own) = self.permits() else { return Vec::new() };
        own.is_reserving.store(true, Ordering::Relaxed);
        own.reserving.notify_one();
        let mut permits = Vec::new();
        for limit in self.buffer_limits() {
            permits.extend(limit.reserve(bytes as u64).await);
        }
        own.is_reserving.store(false, Ordering::Relaxed);
        permits
    }

    /// Resolves when [`Self::reserve`] has been called.
    pub(crate) async fn until_reserving(&self) {
        match self.permits() {
            Some(permits) => permits.reserving.notified().await,
            None => std::future::pending().await,
        }
    }

    /// Whether [`Self::reserve`] is still waiting.
    pub(crate) fn is_reserving(&self) -> bool {
        self.permits().is_some_and(|permits| permits.is_reserving.load(Ordering::Relaxed))
    }

    fn buffer_limits(&self) -> impl Iterator<Item = &InFlight> {
        let limits = self.permits().map(|permits| vec![&*permits.of_client, &permits.shared.total]);
        limits.unwrap_or_default().into_iter()
    }

    fn permits(&self) -> Option<&InFlightPermits> {
        self.admitted.as_ref()?.permits.as_ref()
    }
}

impl InFlightPermits {
    pub(super) fn acquire(
        parts: &Parts,
        kind: ReadKind,
        of_client: Arc<InFlight>,
        shared: Arc<Shared>,
    ) -> Result<Self, Rejection> {
        let Shared { total, metrics, .. } = &*shared;
        let _permits = [
            of_client.try_acquire(kind).map_err(|exceeded| metrics.reject_client(parts, exceeded))?,
            total.try_acquire(kind).map_err(|exceeded| shared.reject_total(parts, kind, exceeded))?,
        ];
        let text_bytes = text_bytes(parts);
        of_client.text_bytes.fetch_add(text_bytes, Ordering::Relaxed);
        total.text_bytes.fetch_add(text_bytes, Ordering::Relaxed);
        Ok(Self {
            kind,
            of_client,
            of_user: OnceLock::new(),
            shared,
            interest: OnceLock::new(),
            text_bytes,
            _permits,
            reserving: Notify::new(),
            is_reserving: AtomicBool::new(false),
        })
    }

    /// Call it before the request has bytes in flight or an interest.
    fn count_towards(&self, user: User) {
        self.of_user.get_or_init(|| {
            let in_flight = self.shared.in_flight_of(user);
            UserPermit { user, _permit: in_flight.try_acquire(self.kind).ok(), in_flight }
        });
    }

    /// The counters that include this request.
    fn counters(&self) -> impl Iterator<Item = &InFlight> {
        let of_user = self.of_user.get().map(|of_user| &*of_user.in_flight);
        [Some(&*self.of_client), of_user, Some(&self.shared.total)].into_iter().flatten()
    }
}

/// The size of the text that a response keeps: its path and query, and the headers that an audit event has uncut.
fn text_bytes(parts: &Parts) -> u64 {
    let headers = ["audit-id", "x-forwarded-for"].into_iter().filter_map(|name| parts.headers.get(name));
    let target = parts.uri.path_and_query().map_or(0, |target| target.as_str().len());
    (target + headers.map(HeaderValue::len).sum::<usize>()) as u64
}

impl Drop for InFlightPermits {
    fn drop(&mut self) {
        self.of_client.text_bytes.fetch_sub(self.text_bytes, Ordering::Relaxed);
        self.shared.total.text_bytes.fetch_sub(self.text_bytes, Ordering::Relaxed);
        let Some(interest) = self.interest.get() else { return };
        self.counters().for_each(|in_flight| in_flight.remove_interest(*interest));
    }
}

impl ByteCharge {
    /// Records bytes sent.
    pub(crate) fn add(&mut self, bytes: usize) {
        self.sent += bytes as u64;
    }
}

impl Drop for ByteCharge {
    fn drop(&mut self) {
        self.request.shared.rates.settle_bytes(self.request.client, self.reserved, self.sent);
    }
}
