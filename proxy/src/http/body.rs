//! Bodies of answers. Data is a list of shared byte ranges, so that an object goes from the store to the socket without a
//! copy of weir's own, and a burst of events is one write.

mod segments;

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::Stream;
use http_body::{Body, Frame, SizeHint};
use weir_upstream::BoxError;

pub use self::segments::Segments;
use super::clients::Served;
use super::gate::Place;
use super::trail::Trail;
use crate::auth::Standing;
use crate::mirror::usage::InUse;
use crate::passthrough::PassedBody;

/// A stream of data.
pub type DataStream = Pin<Box<dyn Stream<Item = Result<Segments, BoxError>> + Send>>;

/// The body of an answer.
pub enum ProxyBody {
    /// All of it.
    Full(Option<Bytes>),
    /// Made while it is sent; an error aborts the answer visibly.
    Stream(DataStream, Held),
    /// Upstream's, and a place in the gate until it has ended. Boxed, or each idle watch would have room for it.
    Passed(Box<(PassedBody, Option<Place>)>),
    /// Any of these, of a request that holds a place among those of its client.
    Served(Box<Served>),
}

/// What a body that is made while it is sent holds until it has ended.
#[derive(Debug, Default)]
pub struct Held {
    /// The mirror that it is of, which is in use.
    pub mirror: Option<InUse>,
    /// Ends it, between two pieces, when its client may not have any more of it.
    pub standing: Option<Standing>,
    /// Tells of its end, where that is audited.
    pub audit: Option<Box<Trail>>,
}

// === impl ProxyBody ===

impl ProxyBody {
    /// A whole body.
    pub fn full(bytes: impl Into<Bytes>) -> Self {
        Self::Full(Some(bytes.into()))
    }

    /// No body.
    pub fn none() -> Self {
        Self::Full(None)
    }

    /// A body made while it is sent.
    pub fn stream(stream: impl Stream<Item = Result<Segments, BoxError>> + Send + 'static) -> Self {
        Self::Stream(Box::pin(stream), Held::default())
    }

    /// The same with what it holds, if it is made while it is sent.
    pub fn holding(self, held: impl FnOnce() -> Held) -> Self {
        match self {
            Self::Stream(stream, _) => Self::Stream(stream, held()),
            other => other,
        }
    }

    /// The same with its end told; one that is here as a whole has come to it.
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

    /// A frame without data is left out: it tells nobody anything, and clients end a connection on which many came.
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
    /// Whether the client may not have any more. If not, it is told when that changes.
    fn is_lost(&mut self, context: &mut Context<'_>) -> bool {
        self.standing.as_mut().is_some_and(|standing| standing.poll_lost(context).is_ready())
    }
}
