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
pub(crate) struct Waits {
    /// From the first to the last byte of the request headers. For the first request, from the connection's
    /// start.
    pub(crate) head: Duration,
    /// From the end of one request to the next.
    pub(crate) idle: Duration,
    /// The write timeout: how long a client may leave available response data unread.
    pub(crate) unread: Duration,
}

/// The timeout that expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Over {
    /// The request header timeout.
    Head,
    /// The idle timeout.
    Idle,
}

/// Tracks a connection's in-flight requests and pending headers. Clones share the state.
#[derive(Clone, Debug)]
pub(crate) struct Activity(watch::Sender<Doing>);

#[derive(Clone, Copy, Debug)]
struct Doing {
    requests: usize,
    /// When the last request ended.
    since: Instant,
    /// When the header timeout started, if it is running.
    head: Option<Instant>,
}

/// Counts a request as in flight until dropped.
#[derive(Debug)]
pub(crate) struct UnderWay(Activity);

// === impl Waits ===

impl Waits {
    /// The timeouts of a closing connection. The idle timeout becomes the write timeout, so that the last
    /// response can drain.
    pub(crate) fn closing(self) -> Self {
        Self { idle: self.unread, ..self }
    }
}

// === impl Activity ===

impl Activity {
    /// Creates the state of a new connection, which starts the header timeout.
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self(watch::Sender::new(Doing { requests: 0, since: now, head: Some(now) }))
    }

    /// Records the start of a request.
    pub(crate) fn begin(&self) -> UnderWay {
        self.0.send_if_modified(|doing| {
            (doing.requests, doing.head) = (doing.requests + 1, None);
            doing.requests == 1
        });
        UnderWay(self.clone())
    }

    /// Waits until the header or idle timeout expires.
    pub(crate) async fn over(&self, waits: Waits) -> Over {
        let mut told = self.0.subscribe();
        loop {
            let doing = *told.borrow_and_update();
            let (at, over) = match doing.head {
                Some(head) => (head + waits.head, Over::Head),
                None => (doing.since + waits.idle, Over::Idle),
            };
            let over = async {
                match doing.requests {
                    0 => sleep_until(at).await,
                    _ => std::future::pending().await,
                }
                over
            };
            tokio::select! {
                biased;
                // Cannot fail: `self` owns the sender.
                _ = told.changed() => {}
                over = over => return over,
            }
        }
    }

    /// The number of requests in flight.
    pub(crate) fn requests(&self) -> usize {
        self.0.borrow().requests
    }

    /// Wraps a stream so that the first byte of a request starts the header timeout.
    pub(crate) fn hears<S: AsyncRead>(&self, stream: S) -> InspectReader<S, impl FnMut(&[u8]) + use<S>> {
        let activity = self.clone();
        InspectReader::new(stream, move |read: &[u8]| {
            if !read.is_empty() {
                activity.heard();
            }
        })
    }

    fn heard(&self) {
        self.0.send_if_modified(|doing| {
            let begins = doing.requests == 0 && doing.head.is_none();
            if begins {
                doing.head = Some(Instant::now());
            }
            begins
        });
    }
}

// === impl UnderWay ===

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.0.send_if_modified(|doing| {
            (doing.requests, doing.since) = (doing.requests - 1, Instant::now());
            doing.requests == 0
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::time::{advance, timeout};

    use super::*;

    const WAITS: Waits =
        Waits { head: Duration::from_secs(10), idle: Duration::from_secs(100), unread: Duration::MAX };

    async fn over(activity: &Activity) -> Option<Over> {
        timeout(Duration::ZERO, activity.over(WAITS)).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_connection_without_a_request_becomes_idle() {
        let activity = Activity::new();
        let (one, two) = (activity.begin(), activity.begin());
        advance(100 * WAITS.idle).await;
        assert_eq!(over(&activity).await, None, "a watch may be silent");
        drop(one);
        advance(100 * WAITS.idle).await;
        assert_eq!(over(&activity).await, None, "another request is in flight");
        drop(two);
        let began = Instant::now();
        assert_eq!(activity.over(WAITS).await, Over::Idle);
        assert_eq!(began.elapsed(), WAITS.idle, "measured from the end of the last request");
    }

    #[tokio::test(start_paused = true)]
    async fn the_header_timeout_starts_at_the_first_byte() {
        let activity = Activity::new();
        let began = Instant::now();
        assert_eq!(activity.over(WAITS).await, Over::Head, "the first request");
        assert_eq!(began.elapsed(), WAITS.head);
        drop(activity.begin());
        let mut stream = activity.hears(&b"GET / HT"[..]);
        advance(WAITS.idle - Duration::from_secs(1)).await;
        assert_eq!(over(&activity).await, None);
        stream.read_u8().await.unwrap();
        let began = Instant::now();
        advance(WAITS.head / 2).await;
        stream.read_u8().await.unwrap();
        assert_eq!(activity.over(WAITS).await, Over::Head);
        assert_eq!(began.elapsed(), WAITS.head, "further bytes do not extend the timeout");
        let _request = activity.begin();
        stream.read_u8().await.unwrap();
        advance(100 * WAITS.idle).await;
        assert_eq!(over(&activity).await, None, "body bytes do not start the header timeout");
    }
}
