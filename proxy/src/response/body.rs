//! Response bodies. Data is a list of shared byte ranges, so weir does not copy an object between store and
//! socket, and a burst of events is one write.

mod segments;

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::Stream;
use http_body::{Body, Frame, SizeHint};
use weir_upstream::BoxError;

pub use self::segments::Segments;
use crate::audit::context::Trail;
use crate::auth::WatchGrant;
use crate::flow_control::Served;
use crate::flow_control::fallback::Place;
use crate::mirror::usage::UsageGuard;
use crate::passthrough::PassedBody;

/// A stream of data.
pub type DataStream = Pin<Box<dyn Stream<Item = Result<Segments, BoxError>> + Send>>;

/// A response body.
pub enum ProxyBody {
    /// A complete body in memory.
    Full(Option<Bytes>),
    /// A streamed body. An error aborts the response in a way that the client can detect.
    Stream(DataStream, Held),
    /// Upstream's body, with a fallback limiter permit held until it ends. Boxed to keep idle watches small.
    Passed(Box<(PassedBody, Option<Place>)>),
    /// Another body, wrapped with its request's flow-control guard.
    Served(Box<Served>),
}

/// The guards that a streamed body holds until it ends.
#[derive(Debug, Default)]
pub struct Held {
    /// Marks the mirror as in use.
    pub mirror: Option<UsageGuard>,
    /// The watch grant. Losing it ends the body between two chunks.
    pub standing: Option<WatchGrant>,
    /// The audit context, which logs the end of the response when dropped.
    pub audit: Option<Box<Trail>>,
}

// === impl ProxyBody ===

impl ProxyBody {
    /// Creates a complete body.
    pub fn full(bytes: impl Into<Bytes>) -> Self {
        Self::Full(Some(bytes.into()))
    }

    /// Creates an empty body.
    pub fn none() -> Self {
        Self::Full(None)
    }

    /// Creates a streamed body.
    pub fn stream(stream: impl Stream<Item = Result<Segments, BoxError>> + Send + 'static) -> Self {
        Self::Stream(Box::pin(stream), Held::default())
    }

    /// Attaches guards to a streamed body. Other bodies are returned unchanged.
    pub fn holding(self, held: impl FnOnce() -> Held) -> Self {
        match self {
            Self::Stream(stream, _) => Self::Stream(stream, held()),
            other => other,
        }
    }

    /// Attaches an audit context to a streamed body. For other bodies, logs completion immediately.
    pub fn audited(self, trail: Trail) -> Self {
        match self {
            Self::Stream(stream, held) => Self::Stream(stream, Held { audit: Some(Box::new(trail)), ..held }),
            other => other,
        }
    }

    fn poll_any(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Frame<Segments>>, BoxError>> {
        let frame = match self {
            Self::Full(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes.into())))),
            Self::Stream(stream, held) => {
                if held.is_lost(context) {
                    return Poll::Ready(Ok(None));
                }
                stream.as_mut().poll_next(context).map_ok(Frame::data)
            }
            Self::Passed(passed) => {
                let frame = Pin::new(&mut passed.0).poll_frame(context);
                frame.map_ok(|frame| frame.map_data(Segments::from)).map_err(Into::into)
            }
            Self::Served(served) => served.poll(context),
        };
        frame.map(Option::transpose)
    }
}

impl Body for ProxyBody {
    type Data = Segments;
    type Error = BoxError;

    /// Skips empty data frames: clients close a connection that carries too many of them.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Segments>, BoxError>>> {
        loop {
            let frame = ready!(self.poll_any(context)?);
            let is_empty = |frame: &Frame<Segments>| frame.data_ref().is_some_and(Segments::is_empty);
            if !frame.as_ref().is_some_and(is_empty) {
                return Poll::Ready(frame.map(Ok));
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Full(bytes) => bytes.as_ref().is_none_or(Bytes::is_empty),
            Self::Stream(..) => false,
            Self::Passed(passed) => passed.0.is_end_stream(),
            Self::Served(served) => served.body().is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Full(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Self::Stream(..) => SizeHint::default(),
            Self::Passed(passed) => passed.0.size_hint(),
            Self::Served(served) => served.body().size_hint(),
        }
    }
}

// === impl Held ===

impl Held {
    /// Whether the watch grant was revoked. If not, registers the waker for revocation.
    fn is_lost(&mut self, context: &mut Context<'_>) -> bool {
        self.standing.as_mut().is_some_and(|standing| standing.poll_revoked(context).is_ready())
    }
}
