//! The body of a passed-through response. Errors always propagate and abort the client's stream, because a
//! truncated list that ends cleanly would look complete.

use std::{
    collections::VecDeque,
    fmt,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use tokio::time::{Instant, timeout_at};
use weir_upstream::ForwardedBody;

/// The body of an upstream response or of weir's own error.
#[derive(Debug)]
pub(crate) struct PassedBody {
    /// Frames that were read ahead.
    buffered: VecDeque<Frame<Bytes>>,
    rest: Source,
    has_ended: bool,
    on_frame: Option<FrameCallback>,
}

struct FrameCallback(Box<dyn Fn() + Send + Sync>);

impl fmt::Debug for FrameCallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FrameCallback")
    }
}

#[derive(Debug)]
enum Source {
    Upstream(ForwardedBody),
    /// `None` once sent.
    Full(Option<Bytes>),
}

impl PassedBody {
    pub(crate) fn full(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Self {
            has_ended: false,
            on_frame: None,
            buffered: VecDeque::new(),
            rest: Source::Full((!bytes.is_empty()).then_some(bytes)),
        }
    }

    /// Whether all of the body has been read ahead.
    pub(crate) fn is_buffered(&self) -> bool {
        self.has_ended
    }

    /// Calls `callback` whenever a frame or the end is read.
    pub(crate) fn on_frame(&mut self, callback: impl Fn() + Send + Sync + 'static) {
        self.on_frame = Some(FrameCallback(Box::new(callback)));
    }

    /// Reads ahead until `max_bytes` are buffered, the body ends or `timeout` elapses.
    pub(super) async fn buffer(mut self, max_bytes: usize, timeout: Duration) -> Result<Self, hyper::Error> {
        let mut buffered = VecDeque::new();
        let mut length = 0;
        let deadline = Instant::now() + timeout;
        while length < max_bytes {
            let Ok(frame) = timeout_at(deadline, self.frame()).await else { break };
            let Some(frame) = frame.transpose()? else {
                self.has_ended = true;
                break;
            };
            length += length_of(&frame);
            buffered.push_back(frame);
        }
        self.buffered = buffered;
        Ok(self)
    }
}

impl From<ForwardedBody> for PassedBody {
    fn from(body: ForwardedBody) -> Self {
        Self { has_ended: false, buffered: VecDeque::new(), rest: Source::Upstream(body), on_frame: None }
    }
}

impl Body for PassedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let this = self.get_mut();
        let frame = match (this.buffered.pop_front(), &mut this.rest) {
            (Some(frame), _) => Some(Ok(frame)),
            (None, Source::Upstream(body)) => ready!(Pin::new(body).poll_frame(context)),
            (None, Source::Full(bytes)) => bytes.take().map(|bytes| Ok(Frame::data(bytes))),
        };
        if let Some(FrameCallback(callback)) = &this.on_frame {
            callback();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let is_exhausted = match &self.rest {
            Source::Upstream(body) => body.is_end_stream(),
            Source::Full(bytes) => bytes.is_none(),
        };
        self.buffered.is_empty() && is_exhausted
    }

    fn size_hint(&self) -> SizeHint {
        let rest = match &self.rest {
            Source::Upstream(body) => body.size_hint(),
            Source::Full(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
        };
        let buffered: u64 = self.buffered.iter().map(|frame| length_of(frame) as u64).sum();
        let mut hint = SizeHint::new();
        hint.set_lower(rest.lower() + buffered);
        if let Some(upper) = rest.upper() {
            hint.set_upper(upper + buffered);
        }
        hint
    }
}

fn length_of(frame: &Frame<Bytes>) -> usize {
    frame.data_ref().map_or(0, Bytes::len)
}
