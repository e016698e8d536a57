//! Response bodies, with throttling and truncation faults.
//!
//! A truncated body ends in an error, so the client sees a reset connection or stream, never a short response
//! that looks complete.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;

/// A response body.
pub(crate) type Body = UnsyncBoxBody<Bytes, BodyAborted>;

/// Body error that aborts the connection or stream.
#[derive(Debug, thiserror::Error)]
#[error("the body was aborted by an injected fault")]
pub(crate) struct BodyAborted;

/// Faults applied to a body.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct BodyFaults {
    /// Rate limit, if any.
    pub(crate) bytes_per_second: Option<u32>,
    /// Aborts the body after this many bytes.
    pub(crate) truncate_at: Option<usize>,
}

/// Longer bodies are sent chunked, without `Content-Length`, as kube-apiserver sends them.
const MAX_UNCHUNKED_BYTES: usize = 2_048;

/// Bytes per write. Buffering depends on how fast the client reads, not on this value.
const CHUNK_BYTES: usize = 16 * 1_024;

impl BodyFaults {
    /// Time to send `bytes` at the rate limit, if there is one.
    pub(crate) fn duration(self, bytes: usize) -> Option<Duration> {
        self.bytes_per_second.map(|rate| Duration::from_secs_f64(bytes as f64 / f64::from(rate.max(1))))
    }

    /// Bytes per write: at most 50 ms worth when rate limited.
    fn chunk(self) -> usize {
        self.bytes_per_second.map_or(CHUNK_BYTES, |rate| (rate as usize / 20).clamp(1, CHUNK_BYTES))
    }
}

/// A body from a complete string, subject to `faults`. Its rate limit applies while `is_throttled`.
pub(crate) fn complete(
    text: String,
    faults: BodyFaults,
    is_throttled: impl Fn() -> bool + Send + 'static,
) -> Body {
    let bytes = Bytes::from(text);
    let is_plain = faults.bytes_per_second.is_none() && faults.truncate_at.is_none();
    if is_plain && bytes.len() <= MAX_UNCHUNKED_BYTES {
        return Full::new(bytes).map_err(|never| match never {}).boxed_unsync();
    }
    let end = faults.truncate_at.unwrap_or(bytes.len()).min(bytes.len());
    let rest = bytes.slice(..end);
    let chunks = stream::unfold(rest, move |mut rest| {
        let faults =
            if faults.bytes_per_second.is_some() && is_throttled() { faults } else { BodyFaults::default() };
        async move {
            if rest.is_empty() {
                return None;
            }
            let chunk = rest.split_to(rest.len().min(faults.chunk()));
            if let Some(time) = faults.duration(chunk.len()) {
                tokio::time::sleep(time).await;
            }
            Some((Ok(Frame::data(chunk)), rest))
        }
    });
    let tail = stream::iter(faults.truncate_at).then(|_| async { Err(abort().await) });
    StreamBody::new(chunks.chain(tail)).boxed_unsync()
}

/// Returns the error that aborts a body. Yields first so that hyper can flush: it discards unsent data when a
/// body fails.
pub(crate) async fn abort() -> BodyAborted {
    tokio::task::yield_now().await;
    BodyAborted
}

/// A body from a complete string, sent without `Content-Length` like every watch body.
pub(crate) fn lines(text: String) -> Body {
    let frame = (!text.is_empty()).then(|| Ok(Frame::data(Bytes::from(text))));
    StreamBody::new(stream::iter(frame)).boxed_unsync()
}

/// Splits `body` into chunks of at most `size` bytes.
pub(crate) fn rechunk(body: Body, size: usize) -> Body {
    streamed((body, Bytes::new()), move |(mut body, mut rest)| async move {
        while rest.is_empty() {
            match body.frame().await? {
                Ok(frame) => rest = frame.into_data().unwrap_or_default(),
                Err(error) => return Some((Err(error), (body, rest))),
            }
        }
        let chunk = rest.split_to(rest.len().min(size));
        Some((Ok(Frame::data(chunk)), (body, rest)))
    })
}

/// A body generated on demand by `next`.
pub(crate) fn streamed<S, F, R>(state: S, next: F) -> Body
where
    S: Send + 'static,
    F: FnMut(S) -> R + Send + 'static,
    R: Future<Output = Option<(Result<Frame<Bytes>, BodyAborted>, S)>> + Send + 'static,
{
    StreamBody::new(stream::unfold(state, next)).boxed_unsync()
}
