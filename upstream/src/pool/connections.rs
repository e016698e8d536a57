//! The reusable connections of a sub-pool, and their free capacity.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use std::time::Duration;

use hyper::client::conn::http1;
use tokio::time::Instant;

use crate::{credentials::Fingerprint, request::RequestBody, transport::Http2Connection};

/// The most requests on one HTTP/2 connection. kube-apiserver allows 100.
pub(crate) const MAX_STREAMS: usize = 64;

/// The most idle connections that carry one request each, and the idle timeout for HTTP/1.1. Go servers close theirs after 90 s.
const MAX_IDLE: usize = 32;
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// An older HTTP/2 connection is replaced. A load balancer sends only new connections to the apiservers that
/// are ready, and weir cannot ask `/readyz` on a connection that lacks its credentials.
pub(super) const MAX_AGE: Duration = Duration::from_secs(15);

/// The connections of one sub-pool.
#[derive(Debug, Default)]
pub(super) struct ConnectionSet {
    http2: Vec<Arc<SharedHttp2>>,
    http1: Vec<IdleHttp1>,
    /// Set if the instance chose HTTP/1.1, where a connection that another request opens cannot be shared.
    pub(super) is_http1: bool,
    /// Set if even an HTTP/2 connection carries one request at a time.
    pub(super) is_unshared: bool,
    /// The start of the last attempt to open a connection that requests wait for together.
    pub(super) dialed_at: Option<Instant>,
    is_closed: bool,
    /// The fingerprint of all the connections.
    fingerprint: Fingerprint,
}

/// An HTTP/2 connection and its number of open streams.
#[derive(Debug)]
pub(super) struct SharedHttp2 {
    pub(super) http2: Http2Connection,
    streams: AtomicUsize,
    max_streams: usize,
    opened_at: Instant,
}

#[derive(Debug)]
struct IdleHttp1 {
    sender: http1::SendRequest<RequestBody>,
    since: Instant,
}

impl ConnectionSet {
    /// Retires the connections unless they have this fingerprint. Requests in flight continue.
    pub(super) fn require(&mut self, fingerprint: Fingerprint) {
        if std::mem::replace(&mut self.fingerprint, fingerprint) != fingerprint {
            self.http2.clear();
            self.http1.clear();
        }
    }

    /// Whether a connection that one request opens can serve others at the same time.
    pub(super) fn shares_new_connections(&self) -> bool {
        !self.is_http1 && !self.is_unshared
    }

    fn accepts(&self, fingerprint: Fingerprint) -> bool {
        !self.is_closed && self.fingerprint == fingerprint
    }

    /// Reserves a stream on a connection that is not due to be replaced.
    pub(super) fn reserve_http2(&mut self) -> Option<Arc<SharedHttp2>> {
        self.reserve_where(|shared| !shared.is_aged())
    }

    /// Reserves a stream on any connection that works.
    pub(super) fn reserve_aged(&mut self) -> Option<Arc<SharedHttp2>> {
        self.reserve_where(|_| true)
    }

    pub(super) fn has_aged(&self) -> bool {
        self.http2.iter().any(|shared| shared.is_aged() && shared.has_capacity())
    }

    /// Requests in flight continue.
    pub(super) fn retire_aged(&mut self) {
        self.http2.retain(|shared| !shared.is_aged());
    }

    fn reserve_where(&mut self, is_usable: impl Fn(&SharedHttp2) -> bool) -> Option<Arc<SharedHttp2>> {
        self.http2.retain(|shared| !shared.http2.is_closed());
        let shared = self.http2.iter().find(|shared| is_usable(shared) && shared.has_capacity())?;
        shared.streams.fetch_add(1, Ordering::Relaxed);
        Some(Arc::clone(shared))
    }

    pub(super) fn take_http1(&mut self) -> Option<http1::SendRequest<RequestBody>> {
        self.http1.retain(|idle| !idle.sender.is_closed() && idle.since.elapsed() < IDLE_TIMEOUT);
        let index = self.http1.iter().rposition(|idle| idle.sender.is_ready())?;
        Some(self.http1.swap_remove(index).sender)
    }

    /// Pools an HTTP/1.1 connection whose last response has been read.
    pub(super) fn insert_http1(&mut self, sender: http1::SendRequest<RequestBody>, fingerprint: Fingerprint) {
        if self.accepts(fingerprint) && !sender.is_closed() && self.http1.len() < MAX_IDLE {
            self.http1.push(IdleHttp1 { sender, since: Instant::now() });
        }
    }

    /// Adds a new connection with one stream. It is not pooled if it is retired already, or the pool is closed.
    pub(super) fn insert_http2(
        &mut self,
        http2: Http2Connection,
        fingerprint: Fingerprint,
    ) -> Arc<SharedHttp2> {
        let max_streams = if self.is_unshared { 1 } else { MAX_STREAMS };
        let shared = Arc::new(SharedHttp2 {
            http2,
            streams: AtomicUsize::new(1),
            max_streams,
            opened_at: Instant::now(),
        });
        if self.accepts(fingerprint) {
            self.http2.push(Arc::clone(&shared));
        }
        shared
    }

    /// Releases a stream. An idle connection is dropped if enough others have capacity, so that a burst does not
    /// leave its connections open forever.
    pub(super) fn release_stream(&mut self, shared: &Arc<SharedHttp2>) {
        shared.streams.fetch_sub(1, Ordering::Relaxed);
        let mut others =
            self.http2.iter().filter(|other| !Arc::ptr_eq(other, shared) && other.has_capacity());
        let has_enough = others.nth(if self.is_unshared { MAX_IDLE - 1 } else { 0 }).is_some();
        if has_enough && shared.streams.load(Ordering::Relaxed) == 0 {
            self.remove_http2(shared);
        }
    }

    /// Stops pooling. Returns the connections, to be dropped outside the lock.
    pub(super) fn close(&mut self) -> impl Sized + use<> {
        self.is_closed = true;
        (std::mem::take(&mut self.http2), std::mem::take(&mut self.http1))
    }

    pub(super) fn remove_http2(&mut self, shared: &Arc<SharedHttp2>) {
        self.http2.retain(|other| !Arc::ptr_eq(other, shared));
    }
}

impl SharedHttp2 {
    fn is_aged(&self) -> bool {
        self.opened_at.elapsed() >= MAX_AGE
    }

    /// The count is incremented only under the pool's lock, so the limit holds.
    fn has_capacity(&self) -> bool {
        let limit = self.http2.max_streams().clamp(1, self.max_streams);
        !self.http2.is_closed() && self.streams.load(Ordering::Relaxed) < limit
    }
}
