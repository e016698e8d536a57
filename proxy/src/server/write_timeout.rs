//! The write timeout: aborts responses that their clients have stopped reading.
//!
//! Such a response holds shared permits: for upstream requests, the fallback limiter and open lists or
//! watches. It is aborted once it has had data available for the timeout without being polled.
//!
//! A [`LongRunning`] response holds its permits whether it is read or not, and upstream never times it out. Only its
//! unread data is scarce, so a bounded number of them may pause for longer. While the process is short of memory, no
//! response may stall for more than [`SHORTAGE_TIMEOUT`].
//!
//! hyper polls a body only when the client has made room, so a timer inside the body would never fire. The
//! connection checks its responses from outside instead. A response with no data available is aborted only in a shortage,
//! because another response may be what blocks the connection.

use std::future::poll_fn;
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use fnv::{FnvBuildHasher, FnvHashMap};
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, sleep_until};
use tracing::debug;
use weir_daemon::limiter::{ConcurrencyLimiter, ConcurrencyLimits, LimiterPermit};
use weir_daemon::memory_pressure::MemoryPressure;
use weir_upstream::BoxError;

use super::idle::{ConnectionActivity, InFlightGuard};
use crate::buckets::{BUCKET, bucket};
use crate::response::body::{LongRunning, NextFrame, ProxyBody, Segments};

/// How long a response may stall while the process is short of memory. Each holds its last chunk, and fills a socket.
const SHORTAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// The least number of checks per timeout period. They come each second, in a wake-up that all connections share.
const CHECKS_PER_TIMEOUT: u32 = 4;

/// The responses of a process that may stay unread beyond the timeout: 256 × about 512 KiB = 128 MiB. One address
/// may have half of them. Further ones are aborted.
const MAX_PAUSED: usize = 256;

/// The limit on paused responses, which all connections share.
#[derive(Clone)]
pub(super) struct PauseLimit {
    paused: ConcurrencyLimiter,
    memory: MemoryPressure,
}

/// The in-flight responses of one connection. Clones share the state.
#[derive(Clone)]
pub(super) struct WriteTimeout(Arc<Shared>);

struct Shared {
    activity: ConnectionActivity,
    registry: Mutex<Registry>,
    /// Each streamed response holds a reference, except while hyper waits for its data.
    needs_checks: Arc<()>,
    aborted: Counter,
    pauses: PauseLimit,
    address: IpAddr,
}

/// Holds at most one entry per in-flight request.
#[derive(Default)]
struct Registry {
    next: u64,
    bodies: FnvHashMap<u64, Arc<Mutex<TrackedBody>>>,
}

/// The body that hyper polls. The request counts as in flight until it is dropped.
pub(super) struct TimedBody {
    kind: BodyKind,
    _request: InFlightGuard,
}

enum BodyKind {
    /// A complete body, which holds no permits and needs no timeout.
    Complete(Option<Bytes>),
    Streamed {
        tracked: Arc<Mutex<TrackedBody>>,
        registration: Registration,
    },
}

/// Unregisters a response on drop.
struct Registration {
    write_timeout: WriteTimeout,
    id: u64,
    needs_checks: Option<Arc<()>>,
}

/// A streamed response.
struct TrackedBody {
    /// `None` once aborted.
    body: Option<ProxyBody>,
    /// A frame fetched by a check that hyper has not polled for yet. Boxed because it is rare.
    ready: Option<Box<NextFrame>>,
    progress: ReadProgress,
    long_running: Option<LongRunning>,
    /// Held from the timeout until the next poll.
    pause: Option<Box<LimiterPermit>>,
}

/// The client's read progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadProgress {
    /// The body was polled and had no data.
    Pending,
    /// The body returned a frame at this time and has not been polled since.
    Delivered(Instant),
    /// Data has been available since this time without a poll.
    Unread(Instant),
    /// The response was aborted.
    Aborted,
}

/// The error that aborts a response at the write timeout.
#[derive(Debug, thiserror::Error)]
#[error("the client stopped reading the response")]
struct WriteTimedOut;

impl PauseLimit {
    pub(super) fn new(memory: MemoryPressure) -> Self {
        Self {
            paused: ConcurrencyLimiter::new(ConcurrencyLimits::total(MAX_PAUSED).per_client(MAX_PAUSED / 2)),
            memory,
        }
    }
}

impl WriteTimeout {
    /// Creates an empty set for a connection. `aborted` counts aborted responses.
    pub(super) fn new(
        activity: ConnectionActivity,
        aborted: Counter,
        pauses: PauseLimit,
        address: IpAddr,
    ) -> Self {
        Self(Arc::new(Shared {
            activity,
            registry: Mutex::default(),
            needs_checks: Arc::default(),
            aborted,
            pauses,
            address,
        }))
    }

    /// The connection's in-flight requests.
    pub(super) fn activity(&self) -> &ConnectionActivity {
        &self.0.activity
    }

    /// Wraps a response body, subjecting a streamed one to the write timeout.
    pub(super) fn track(
        &self,
        body: ProxyBody,
        long_running: Option<LongRunning>,
        request: InFlightGuard,
    ) -> TimedBody {
        if let ProxyBody::Full(bytes) = body {
            let bytes = bytes.filter(|bytes| !bytes.is_empty());
            return TimedBody { kind: BodyKind::Complete(bytes), _request: request };
        }
        let tracked = Arc::new(Mutex::new(TrackedBody::new(body, long_running)));
        let mut registry = self.0.registry.lock();
        let id = registry.next;
        registry.next += 1;
        registry.bodies.insert(id, tracked.clone());
        drop(registry);
        let registration =
            Registration { write_timeout: self.clone(), id, needs_checks: Some(self.0.needs_checks.clone()) };
        TimedBody { kind: BodyKind::Streamed { tracked, registration }, _request: request }
    }

    /// Aborts responses that stay unread for `limit`. Resolves when all of the connection's requests have
    /// been aborted.
    ///
    /// Idle watches need no timer. Nothing wakes this future when a response needs one, so it must be polled
    /// after each poll of the connection.
    pub(super) async fn all_aborted(&self, limit: Duration) {
        let is_needed = || Arc::strong_count(&self.0.needs_checks) > 1;
        loop {
            poll_fn(|_| if is_needed() { Poll::Ready(()) } else { Poll::Pending }).await;
            let now = Instant::now();
            // A busy connection leaves no budget.
            unconstrained(sleep_until(bucket(now + BUCKET).min(now + limit / CHECKS_PER_TIMEOUT))).await;
            let aborted = self.check(limit);
            if aborted > 0 && aborted >= self.0.activity.requests() {
                return;
            }
        }
    }

    /// Checks all responses. Returns the number aborted, now or earlier.
    fn check(&self, limit: Duration) -> usize {
        let bodies: Vec<_> = self.0.registry.lock().bodies.values().cloned().collect();
        let mut aborted = 0;
        let pause = || {
            self.0.pauses.paused.try_acquire(Some(FnvBuildHasher::default().hash_one(self.0.address))).ok()
        };
        for tracked in bodies {
            // A locked response is being polled.
            let Some(mut locked) = tracked.try_lock() else { continue };
            let body = if self.0.pauses.memory.is_short_of_memory() {
                locked.abort_if_stalled()
            } else {
                locked.check(limit, pause)
            };
            aborted += usize::from(locked.progress == ReadProgress::Aborted);
            drop(locked);
            if body.is_some() {
                self.0.aborted.inc();
                debug!("aborted a response that the client stopped reading");
            }
        }
        aborted
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.write_timeout.0.registry.lock().bodies.remove(&self.id);
    }
}

impl TrackedBody {
    fn new(body: ProxyBody, long_running: Option<LongRunning>) -> Self {
        // hyper does not poll for the first frame while the client's window is closed.
        Self {
            body: Some(body),
            ready: None,
            progress: ReadProgress::Delivered(Instant::now()),
            long_running,
            pause: None,
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<NextFrame> {
        let Some(body) = &mut self.body else { return Poll::Ready(Some(Err(WriteTimedOut.into()))) };
        let frame = match self.ready.take() {
            Some(ready) => Poll::Ready(*ready),
            None => Pin::new(body).poll_frame(context),
        };
        self.pause = None;
        self.progress = match frame {
            Poll::Ready(_) => ReadProgress::Delivered(Instant::now()),
            Poll::Pending => ReadProgress::Pending,
        };
        frame
    }

    fn abort(&mut self) -> Option<ProxyBody> {
        (self.ready, self.pause, self.progress) = (None, None, ReadProgress::Aborted);
        self.body.take()
    }

    fn abort_if_stalled(&mut self) -> Option<ProxyBody> {
        match self.progress {
            ReadProgress::Delivered(at) | ReadProgress::Unread(at) if at.elapsed() >= SHORTAGE_TIMEOUT => {
                self.abort()
            }
            _ => None,
        }
    }

    /// Checks for unread data, and returns the body if it has timed out. Polls only a body that hyper is not
    /// waiting on, so that hyper's waker is never replaced.
    fn check(&mut self, limit: Duration, pause: impl Fn() -> Option<LimiterPermit>) -> Option<ProxyBody> {
        let now = Instant::now();
        match (self.progress, &mut self.body) {
            (ReadProgress::Delivered(at), Some(body))
                if now.duration_since(at) >= limit / CHECKS_PER_TIMEOUT =>
            {
                if let Poll::Ready(frame) = Pin::new(body).poll_frame(&mut Context::from_waker(Waker::noop()))
                {
                    (self.ready, self.progress) = (Some(Box::new(frame)), ReadProgress::Unread(now));
                }
                None
            }
            (ReadProgress::Unread(at), _) if now.duration_since(at) >= limit => {
                let held = self.pause.take();
                if self.long_running.as_ref().is_some_and(|response| response.may_pause(now - at)) {
                    self.pause = held.or_else(|| pause().map(Box::new));
                }
                if self.pause.is_some() {
                    return None;
                }
                self.abort()
            }
            _ => None,
        }
    }
}

impl Body for TimedBody {
    type Data = Segments;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<NextFrame> {
        match &mut self.kind {
            BodyKind::Complete(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes.into())))),
            BodyKind::Streamed { tracked, registration } => {
                let frame = tracked.lock().poll(context);
                registration.needs_checks =
                    frame.is_ready().then(|| registration.write_timeout.0.needs_checks.clone());
                frame
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.kind {
            BodyKind::Complete(bytes) => bytes.is_none(),
            BodyKind::Streamed { tracked, .. } => {
                let tracked = tracked.lock();
                tracked.ready.is_none() && tracked.body.as_ref().is_some_and(ProxyBody::is_end_stream)
            }
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.kind {
            BodyKind::Complete(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64))
            }
            BodyKind::Streamed { tracked, .. } => {
                let tracked = tracked.lock();
                let body = tracked.body.as_ref().filter(|_| tracked.ready.is_none());
                body.map_or_default(ProxyBody::size_hint)
            }
        }
    }
}

#[cfg(test)]
mod tests;
