//! Per-client limits: rate limits on rejected requests and large lists, and concurrency limits on
//! lists, bytes, watches and interests. A client over a limit gets 429 before any access review or read.
//!
//! A client is identified by a keyed hash of its credential, so no token is stored. Metrics and logs use the
//! first word of its User-Agent, because only upstream knows the user name. weir's own rejections (429,
//! 503, 504) do not count against a client, so a fleet that obeys Retry-After while a mirror loads is not
//! penalized.
//!
//! The concurrency limits of one client also apply to all credentials of a [`User`] together, but only while a limit
//! of the whole process refuses another user.
//!
//! A watch that gets 410 at its start counts as a rejected request. After a restart, every watch of a client
//! may get 410 once, so each client has an allowance of such watches, and can still relist.
//!
//! The bytes of large lists count whether they come from a mirror or are passed through, and so do the bytes
//! of a watch's initial events.

use std::fmt;
use std::sync::Arc;

use http::request::Parts;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use weir_upstream::ClientIdentity;

use super::config::ClientLimits;
use super::cpu::accounting::CpuAccounting;
use super::guard::{InFlightPermits, RequestGuard};
use super::in_flight::InFlight;
use super::metrics::ClientMetrics;
use super::rate::RateLimiter;
use super::rejection::Rejection;
use super::usage::Shared;
use super::users::{RefusedUsers, User};
use crate::auth::certificate::CertificateUser;
use crate::passthrough::PeerAddress;
use crate::request::{ReadKind, ReadRequest, Target};

/// The limits and usage of all recently active clients. Clones share the state.
#[derive(Clone, Debug)]
pub struct ClientLimiter(pub(super) Arc<Shared>);

impl ClientLimiter {
    /// Creates a limiter with the given limits.
    pub fn new(limits: ClientLimits) -> Self {
        Self::with(Some(limits))
    }

    /// Creates a limiter that limits no client.
    pub fn unlimited() -> Self {
        Self::with(None)
    }

    fn with(limits: Option<ClientLimits>) -> Self {
        let metrics = ClientMetrics::default();
        Self(Arc::new(Shared {
            limits,
            rates: RateLimiter::new(limits.unwrap_or_default()),
            refused: RefusedUsers::new(),
            by_client: Mutex::default(),
            total: InFlight::new(limits.unwrap_or_default().total),
            cpu: Arc::new(CpuAccounting::new(limits, metrics.heavy_connections.clone())),
            metrics,
        }))
    }

    /// Registers the metrics for rejections and in-flight requests.
    pub fn register(&self, registry: &mut Registry) {
        self.0.metrics.register(registry);
        registry.register_collector(Box::new(self.clone()));
    }

    /// The scheduler of the clients' CPU time.
    pub(crate) fn cpu(&self) -> &Arc<CpuAccounting> {
        &self.0.cpu
    }

    /// Stores the client's identity in the request's extensions and records its [`User`], or else the
    /// client, as active. Runs before authentication. Does nothing if limits are disabled.
    pub(crate) fn identify(&self, parts: &mut Parts) {
        if self.0.limits.is_some() {
            let identity = identity_of(parts);
            self.0.cpu.record_request(parts, identity.credential);
            parts.extensions.insert(identity);
        }
    }

    /// Admits a request, unless a rate or concurrency limit is exceeded. Runs before any access review or
    /// read.
    pub(crate) fn admit(&self, parts: &Parts, request: &ReadRequest) -> Result<RequestGuard, Rejection> {
        let Some(limits) = &self.0.limits else { return Ok(RequestGuard::unlimited()) };
        let client = identity_of(parts).credential;
        let is_charged_by_bytes = may_be_large(request) || has_initial_events(request);
        if let Err((limit, rejection)) = self.0.rates.check(client, is_charged_by_bytes) {
            self.0.metrics.count_client_rejection(parts, limit);
            return Err(rejection);
        }
        self.acquire(parts, request, client, limits)
    }

    /// Takes the concurrency permits of a list or watch. A get needs none.
    pub(super) fn acquire(
        &self,
        parts: &Parts,
        request: &ReadRequest,
        client: u64,
        limits: &ClientLimits,
    ) -> Result<RequestGuard, Rejection> {
        let user = parts.extensions.get::<User>().copied();
        let kind = request.kind();
        let permits = (kind != ReadKind::Get).then(|| {
            if let Some(user) = user.filter(|User(user)| self.0.refused.of(kind).has_other_than(*user)) {
                let checked = self.0.in_flight_of(user).check_share(kind, &limits.per_client);
                checked.map_err(|exceeded| self.0.metrics.reject_client(parts, exceeded))?;
            }
            let of_client =
                self.0.by_client.lock().get_or_insert(client, || InFlight::new(limits.per_client));
            InFlightPermits::acquire(parts, kind, of_client, self.0.clone())
        });
        let guard = RequestGuard::new(client, self.0.clone(), permits.transpose()?, may_be_large(request));
        guard.set_user(user);
        Ok(guard)
    }
}

impl Default for ClientLimiter {
    fn default() -> Self {
        Self::new(ClientLimits::default())
    }
}

/// Reports the requests that all clients together have in flight.
impl Collector for ClientLimiter {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let total = &self.0.total;
        let numbers = [
            ("lists_open", "Lists in flight", total.lists.in_flight() as u64),
            ("list_bytes_under_way", "Bytes of list responses in flight", total.bytes()),
            ("watches_open", "Open watches", total.watches.in_flight() as u64),
            (
                "watches_late",
                "Lagging watches that read the shards' logs, each counted once for every four shards",
                total.replays.in_use() as u64,
            ),
            ("client_interests", "Interests counted against the client limits", total.interests() as u64),
        ];
        for (name, help, value) in numbers {
            let metric = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)?;
        }
        Ok(())
    }
}

/// The identity that [`ClientLimiter::identify`] has stored, or else a new one.
pub(crate) fn identity_of(parts: &Parts) -> ClientIdentity {
    parts.extensions.get().copied().unwrap_or_else(|| {
        let address = parts.extensions.get::<PeerAddress>().map(|PeerAddress(address)| *address);
        ClientIdentity::new(parts.extensions.get::<Arc<CertificateUser>>(), &parts.headers, address)
    })
}

/// Whether the response may be a whole collection. `limit` is ignored at resourceVersion 0.
fn may_be_large(request: &ReadRequest) -> bool {
    let parameter = |name| request.query.get(name).unwrap_or_default();
    let is_page = !["", "0"].contains(&parameter("limit")) && parameter("resourceVersion") != "0";
    request.kind() == ReadKind::List && !is_page
}

/// Whether a watch sends initial events for more than one object.
fn has_initial_events(request: &ReadRequest) -> bool {
    let Target::Collection { name: None, .. } = request.target else { return false };
    let parameter = |name| request.query.get(name).unwrap_or_default();
    let is_requested = match parameter("sendInitialEvents") {
        "" => ["", "0"].contains(&parameter("resourceVersion")),
        value => value != "false",
    };
    request.is_watch() && is_requested && !parameter("fieldSelector").contains("metadata.name=")
}
