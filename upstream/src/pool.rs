//! The pooled connections to one instance, separated by credential state and class of traffic.
//!
//! hyper-util's pool puts every stream on one HTTP/2 connection, and upstream allows 100 per connection. The
//! next request, possibly a write, would have to wait for a watch to end.
//!
//! The apiserver closes a connection after a 401. That would disturb other clients' requests on the
//! connection. So weir also uses separate connections for credentials that the apiserver has not accepted
//! yet, and for credentials that it has rejected recently.
//!
//! Pod logs, requests to the `proxy` subresource, and GETs of subresources other than `status` and `scale`
//! are *relayed*. Each relayed stream has an HTTP/2 connection to itself, whose pings keep a quiet stream
//! open behind a load balancer. Exec, attach, port-forward and other upgrades use HTTP/1.1. A relayed stream
//! or an upgrade takes one file descriptor.

pub(crate) mod class;
pub(crate) mod connections;
mod credential_state;
pub(crate) mod front_proxy_check;
mod rejection;
mod sub_pool;

use std::sync::{Arc, Mutex};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use weir_daemon::limiter::{ConcurrencyLimiter, ConcurrencyLimits, LimiterPermit};

use self::connections::{ConnectionSet, SharedHttp2};
use self::sub_pool::{PER_CLIENT_DIVISOR, Reserved, SubPool, WithoutNew};
pub(crate) use self::{
    class::TrafficClass,
    credential_state::{CredentialCache, CredentialState},
    sub_pool::PoolKey,
};
use crate::{
    credentials::{Fingerprint, TlsIdentity},
    endpoint::Endpoint,
    error::ConnectError,
    sync::lock,
    transport::Transport,
};

/// The concurrency limits of one pool, by class. At its limit an instance is skipped like an unreachable one.
const MAX_WRITES: usize = 3_072;
const MAX_REVIEWS: usize = 1_024;
pub(crate) const MAX_STREAMED: usize = 8_192;
const MAX_READS: usize = 4_096;
/// Relayed requests and tunnels together, at one file descriptor each.
const MAX_RELAYED: usize = 8_192;

/// The concurrency limit for unauthenticated clients, which is separate so that they cannot crowd out others.
const MAX_UNAUTHENTICATED: usize = 1_024;

/// The pool of one instance. Unauthenticated requests are few and are not split by class. Unverified
/// credentials share the limits of accepted ones but have their own connections, because some turn out to be
/// invalid.
#[derive(Debug)]
pub(crate) struct Pool {
    accepted: ClassPools,
    /// The reads with accepted credentials that have one of `large_windows`, which all pools of a process share.
    large_reads: SubPool,
    large_windows: Arc<Semaphore>,
    unverified: ClassPools,
    unauthenticated: SubPool,
    relayed: UnsharedPools,
    tunnels: UnsharedPools,
}

/// Connections that carry one request at a time, so that the credential states differ only in their limits.
#[derive(Debug)]
struct UnsharedPools {
    authenticated: SubPool,
    unauthenticated: SubPool,
}

/// One sub-pool for each class of traffic.
#[derive(Debug)]
struct ClassPools {
    writes: SubPool,
    reviews: SubPool,
    streams: SubPool,
    reads: SubPool,
}

/// The connection that a request is given.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Checkout {
    /// A pooled connection with a free slot, or else a new one.
    Reuse,
    /// Like `Reuse`, but takes no aged connection, and fails unless a new one opens soon.
    ReuseYoung,
    /// A new connection that joins the pool, for a request that has found pooled ones to be stale.
    New,
    /// A new connection that is never shared, so no other request can cause it to be closed.
    Dedicated,
}

/// A permit and connection for one request, held until its response has been read or dropped.
#[derive(Debug)]
pub(crate) struct PooledConnection {
    pub(crate) transport: Transport,
    identity: TlsIdentity,
    fingerprint: Fingerprint,
    /// `None` for a dedicated connection.
    connections: Option<Arc<Mutex<ConnectionSet>>>,
    /// `None` unless the connection is a shared HTTP/2 one.
    slot: Option<StreamSlot>,
    _permit: LimiterPermit,
    _large_window: Option<OwnedSemaphorePermit>,
}

/// Counts as one stream of its connection until dropped.
#[derive(Debug)]
struct StreamSlot {
    shared: Arc<SharedHttp2>,
    connections: Arc<Mutex<ConnectionSet>>,
}

impl Pool {
    /// Creates an empty pool whose connections use `identity`, for up to `streams` watches.
    pub(crate) fn new(identity: TlsIdentity, streams: usize, large_windows: Arc<Semaphore>) -> Self {
        let sub_pool = |total| {
            let limits = ConcurrencyLimits::total(total).per_client(total / PER_CLIENT_DIVISOR);
            SubPool::new(identity, ConcurrencyLimiter::new(limits))
        };
        let accepted = ClassPools {
            writes: sub_pool(MAX_WRITES),
            reviews: sub_pool(MAX_REVIEWS),
            // More than one client's fallback watches, so that they cannot crowd out its other streams.
            streams: SubPool::new(
                identity,
                ConcurrencyLimiter::new(ConcurrencyLimits::total(streams).per_client(streams / 2)),
            ),
            reads: sub_pool(MAX_READS),
        };
        let [writes, reviews, streams, reads] =
            accepted.all().map(|pool| SubPool::new(identity, pool.limiter.clone()));
        let unverified = ClassPools { writes, reviews, streams, reads };
        let unauthenticated = sub_pool(MAX_UNAUTHENTICATED);
        let limiter =
            ConcurrencyLimiter::new(ConcurrencyLimits::total(MAX_RELAYED).per_client(MAX_RELAYED / 2));
        let unshared = |identity| UnsharedPools {
            authenticated: SubPool::unshared(identity, limiter.clone()),
            unauthenticated: SubPool::unshared(identity, unauthenticated.limiter.clone()),
        };
        let (relayed, tunnels) = (unshared(identity), unshared(identity.over_http1()));
        let large_reads = SubPool::new(identity, accepted.reads.limiter.clone()).with_large_windows();
        Self { accepted, large_reads, large_windows, unverified, unauthenticated, relayed, tunnels }
    }

    /// Takes a permit without waiting, and then a connection.
    pub(crate) async fn check_out(
        &self,
        endpoint: &Arc<Endpoint>,
        key: PoolKey,
        checkout: Checkout,
    ) -> Result<PooledConnection, ConnectError> {
        let large_window =
            key.is_accepted_read().then(|| self.large_windows.clone().try_acquire_owned().ok()).flatten();
        let pool = if large_window.is_some() { &self.large_reads } else { self.sub_pool(key) };
        let permit = pool.try_acquire(endpoint, key)?;
        let identity = pool.options.identity;
        let fingerprint = endpoint.credentials.fingerprint(identity);
        lock(&pool.connections).require(fingerprint);
        let reserved = match checkout {
            Checkout::Reuse => pool.reuse_or_open(endpoint, WithoutNew::UseAged).await?,
            Checkout::ReuseYoung => pool.reuse_or_open(endpoint, WithoutNew::Fail).await?,
            Checkout::New => pool.open(endpoint, Instant::now()).await?,
            Checkout::Dedicated => {
                let transport = pool.connect(endpoint, Instant::now()).await?;
                return Ok(PooledConnection {
                    transport,
                    identity,
                    fingerprint,
                    connections: None,
                    slot: None,
                    _permit: permit,
                    _large_window: large_window,
                });
            }
        };
        let connections = Arc::clone(&pool.connections);
        let (transport, slot) = match reserved {
            Reserved::Http2(shared) => {
                let transport = Transport::Http2(shared.http2.clone());
                (transport, Some(StreamSlot { shared, connections: Arc::clone(&connections) }))
            }
            Reserved::Http1(sender) => (Transport::Http1(sender), None),
        };
        Ok(PooledConnection {
            transport,
            identity,
            fingerprint,
            connections: Some(connections),
            slot,
            _permit: permit,
            _large_window: large_window,
        })
    }

    /// Whether an aged connection could carry the request.
    pub(crate) fn has_aged(&self, key: PoolKey) -> bool {
        let is_large = key.is_accepted_read() && self.large_windows.available_permits() > 0;
        if is_large { self.large_reads.has_aged() } else { self.sub_pool(key).has_aged() }
    }

    /// Stops pooling connections. Requests in flight continue.
    pub(crate) fn close(&self) {
        let Self {
            accepted,
            large_reads,
            unverified,
            unauthenticated,
            relayed,
            large_windows: _,
            tunnels: _,
        } = self;
        let others = [large_reads, unauthenticated, &relayed.authenticated, &relayed.unauthenticated];
        for pool in accepted.all().into_iter().chain(unverified.all()).chain(others) {
            let closed = lock(&pool.connections).close();
            drop(closed);
        }
    }

    fn sub_pool(&self, key: PoolKey) -> &SubPool {
        let pools = if key.state == CredentialState::Accepted { &self.accepted } else { &self.unverified };
        let is_unauthenticated = key.state == CredentialState::Unauthenticated;
        match key.class {
            TrafficClass::Relayed if is_unauthenticated => &self.relayed.unauthenticated,
            TrafficClass::Tunnels if is_unauthenticated => &self.tunnels.unauthenticated,
            _ if is_unauthenticated => &self.unauthenticated,
            TrafficClass::Writes => &pools.writes,
            TrafficClass::Reviews => &pools.reviews,
            TrafficClass::Streams => &pools.streams,
            TrafficClass::Relayed => &self.relayed.authenticated,
            TrafficClass::Tunnels => &self.tunnels.authenticated,
            TrafficClass::Gets | TrafficClass::Reads => &pools.reads,
        }
    }
}

impl ClassPools {
    fn all(&self) -> [&SubPool; 4] {
        let Self { writes, reviews, streams, reads } = self;
        [writes, reviews, streams, reads]
    }
}

impl PooledConnection {
    /// Removes the connection from the pool, because it is about to close.
    pub(crate) fn evict(&self) {
        let Some(StreamSlot { shared, connections }) = &self.slot else { return };
        lock(connections).remove_http2(shared);
        shared.http2.close();
    }

    /// Returns the connection to the pool after the response has been read. Dropping it instead closes an
    /// HTTP/1.1 connection, which still has an unread response on it.
    pub(crate) fn check_in(self) {
        let (Transport::Http1(sender), Some(connections)) = (self.transport, &self.connections) else {
            return;
        };
        lock(connections).insert_http1(sender, self.fingerprint);
    }
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        lock(&self.connections).release_stream(&self.shared);
    }
}

#[cfg(test)]
mod tests;
