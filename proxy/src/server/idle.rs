//! Request header and idle timeouts of a connection.
//!
//! A request is in flight until its response has been sent, so even a silent watch keeps its connection
//! active. Incomplete headers close the connection, and an idle connection is shut down gracefully.
//!
//! hyper's header timeout is not used because it includes the time between requests, and clients keep idle
//! connections for longer than headers may take.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::AsyncRead;
use tokio::time::{Instant, sleep_until};
use tokio_util::io::InspectReader;

use crate::buckets::round_down;

/// The timeouts of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    /// From the first to the last byte of the request headers. For the first request, from the connection's
    /// start.
    pub(super) header: Duration,
    /// From the end of one request to the next.
    pub(super) idle: Duration,
    /// The write timeout: how long a client may leave available response data unread.
    pub(super) write: Duration,
}

/// The timeout that expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timeout {
    /// The request header timeout.
    Header,
    /// The idle timeout.
    Idle,
}

/// Tracks a connection's in-flight requests and pending headers. Clones share the state.
#[derive(Clone, Debug)]
pub(super) struct ConnectionActivity(Arc<Mutex<ActivityState>>);

#[derive(Debug)]
struct ActivityState {
    requests: usize,
    has_had_request: bool,
    /// When the last request ended.
    idle_since: Instant,
    /// When the header timeout started, if it is running.
    header: Option<Instant>,
    /// Set from a check that found requests until the last one ends.
    on_idle: Option<Waker>,
}

/// Counts a request as in flight until dropped.
#[derive(Debug)]
pub(super) struct InFlightGuard(ConnectionActivity);

impl ConnectionActivity {
    /// Creates the state of a new connection, which starts the header timeout.
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self(Arc::new(Mutex::new(ActivityState {
            requests: 0,
            has_had_request: false,
            idle_since: now,
            header: Some(now),
            on_idle: None,
        })))
    }

    /// Records the start of a request.
    pub(super) fn begin(&self) -> InFlightGuard {
        let mut state = self.0.lock();
        state.requests += 1;
        state.has_had_request = true;
        state.header = None;
        InFlightGuard(self.clone())
    }

    /// Waits until the header or idle timeout expires.
    ///
    /// Requests do not interrupt a sleep, because a task that wakes itself makes tokio wake another thread.
    /// No sleep is longer than the shorter timeout, so one that starts meanwhile is still found in time. A
    /// connection with watches has no timer.
    pub(super) async fn expired(&self, timeouts: Timeouts) -> Timeout {
        loop {
            let (deadline, timeout) = poll_fn(|context| self.0.lock().poll_timeout(timeouts, context)).await;
            let now = Instant::now();
            if deadline <= now {
                return timeout;
            }
            sleep_until(deadline.min(round_down(now + timeouts.header.min(timeouts.idle)))).await;
        }
    }

    pub(super) fn has_had_request(&self) -> bool {
        self.0.lock().has_had_request
    }

    /// The number of requests in flight.
    pub(super) fn requests(&self) -> usize {
        self.0.lock().requests
    }

    /// Wraps a stream so that the first byte of a request starts the header timeout.
    pub(super) fn track_reads<S: AsyncRead>(
        &self,
        stream: S,
    ) -> InspectReader<S, impl FnMut(&[u8]) + use<S>> {
        let activity = self.clone();
        InspectReader::new(stream, move |read: &[u8]| {
            if !read.is_empty() {
                activity.start_header_timeout();
            }
        })
    }

    fn start_header_timeout(&self) {
        let mut state = self.0.lock();
        if state.requests == 0 && state.header.is_none() {
            state.header = Some(Instant::now());
        }
    }
}

impl ActivityState {
    /// The timeout that is running, with its deadline. Pending while a request is in flight.
    fn poll_timeout(&mut self, timeouts: Timeouts, context: &Context<'_>) -> Poll<(Instant, Timeout)> {
        if self.requests > 0 {
            self.on_idle.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
            return Poll::Pending;
        }
        Poll::Ready(match self.header {
            Some(started) => (started + timeouts.header, Timeout::Header),
            None => (self.idle_since + timeouts.idle, Timeout::Idle),
        })
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.requests -= 1;
        state.idle_since = Instant::now();
        if state.requests == 0
            && let Some(waker) = state.on_idle.take()
        {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::io::AsyncReadExt;
    use tokio::task::JoinSet;
    use tokio::time::{advance, sleep, timeout};

    use super::*;

    const TIMEOUTS: Timeouts =
        Timeouts { header: Duration::from_secs(32), idle: Duration::from_secs(100), write: Duration::MAX };

    async fn expired(activity: &ConnectionActivity) -> Option<Timeout> {
        timeout(Duration::ZERO, activity.expired(TIMEOUTS)).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_connection_without_a_request_becomes_idle() {
        let activity = ConnectionActivity::new();
        let (one, two) = (activity.begin(), activity.begin());
        advance(100 * TIMEOUTS.idle).await;
        assert_eq!(expired(&activity).await, None, "a watch may be silent");
        drop(one);
        advance(100 * TIMEOUTS.idle).await;
        assert_eq!(expired(&activity).await, None, "another request is in flight");
        drop(two);
        let started = Instant::now();
        assert_eq!(activity.expired(TIMEOUTS).await, Timeout::Idle);
        assert_eq!(started.elapsed(), TIMEOUTS.idle, "measured from the end of the last request");
    }

    /// Waits for a timeout while `client` runs in another task. Returns it with the time and the number of polls.
    async fn expire_during(
        activity: &ConnectionActivity,
        client: impl Future<Output = ()> + Send + 'static,
    ) -> (Timeout, Duration, usize) {
        let started = Instant::now();
        let mut tasks = JoinSet::new();
        tasks.spawn(client);
        let mut expiry = pin!(activity.expired(TIMEOUTS));
        let mut polls = 0;
        let timeout = poll_fn(|context| {
            polls += 1;
            expiry.as_mut().poll(context)
        })
        .await;
        (timeout, started.elapsed(), polls)
    }

    #[tokio::test(start_paused = true)]
    async fn requests_do_not_wake_the_connection_and_it_still_becomes_idle_on_time() {
        let activity = ConnectionActivity::new();
        let requests = activity.clone();
        let pause = Duration::from_millis(7);
        let client = async move {
            for _ in 0..500 {
                sleep(pause).await;
                let _request = requests.begin();
                sleep(pause).await;
            }
        };
        let (timeout, elapsed, polls) = expire_during(&activity, client).await;
        assert_eq!((timeout, elapsed), (Timeout::Idle, 1_000 * pause + TIMEOUTS.idle));
        assert!(polls < 20, "{polls}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_watch_does_not_wake_the_connection_until_it_ends() {
        let activity = ConnectionActivity::new();
        let watch = activity.begin();
        let client = async move {
            sleep(100 * TIMEOUTS.idle).await;
            drop(watch);
        };
        let (timeout, elapsed, polls) = expire_during(&activity, client).await;
        assert_eq!((timeout, elapsed), (Timeout::Idle, 101 * TIMEOUTS.idle));
        assert!(polls < 20, "{polls}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_header_timeout_that_starts_during_the_idle_wait_expires_on_time() {
        for first_byte in [1, 31_001, 31_999, 32_001, 99_000].map(Duration::from_millis) {
            let activity = ConnectionActivity::new();
            drop(activity.begin());
            let reader = activity.clone();
            let client = async move {
                sleep(first_byte).await;
                reader.start_header_timeout();
            };
            let (timeout, elapsed, _) = expire_during(&activity, client).await;
            assert_eq!((timeout, elapsed), (Timeout::Header, first_byte + TIMEOUTS.header));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_header_timeout_starts_at_the_first_byte() {
        let activity = ConnectionActivity::new();
        let started = Instant::now();
        assert_eq!(activity.expired(TIMEOUTS).await, Timeout::Header, "the first request");
        assert_eq!(started.elapsed(), TIMEOUTS.header);
        drop(activity.begin());
        let mut stream = activity.track_reads(&b"GET / HT"[..]);
        advance(TIMEOUTS.idle - Duration::from_secs(1)).await;
        assert_eq!(expired(&activity).await, None);
        stream.read_u8().await.unwrap();
        let started = Instant::now();
        advance(TIMEOUTS.header / 2).await;
        stream.read_u8().await.unwrap();
        assert_eq!(activity.expired(TIMEOUTS).await, Timeout::Header);
        assert_eq!(started.elapsed(), TIMEOUTS.header, "further bytes do not extend the timeout");
        let _request = activity.begin();
        stream.read_u8().await.unwrap();
        advance(100 * TIMEOUTS.idle).await;
        assert_eq!(expired(&activity).await, None, "body bytes do not start the header timeout");
    }
}
