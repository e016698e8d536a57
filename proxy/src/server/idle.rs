//! Request header and idle timeouts of a connection.
//!
//! A request is in flight until its response has been sent, so even a silent watch keeps its connection
//! active. Incomplete headers close the connection, and an idle connection is shut down gracefully.
//!
//! hyper's header timeout is not used because it includes the time between requests, and clients keep idle
//! connections for longer than headers may take.

use std::time::Duration;

use tokio::io::AsyncRead;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::io::InspectReader;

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
pub(super) struct ConnectionActivity(watch::Sender<ActivityState>);

#[derive(Clone, Copy, Debug)]
struct ActivityState {
    requests: usize,
    /// When the last request ended.
    idle_since: Instant,
    /// When the header timeout started, if it is running.
    header: Option<Instant>,
}

/// Counts a request as in flight until dropped.
#[derive(Debug)]
pub(super) struct InFlightGuard(ConnectionActivity);

impl ConnectionActivity {
    /// Creates the state of a new connection, which starts the header timeout.
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self(watch::Sender::new(ActivityState { requests: 0, idle_since: now, header: Some(now) }))
    }

    /// Records the start of a request.
    pub(super) fn begin(&self) -> InFlightGuard {
        self.0.send_if_modified(|state| {
            (state.requests, state.header) = (state.requests + 1, None);
            state.requests == 1
        });
        InFlightGuard(self.clone())
    }

    /// Waits until the header or idle timeout expires.
    pub(super) async fn expired(&self, timeouts: Timeouts) -> Timeout {
        let mut updates = self.0.subscribe();
        loop {
            let state = *updates.borrow_and_update();
            let (at, expired) = match state.header {
                Some(header) => (header + timeouts.header, Timeout::Header),
                None => (state.idle_since + timeouts.idle, Timeout::Idle),
            };
            tokio::select! {
                biased;
                // Cannot fail: `self` owns the sender.
                _ = updates.changed() => {}
                () = async { sleep_until(at).await }, if state.requests == 0 => return expired,
            }
        }
    }

    /// The number of requests in flight.
    pub(super) fn requests(&self) -> usize {
        self.0.borrow().requests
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
        self.0.send_if_modified(|state| {
            let is_first_byte = state.requests == 0 && state.header.is_none();
            if is_first_byte {
                state.header = Some(Instant::now());
            }
            is_first_byte
        });
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.0.send_if_modified(|state| {
            (state.requests, state.idle_since) = (state.requests - 1, Instant::now());
            state.requests == 0
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::time::{advance, timeout};

    use super::*;

    const TIMEOUTS: Timeouts =
        Timeouts { header: Duration::from_secs(10), idle: Duration::from_secs(100), write: Duration::MAX };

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
