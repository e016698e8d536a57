//! The connections of one class of requests: reuses them, opens them, and replaces those that have aged.
//!
//! weir does not ask `/readyz` on pooled connections. Instead, it replaces each pooled HTTP/2 connection once
//! the connection has aged, so that a load balancer can send the new connection to an apiserver that is
//! ready.
//!
//! An aged connection stays in use until its replacement has opened, because a load balancer may refuse new
//! connections while open connections still work. Requests wait for the replacement for
//! `REPLACEMENT_TIMEOUT`, and then use the old connection. While attempts to connect are failing, requests do
//! not wait at all. With several instances, a request waits for a new connection to each instance in turn,
//! before it uses an old connection.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::client::conn::http1;
use tokio::{sync::Semaphore, time::Instant};
use weir_daemon::limiter::{ConcurrencyLimiter, Exceeded, LimiterPermit};

use super::connections::{ConnectionSet, SharedHttp2};
use super::{CredentialState, TrafficClass, front_proxy_check};
use crate::{
    credentials::TlsIdentity,
    endpoint::Endpoint,
    error::ConnectError,
    identity::ClientIdentity,
    request::RequestBody,
    sync::lock,
    transport::{self, ConnectOptions, Transport},
};

/// One client may use a quarter of each limit, or half of the streams. Otherwise a client that never reads its
/// responses could hold every permit indefinitely.
pub(super) const PER_CLIENT_DIVISOR: usize = 4;

/// The timeout for waiting on a concurrent connection attempt: two connect timeouts.
const DIAL_WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long requests wait for an attempt to connect while an aged connection could carry them, or they could dial themselves.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(1);

// A request waits out a whole connection attempt only if it has no aged connection to use.
const _: () = assert!(REPLACEMENT_TIMEOUT.as_millis() < transport::CONNECT_TIMEOUT.as_millis());
const _: () = assert!(transport::CONNECT_TIMEOUT.as_millis() < DIAL_WAIT_TIMEOUT.as_millis());

/// The attributes of a request that select its sub-pool and its per-client limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PoolKey {
    pub(crate) state: CredentialState,
    pub(crate) class: TrafficClass,
    /// `None` for weir's own requests, which have no per-client limit.
    pub(crate) client: Option<ClientIdentity>,
}

impl PoolKey {
    pub(super) fn is_accepted_read(self) -> bool {
        self.class == TrafficClass::Reads && self.state == CredentialState::Accepted
    }
}

/// The connections and the concurrency limit for one class of requests.
/// Clones share them.
#[derive(Clone, Debug)]
pub(super) struct SubPool {
    pub(super) options: ConnectOptions,
    pub(super) connections: Arc<Mutex<ConnectionSet>>,
    /// One permit: a burst of requests shares the connection that the first of them opens.
    dialing: Arc<Semaphore>,
    pub(super) limiter: ConcurrencyLimiter,
}

/// A request's next step if no new connection opens within `REPLACEMENT_TIMEOUT`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WithoutNew {
    /// The request uses an aged connection, or keeps waiting if there is none.
    UseAged,
    Fail,
}

/// A connection with a slot reserved for one request.
pub(super) enum Reserved {
    Http2(Arc<SharedHttp2>),
    Http1(http1::SendRequest<RequestBody>),
}

impl SubPool {
    pub(super) fn new(identity: TlsIdentity, limiter: ConcurrencyLimiter) -> Self {
        let options = ConnectOptions::pooled(identity);
        Self { options, connections: Arc::default(), dialing: Arc::new(Semaphore::new(1)), limiter }
    }

    pub(super) fn with_large_windows(self) -> Self {
        Self { options: self.options.with_large_windows(), ..self }
    }

    /// A pool whose connections carry one request at a time.
    pub(super) fn unshared(identity: TlsIdentity, limiter: ConcurrencyLimiter) -> Self {
        let pool = Self { options: ConnectOptions::unshared(identity), ..Self::new(identity, limiter) };
        lock(&pool.connections).is_unshared = true;
        pool
    }

    pub(super) fn try_acquire(
        &self,
        endpoint: &Endpoint,
        key: PoolKey,
    ) -> Result<LimiterPermit, ConnectError> {
        let client = key.client.map(|client| match key.state {
            CredentialState::Accepted | CredentialState::Unverified => client.credential,
            CredentialState::Unauthenticated => client.address,
        });
        self.limiter.try_acquire(client).map_err(|refusal| {
            let instance = endpoint.name().to_owned();
            // If both limits are reached, the total one is reported.
            let is_full = self.limiter.in_flight() >= self.limiter.per_client_limit() * PER_CLIENT_DIVISOR;
            match refusal.exceeded {
                Exceeded::PerClient if !is_full => ConnectError::Share { instance },
                Exceeded::PerClient | Exceeded::Total => ConnectError::Full { instance },
            }
        })
    }

    pub(super) async fn reuse_or_open(
        &self,
        endpoint: &Arc<Endpoint>,
        without_new: WithoutNew,
    ) -> Result<Reserved, ConnectError> {
        if let Some(reserved) = self.reserve() {
            return Ok(reserved);
        }
        let arrived = Instant::now();
        let may_fail = without_new == WithoutNew::Fail && !lock(&self.connections).is_http1;
        if may_fail || self.has_aged() {
            let has_opened = Box::pin(self.open_in_background(endpoint)).await;
            if may_fail && !has_opened {
                return Err(ConnectError::JustFailed { instance: endpoint.name().to_owned() });
            }
            if let Some(shared) = lock(&self.connections).reserve_aged() {
                return Ok(Reserved::Http2(shared));
            }
        }
        if !lock(&self.connections).shares_new_connections() {
            return self.open(endpoint, arrived).await;
        }
        let waiting_since = Instant::now();
        // The semaphore is never closed, so only the timeout can fail.
        let dialing = tokio::time::timeout(DIAL_WAIT_TIMEOUT, self.dialing.acquire()).await;
        let _dialing = dialing.map_err(|_| ConnectError::Timeout { instance: endpoint.name().to_owned() })?;
        if let Some(reserved) = self.reserve() {
            return Ok(reserved);
        }
        // After a first failure or a timeout, the request moves on, and can return in its second round.
        let health = endpoint.health();
        if !health.keeps_refusing()
            && health.dial_failures.is_some_and(|failures| failures.last >= waiting_since)
        {
            return Err(ConnectError::JustFailed { instance: endpoint.name().to_owned() });
        }
        lock(&self.connections).dialed_at = Some(Instant::now());
        self.open(endpoint, arrived).await
    }

    pub(super) fn has_aged(&self) -> bool {
        lock(&self.connections).has_aged()
    }

    /// Starts opening the next connection, and returns whether it has opened. It waits briefly, and not at all if attempts
    /// have been failing. A load balancer that refuses new connections keeps the open ones, and so does a direct client.
    async fn open_in_background(&self, endpoint: &Arc<Endpoint>) -> bool {
        let failures = || endpoint.health().dial_failures;
        if !failures().is_some_and(|failures| failures.is_backing_off(Instant::now()))
            && let Ok(dialing) = Arc::clone(&self.dialing).try_acquire_owned()
        {
            lock(&self.connections).dialed_at = Some(Instant::now());
            let pool = self.clone();
            let target = Arc::clone(endpoint);
            endpoint.lifecycle.spawn_until_shutdown("upstream dial", async move {
                Box::pin(pool.open_replacement(&target)).await;
                drop(dialing);
            });
        }
        let deadline = lock(&self.connections).dialed_at.unwrap_or_else(Instant::now) + REPLACEMENT_TIMEOUT;
        failures().is_none()
            && tokio::time::timeout_at(deadline, self.dialing.acquire()).await.is_ok()
            && failures().is_none()
    }

    async fn open_replacement(&self, endpoint: &Endpoint) {
        match self.open(endpoint, Instant::now()).await {
            Ok(Reserved::Http2(shared)) => lock(&self.connections).release_stream(&shared),
            // The old connections would outlast the refusal of weir's front-proxy certificate.
            Err(error) if !error.is_outage() => lock(&self.connections).retire_aged(),
            Ok(Reserved::Http1(_)) | Err(_) => {}
        }
    }

    fn reserve(&self) -> Option<Reserved> {
        let mut connections = lock(&self.connections);
        connections
            .reserve_http2()
            .map(Reserved::Http2)
            .or_else(|| connections.take_http1().map(Reserved::Http1))
    }

    /// Opens a connection for a request that has needed it since `arrived`, and adds it to the pool.
    pub(super) async fn open(&self, endpoint: &Endpoint, arrived: Instant) -> Result<Reserved, ConnectError> {
        let fingerprint = endpoint.credentials.fingerprint(self.options.identity);
        let transport = self.connect(endpoint, arrived).await?;
        let mut connections = lock(&self.connections);
        connections.retire_aged();
        connections.is_http1 = matches!(transport, Transport::Http1(_));
        Ok(match transport {
            Transport::Http2(http2) => Reserved::Http2(connections.insert_http2(http2, fingerprint)),
            Transport::Http1(sender) => Reserved::Http1(sender),
        })
    }

    /// Opens a connection. A front-proxy connection is verified before use.
    pub(super) async fn connect(
        &self,
        endpoint: &Endpoint,
        arrived: Instant,
    ) -> Result<Transport, ConnectError> {
        // A dial that hangs is no refusal, and must not keep this request from an apiserver that is back.
        let turn = tokio::time::timeout(REPLACEMENT_TIMEOUT, endpoint.wait_for_dial(arrived))
            .await
            .unwrap_or(Ok(None))?;
        let mut transport = transport::open(endpoint, self.options).await?;
        drop(turn);
        if self.options.identity.is_front_proxy() {
            front_proxy_check::verify(endpoint, &mut transport).await?;
        }
        Ok(transport)
    }
}
