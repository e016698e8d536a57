//! Response bodies. Data is a list of shared byte ranges, so weir does not copy an object between store and
//! socket, and a burst of events is one write.

mod guarded;
mod segments;

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use http_body::{Body, Frame, SizeHint};
use weir_upstream::BoxError;

pub(crate) use self::guarded::GuardedBody;
pub(crate) use self::segments::Segments;
use crate::audit::context::AuditContext;
use crate::auth::WatchGrant;
use crate::flow_control::RequestGuard;
use crate::flow_control::fallback::FallbackPermit;
use crate::mirror::UsageGuard;
use crate::passthrough::PassedBody;

/// A stream of data.
pub(crate) type DataStream = Pin<Box<dyn Stream<Item = Result<Segments, BoxError>> + Send>>;

/// The next frame of a body, or its end.
pub(crate) type NextFrame = Option<Result<Frame<Segments>, BoxError>>;

/// A response body.
pub(crate) enum ProxyBody {
    /// A complete body in memory.
    Full(Option<Bytes>),
    /// A streamed body. An error aborts the response in a way that the client can detect.
    Stream(DataStream, BodyGuards),
    /// Upstream's body, with a fallback limiter permit held until it ends. Boxed to keep idle watches small.
    Passed(Box<(PassedBody, Option<FallbackPermit>)>),
    /// Another body, wrapped with its request's flow-control guard.
    Served(Box<GuardedBody>),
}

/// The guards that a streamed body holds until it ends.
#[derive(Debug, Default)]
pub(crate) struct BodyGuards {
    /// Marks the mirror as in use.
    #[expect(dead_code, reason = "it is only dropped")]
    pub(crate) mirror: Option<UsageGuard>,
    /// The watch grant. Losing it ends the body between two chunks.
    pub(crate) grant: Option<WatchGrant>,
    /// The audit context, which logs the end of the response when dropped.
    #[expect(dead_code, reason = "it is only dropped")]
    pub(crate) audit: Option<Box<AuditContext>>,
}

/// The extension of a response that lasts as long as its client likes, such as a watch or a log.
#[derive(Clone, Debug, Default)]
pub(crate) struct LongRunning {
    pub(crate) is_watch: bool,
}

impl LongRunning {
    /// A watch's own deadline goes unnoticed while it is not read. By default, none lasts longer than this.
    const MAX_WATCH_PAUSE: Duration = Duration::from_secs(3_600);

    /// Whether the response may stay unread for this long.
    pub(crate) fn may_pause(&self, time: Duration) -> bool {
        !self.is_watch || time < Self::MAX_WATCH_PAUSE
    }
}

impl ProxyBody {
    /// Creates a complete body.
    pub(crate) fn full(bytes: impl Into<Bytes>) -> Self {
        Self::Full(Some(bytes.into()))
    }

    /// Creates an empty body.
    pub(crate) fn none() -> Self {
        Self::Full(None)
    }

    /// Creates a streamed body.
    pub(crate) fn stream(stream: impl Stream<Item = Result<Segments, BoxError>> + Send + 'static) -> Self {
        Self::Stream(Box::pin(stream), BodyGuards::default())
    }

    /// Attaches guards to a streamed body. Other bodies are returned unchanged.
    pub(crate) fn with_guards(self, guards: impl FnOnce() -> BodyGuards) -> Self {
        match self {
            Self::Stream(stream, _) => Self::Stream(stream, guards()),
            other => other,
        }
    }

    /// Attaches an audit context to a streamed body. For other bodies, logs completion immediately.
    pub(crate) fn with_audit(self, audit: AuditContext) -> Self {
        match self {
            Self::Stream(stream, guards) => {
                Self::Stream(stream, BodyGuards { audit: Some(Box::new(audit)), ..guards })
            }
            other => other,
        }
    }

    /// Keeps a request's flow-control permits until a streamed body ends, and charges for a large list.
    pub(crate) fn with_request_guard(self, guard: RequestGuard) -> Self {
        if !guard.holds_permits() || matches!(self, Self::Full(_)) {
            return self;
        }
        Self::Served(Box::new(GuardedBody::new(self, guard)))
    }

    fn poll_inner(&mut self, context: &mut Context<'_>) -> Poll<NextFrame> {
        match self {
            Self::Full(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes.into())))),
            Self::Stream(stream, guards) => {
                if guards.is_revoked(context) {
                    return Poll::Ready(None);
                }
                stream.as_mut().poll_next(context).map_ok(Frame::data)
            }
            Self::Passed(passed) => {
                let frame = Pin::new(&mut passed.0).poll_frame(context);
                frame.map_ok(|frame| frame.map_data(Segments::from)).map_err(Into::into)
            }
            Self::Served(guarded) => guarded.poll_frame(context),
        }
    }
}

impl Body for ProxyBody {
    type Data = Segments;
    type Error = BoxError;

    /// Skips empty data frames: clients close a connection that carries too many of them.
    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<NextFrame> {
        loop {
            let frame = ready!(self.poll_inner(context)?);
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
            Self::Served(guarded) => guarded.body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Full(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Self::Stream(..) => SizeHint::default(),
            Self::Passed(passed) => passed.0.size_hint(),
            Self::Served(guarded) => guarded.body.size_hint(),
        }
    }
}

impl BodyGuards {
    /// Whether the watch grant was revoked. If not, registers the waker for revocation.
    fn is_revoked(&mut self, context: &mut Context<'_>) -> bool {
        self.grant.as_mut().is_some_and(|grant| grant.poll_revoked(context).is_ready())
    }
}
