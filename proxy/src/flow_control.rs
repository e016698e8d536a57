//! Per-client flow control: rate limits on rejected requests and large lists, and concurrency limits on
//! lists, bytes, watches and interests. A client over a limit gets 429 before any access review or read.
//!
//! A client is identified by a keyed hash of its credential, so no token is stored. Metrics and logs use the
//! first word of its User-Agent, because only upstream knows the user name. weir's own rejections (429,
//! 503, 504) do not count against a client, so a fleet that obeys Retry-After while a mirror loads is not
//! penalized.

mod config;
pub(crate) mod cpu;
pub mod fallback;
mod guard;
mod in_flight;
pub(crate) mod line;
mod metrics;
mod rate;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::hash::RandomState;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use http::request::Parts;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tokio::time::Instant;
use weir_core::Status;
use weir_upstream::ClientIdentity;

pub use self::config::ClientLimits;
pub(crate) use self::cpu::accounting::{Owner, Voucher};
use self::cpu::background::Background;
use self::cpu::scheduler::{Several, Turns};
use self::guard::Places;
pub use self::guard::Served;
pub(crate) use self::guard::{Bill, Guest};
pub use self::in_flight::AtOnce;
use self::in_flight::{Full, Kind, Open};
use self::metrics::ClientMetrics;
use self::rate::{Account, Limit};
use super::request::{ReadRequest, Target};
use crate::auth::certificate::CertificateUser;
pub use crate::bucket::Allowance;
use crate::handler::read::Outcome;
use crate::known::Known;
use crate::passthrough::PassReason;
pub use crate::passthrough::PeerAddress;
use crate::response::body::ProxyBody;

/// The maximum number of tracked clients: 10,000 × ~300 bytes ≈ 3 MB. Beyond it the least recently used are
/// evicted, which resets their rate limits.
const CLIENTS: usize = 10_000;
/// The minimum size of `State::open` at which its dead entries are swept.
const SWEEP_AT: usize = 1_000;

/// The flow-control state of all recently active clients. Clones share the state.
#[derive(Clone, Debug)]
pub struct Clients(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// `None` if limits are disabled.
    limits: Option<ClientLimits>,
    keys: RandomState,
    state: Mutex<State>,
    several: Arc<Several>,
    of_all: Arc<Open>,
    background: Background,
    metrics: ClientMetrics,
}

#[derive(Debug)]
struct State {
    known: Known<u64, Account>,
    /// Per-client schedulers. They outlive connections, so reconnecting does not reset a client's CPU usage.
    turns: Known<u64, Arc<Turns>>,
    /// In-flight state per client. Sweeps keep it to about twice the number of live entries.
    open: HashMap<u64, Weak<Open>>,
    sweep_at: usize,
}

/// Whether a limit is per client or global.
#[derive(Clone, Copy, Debug)]
enum Of {
    One,
    All,
}

// === impl Clients ===

impl Clients {
    /// Creates flow control with the given limits.
    pub fn new(limits: ClientLimits) -> Self {
        Self::with(Some(limits))
    }

    /// Creates flow control that limits no client.
    pub fn unlimited() -> Self {
        Self::with(None)
    }

    fn with(limits: Option<ClientLimits>) -> Self {
        let several = Arc::new(Several::new());
        let of_all = Open::new(limits.unwrap_or_default().of_all);
        let state = State {
            known: Known::new(CLIENTS),
            turns: Known::new(CLIENTS),
            open: HashMap::new(),
            sweep_at: SWEEP_AT,
        };
        let (keys, state, metrics) = (RandomState::new(), Mutex::new(state), ClientMetrics::default());
        Self(Arc::new(Shared {
            limits,
            keys,
            state,
            several,
            of_all: Arc::new(of_all),
            background: Background::default(),
            metrics,
        }))
    }

    /// Registers the metrics for rejections and in-flight requests.
    pub fn register(&self, registry: &mut Registry) {
        self.0.metrics.register(registry);
        registry.register_collector(Box::new(self.clone()));
    }

    /// Records the client as active and stores its keys in the request's extensions. Runs before
    /// authentication.
    pub(crate) fn asks(&self, parts: &mut Parts) {
        if self.0.limits.is_some() {
            let identity = identify(parts);
            self.0.several.note(identity.credential);
            parts.extensions.insert(identity);
        }
    }

    /// Admits a request, or returns 429 if a rate or concurrency limit is exceeded. Runs before any access
    /// review or read.
    pub(crate) fn admit(&self, parts: &Parts, request: &ReadRequest) -> Result<Guest, Status> {
        let client = self.client(parts);
        let (guest, is_large) = ((self.clone(), client), may_be_large(request));
        let Some(limits) = &self.0.limits else { return Ok(Guest::new(guest, None, false)) };
        let kind = match request.target {
            Target::Object { .. } => None,
            Target::Collection { .. } if request.is_watch() => Some(Kind::Watch),
            Target::Collection { .. } => Some(Kind::List),
        };
        let (now, is_costly) = (Instant::now(), is_large || shows_state(request));
        let admitted = {
            let mut state = self.0.state.lock();
            let exceeded = state.known.find(&client).and_then(|account| account.exceeded(now));
            match exceeded.filter(|(limit, _)| *limit != Limit::Lists || is_costly) {
                Some(exceeded) => Err(exceeded),
                None => Ok(kind),
            }
        };
        let kind = admitted.map_err(|(limit, wait)| {
            self.0.metrics.limited(parts, limit);
            too_much(limit, wait)
        })?;
        let places = kind.map(|kind| self.places(parts, (kind, self.open(client, limits)))).transpose()?;
        Ok(Guest::new(guest, places, is_large))
    }

    fn places(&self, parts: &Parts, (kind, of_one): (Kind, Arc<Open>)) -> Result<Places, Status> {
        let of_all = self.0.of_all.clone();
        let one = of_one.enter(kind).map_err(|full| self.full(parts, full, Of::One))?;
        let all = of_all.enter(kind).map_err(|full| self.full(parts, full, Of::All))?;
        Ok(Places { kind, of_one, of_all, _held: [one, all] })
    }

    /// Counts a concurrency limit rejection and builds its 429.
    fn full(&self, parts: &Parts, Full { limit, seconds }: Full, of: Of) -> Status {
        match of {
            Of::One => {
                self.0.metrics.limited(parts, limit);
                Status::too_many_requests("this client has too much open", seconds)
            }
            Of::All => {
                self.0.metrics.full(limit);
                Status::too_many_requests("clients have too much open", seconds)
            }
        }
    }

    /// The key of the request's client.
    fn client(&self, parts: &Parts) -> u64 {
        parts.extensions.get().copied().unwrap_or_else(|| identify(parts)).credential
    }

    fn at(&self, address: Option<IpAddr>) -> u64 {
        ClientIdentity::address_key(address)
    }

    /// The client's in-flight state.
    fn open(&self, client: u64, limits: &ClientLimits) -> Arc<Open> {
        self.0.state.lock().open(client, || Open::new(limits.of_one))
    }

    /// Charges the client the size of its last large list in advance, and returns that amount.
    fn reserve(&self, client: u64) -> u64 {
        let now = Instant::now();
        self.0.state.lock().known.find(&client).map_or(0, |account| account.reserve(now))
    }

    /// Refunds the reservation and charges the bytes sent, if they amount to a large list.
    fn paid(&self, client: u64, (reserved, sent): (u64, u64)) {
        let Some(limits) = &self.0.limits else { return };
        let cost = if sent >= limits.large { sent } else { 0 };
        if cost > 0 || reserved > 0 {
            self.account(client, |account, now| account.pay(reserved, cost, now));
        }
    }

    fn account(&self, client: u64, change: impl FnOnce(&mut Account, Instant)) {
        let Some(limits) = &self.0.limits else { return };
        let now = Instant::now();
        let mut state = self.0.state.lock();
        change(state.known.get_or_insert(client, || Account::new(limits, now)), now);
    }
}

impl Default for Clients {
    fn default() -> Self {
        Self::new(ClientLimits::default())
    }
}

// === impl State ===

impl State {
    /// Returns the client's in-flight state, creating it if necessary.
    fn open(&mut self, client: u64, new: impl FnOnce() -> Open) -> Arc<Open> {
        if let Some(open) = self.open.get(&client).and_then(Weak::upgrade) {
            return open;
        }
        if self.open.len() >= self.sweep_at {
            self.open.retain(|_, open| open.strong_count() > 0);
            self.sweep_at = SWEEP_AT.max(2 * self.open.len());
        }
        let open = Arc::new(new());
        self.open.insert(client, Arc::downgrade(&open));
        open
    }
}

fn identify(parts: &Parts) -> ClientIdentity {
    let address = parts.extensions.get::<PeerAddress>().map(|PeerAddress(address)| *address);
    ClientIdentity::new(parts.extensions.get::<Arc<CertificateUser>>(), &parts.headers, address)
}

/// Whether a watch gets an error event instead of its events, or starts below the floor and is passed
/// through.
fn is_expired_watch(request: &ReadRequest, outcome: &Outcome) -> bool {
    let is_expired = match outcome {
        Outcome::Answer(response) => {
            response.status().is_success() && matches!(response.body(), ProxyBody::Full(Some(_)))
        }
        Outcome::Pass(why, _) => *why == PassReason::TooOld,
        Outcome::Refusal => false,
    };
    is_expired && request.is_watch()
}

/// Whether the request was refused through the client's own fault, so that a retry would be refused too.
fn is_refusal(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Answer(response) => response.status().is_client_error() && response.status() != 429,
        Outcome::Pass(..) => false,
        Outcome::Refusal => true,
    }
}

/// Whether the response may be a whole collection. `limit` is ignored at resourceVersion 0.
fn may_be_large(request: &ReadRequest) -> bool {
    let Target::Collection { .. } = request.target else { return false };
    let asked = |name| request.query.get(name).unwrap_or_default();
    let is_page = !["", "0"].contains(&asked("limit")) && asked("resourceVersion") != "0";
    !request.is_watch() && !is_page
}

/// Whether a watch sends initial events for more than one object.
fn shows_state(request: &ReadRequest) -> bool {
    let Target::Collection { name: None, .. } = request.target else { return false };
    let asked = |name| request.query.get(name).unwrap_or_default();
    let is_shown = match asked("sendInitialEvents") {
        "" => ["", "0"].contains(&asked("resourceVersion")),
        wish => wish != "false",
    };
    request.is_watch() && is_shown && !asked("fieldSelector").contains("metadata.name=")
}

fn too_much(limit: Limit, wait: Duration) -> Status {
    let message = match limit {
        Limit::Refusals => "this client has sent too many requests that had to be refused",
        Limit::Lists => {
            "this client has listed too much; pages (limit without resourceVersion=0) are not counted"
        }
        Limit::ListsAtOnce | Limit::Bytes | Limit::Watches | Limit::Interests => {
            "this client has too much open"
        }
    };
    let seconds = u32::try_from(wait.as_millis().div_ceil(1_000)).unwrap_or(u32::MAX);
    Status::too_many_requests(message, seconds.max(1))
}
