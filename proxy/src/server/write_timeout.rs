//! The write timeout: aborts responses that their clients have stopped reading.
//!
//! Such a response holds shared permits: for upstream requests, the fallback limiter and open lists or
//! watches. It is aborted once it has had data available for the timeout without being polled.
//!
//! hyper polls a body only when the client has made room, so a timer inside the body would never fire. The
//! connection checks its responses from outside instead. A response with no data available is never aborted,
//! because another response may be what blocks the connection.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::time::{Instant, sleep};
use tracing::debug;
use weir_upstream::BoxError;

use super::idle::{Activity, UnderWay};
use crate::response::body::{ProxyBody, Segments};

/// The number of checks per timeout period.
const LOOKS: u32 = 4;

/// The in-flight responses of one connection. Clones share the state.
#[derive(Clone)]
pub(crate) struct Answers(Arc<Shared>);

struct Shared {
    activity: Activity,
    under_way: Mutex<Sending>,
    given_up: Counter,
}

/// Holds at most one entry per in-flight request.
#[derive(Default)]
struct Sending {
    next: u64,
    answers: HashMap<u64, Arc<Mutex<Answer>>>,
}

/// The body that hyper polls. The request counts as in flight until it is dropped.
pub(crate) struct Answering {
    kind: Kind,
    _request: UnderWay,
}

enum Kind {
    /// A complete body, which holds no permits and needs no timeout.
    Whole(Option<Bytes>),
    Sent {
        answer: Arc<Mutex<Answer>>,
        _registered: Registered,
    },
}

/// Unregisters a response on drop.
struct Registered {
    answers: Answers,
    number: u64,
}

/// The next frame of a body, or its end.
type Polled = Option<Result<Frame<Segments>, BoxError>>;

/// A streamed response.
struct Answer {
    /// `None` once aborted.
    body: Option<ProxyBody>,
    /// A frame fetched by a check that hyper has not polled for yet. Boxed because it is rare.
    ready: Option<Box<Polled>>,
    client: Reader,
}

/// The client's read progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reader {
    /// The body was polled and had no data.
    Waits,
    /// The body returned a frame at this time and has not been polled since.
    Takes(Instant),
    /// Data has been available since this time without a poll.
    Leaves(Instant),
    /// The response was aborted.
    Lost,
}

/// The error that aborts a response at the write timeout.
#[derive(Debug, thiserror::Error)]
#[error("the client did not read its answer")]
struct Unread;

// === impl Answers ===

impl Answers {
    /// Creates an empty set for a connection. `given_up` counts aborted responses.
    pub(crate) fn new(activity: Activity, given_up: Counter) -> Self {
        Self(Arc::new(Shared { activity, under_way: Mutex::default(), given_up }))
    }

    /// Wraps a response body, subjecting a streamed one to the write timeout.
    pub(crate) fn send(&self, body: ProxyBody, request: UnderWay) -> Answering {
        if let ProxyBody::Full(bytes) = body {
            let bytes = bytes.filter(|bytes| !bytes.is_empty());
            return Answering { kind: Kind::Whole(bytes), _request: request };
        }
        let answer = Arc::new(Mutex::new(Answer::new(body)));
        let mut under_way = self.0.under_way.lock();
        let number = under_way.next;
        under_way.next += 1;
        under_way.answers.insert(number, answer.clone());
        drop(under_way);
        let _registered = Registered { answers: self.clone(), number };
        Answering { kind: Kind::Sent { answer, _registered }, _request: request }
    }

    /// Aborts responses that stay unread for `unread`. Resolves when all of the connection's requests have
    /// been aborted.
    pub(crate) async fn given_up(&self, unread: Duration) {
        loop {
            sleep(unread / LOOKS).await;
            let lost = self.look(unread);
            if lost > 0 && lost >= self.0.activity.requests() {
                return;
            }
        }
    }

    /// Checks all responses. Returns the number aborted, now or earlier.
    fn look(&self, unread: Duration) -> usize {
        let answers: Vec<_> = self.0.under_way.lock().answers.values().cloned().collect();
        let mut lost = 0;
        for answer in answers {
            // A locked response is being polled.
            let Some(mut looked_at) = answer.try_lock() else { continue };
            let body = looked_at.look(unread);
            lost += usize::from(looked_at.client == Reader::Lost);
            drop(looked_at);
            if body.is_some() {
                self.0.given_up.inc();
                debug!("gave up an answer that its client did not read");
            }
        }
        lost
    }
}

// === impl Registered ===

impl Drop for Registered {
    fn drop(&mut self) {
        self.answers.0.under_way.lock().answers.remove(&self.number);
    }
}

// === impl Answer ===

impl Answer {
    fn new(body: ProxyBody) -> Self {
        // hyper does not poll for the first frame while the client's window is closed.
        Self { body: Some(body), ready: None, client: Reader::Takes(Instant::now()) }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Polled> {
        let Some(body) = &mut self.body else { return Poll::Ready(Some(Err(Unread.into()))) };
        let frame = match self.ready.take() {
            Some(ready) => Poll::Ready(*ready),
            None => Pin::new(body).poll_frame(context),
        };
        self.client = match frame {
            Poll::Ready(_) => Reader::Takes(Instant::now()),
            Poll::Pending => Reader::Waits,
        };
        frame
    }

    /// Checks for unread data, and returns the body if it has timed out. Polls only a body that hyper is not
    /// waiting on, so that hyper's waker is never replaced.
    fn look(&mut self, unread: Duration) -> Option<ProxyBody> {
        let now = Instant::now();
        match (self.client, &mut self.body) {
            (Reader::Takes(since), Some(body)) if now.duration_since(since) >= unread / LOOKS => {
                if let Poll::Ready(frame) = Pin::new(body).poll_frame(&mut Context::from_waker(Waker::noop()))
                {
                    (self.ready, self.client) = (Some(Box::new(frame)), Reader::Leaves(now));
                }
                None
            }
            (Reader::Leaves(since), _) if now.duration_since(since) >= unread => {
                (self.ready, self.client) = (None, Reader::Lost);
                self.body.take()
            }
            _ => None,
        }
    }
}

// === impl Answering ===

impl Body for Answering {
    type Data = Segments;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Segments>, BoxError>>> {
        match &mut self.kind {
            Kind::Whole(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes.into())))),
            Kind::Sent { answer, .. } => answer.lock().poll(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.kind {
            Kind::Whole(bytes) => bytes.is_none(),
            Kind::Sent { answer, .. } => {
                let answer = answer.lock();
                answer.ready.is_none() && answer.body.as_ref().is_some_and(ProxyBody::is_end_stream)
            }
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.kind {
            Kind::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Kind::Sent { answer, .. } => {
                let answer = answer.lock();
                let body = answer.body.as_ref().filter(|_| answer.ready.is_none());
                body.map(ProxyBody::size_hint).unwrap_or_default()
            }
        }
    }
}

#[cfg(test)]
mod tests;
