//! Answers that their clients do not read on. Such an answer holds what belongs to all: a place among the requests that are
//! under way at upstream, one in the gate, one among the open lists and watches. So it is given up when there has been more
//! of it for a while and nobody came for it.
//!
//! A server asks a body for more when its client has made room, so a client that reads nothing is one that does not ask, and
//! no timer inside of the body would ever be looked at: the connection looks at its answers from outside. One that has
//! nothing to say is not given up however long nobody asks: that its client leaves no room may be another answer's fault.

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

use super::body::{ProxyBody, Segments};
use super::idle::{Activity, UnderWay};

/// How often answers are looked at in the time after which they are given up.
const LOOKS: u32 = 4;

/// The answers of one connection that are being sent. Clones are of the same one.
#[derive(Clone)]
pub(super) struct Answers(Arc<Shared>);

struct Shared {
    activity: Activity,
    under_way: Mutex<Sending>,
    given_up: Counter,
}

/// As many as there are requests at once on a connection.
#[derive(Default)]
struct Sending {
    next: u64,
    answers: HashMap<u64, Arc<Mutex<Answer>>>,
}

/// The body of an answer as the server has it. The request ends with it.
pub(super) struct Answering {
    kind: Kind,
    _request: UnderWay,
}

enum Kind {
    /// All of it is here, until it is sent; it holds nothing.
    Whole(Option<Bytes>),
    Sent {
        answer: Arc<Mutex<Answer>>,
        _registered: Registered,
    },
}

/// Takes an answer out of those of its connection when it is dropped.
struct Registered {
    answers: Answers,
    number: u64,
}

/// The next frame of a body, or its end.
type Polled = Option<Result<Frame<Segments>, BoxError>>;

/// An answer that is being sent.
struct Answer {
    /// None once it was given up.
    body: Option<ProxyBody>,
    /// What there is of it that nobody has asked for; rare.
    ready: Option<Box<Polled>>,
    client: Reader,
}

/// What the client of an answer does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reader {
    /// It has asked for more, and there is none yet.
    Waits,
    /// It has something and did not ask since.
    Takes(Instant),
    /// It did not ask although there has been more since then.
    Leaves(Instant),
    /// It is not waited for any more.
    Lost,
}

/// Why an answer breaks off.
#[derive(Debug, thiserror::Error)]
#[error("the client did not read its answer")]
struct Unread;

// === impl Answers ===

impl Answers {
    /// None yet, of a connection on which this is under way; what is given up is counted.
    pub(super) fn new(activity: Activity, given_up: Counter) -> Self {
        Self(Arc::new(Shared { activity, under_way: Mutex::default(), given_up }))
    }

    /// A body that is sent for a request.
    pub(super) fn send(&self, body: ProxyBody, request: UnderWay) -> Answering {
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

    /// Gives up what nobody reads for so long. Ready when nothing else is under way on the connection.
    pub(super) async fn given_up(&self, unread: Duration) {
        loop {
            sleep(unread / LOOKS).await;
            let lost = self.look(unread);
            if lost > 0 && lost >= self.0.activity.requests() {
                return;
            }
        }
    }

    /// Looks at all. How many are given up, since now or before.
    fn look(&self, unread: Duration) -> usize {
        let answers: Vec<_> = self.0.under_way.lock().answers.values().cloned().collect();
        let mut lost = 0;
        for answer in answers {
            // Whoever holds it is asking.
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
        // A server without room for a byte does not ask for the first one.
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

    /// Whether there is more that nobody asks for; what is over by that. Only a body that nobody waits for is asked here, so no
    /// waker of a server's is lost.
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
