//! Makes each HTTP/1.1 chunk of a JSON watch one event, as at the apiserver. Fluent Bit's reader of Events relies on that.
//!
//! hyper writes each frame of a body as a chunk, and still sends the chunks that are ready together.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Buf;
use futures_util::Stream;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{Response, StatusCode};
use http_body::Body;
use weir_upstream::BoxError;

use crate::response::body::{LongRunning, ProxyBody, Segments};

/// The most bytes of an incomplete event that are held back: more than the 3 MiB that the apiserver accepts as an object.
/// An aggregated API may send a stream without newlines.
const MAX_HELD_BYTES: usize = 4 << 20;

/// The lines of a body.
struct Lines {
    /// `None` after its end.
    body: Option<ProxyBody>,
    unsent: Segments,
    /// How many bytes at the start of `unsent` are known to have no newline.
    searched: usize,
}

/// Cuts the body of an uncompressed JSON watch after each event, and leaves any other response as it is.
pub(super) fn one_event_each(response: &mut Response<ProxyBody>) {
    let headers = response.headers();
    let is_json =
        headers.get(CONTENT_TYPE).is_some_and(|media| media.as_bytes().starts_with(b"application/json"));
    let is_watch = matches!(response.extensions().get(), Some(LongRunning { is_watch: true }));
    let is_stream = response.status() == StatusCode::OK && !matches!(response.body(), ProxyBody::Full(_));
    if is_watch && is_json && is_stream && !headers.contains_key(CONTENT_ENCODING) {
        let body = Some(std::mem::replace(response.body_mut(), ProxyBody::none()));
        *response.body_mut() = ProxyBody::stream(Lines { body, unsent: Segments::default(), searched: 0 });
    }
}

impl Lines {
    /// The length of the next chunk, if it has arrived.
    fn next_length(&mut self) -> Option<usize> {
        let searched = std::mem::take(&mut self.searched);
        let mut length = 0;
        for slice in self.unsent.slices() {
            if length >= searched
                && let Some(newline) = memchr::memchr(b'\n', slice)
            {
                return Some(length + newline + 1);
            }
            length += slice.len();
        }
        if length > MAX_HELD_BYTES || (length > 0 && self.body.is_none()) {
            return Some(length);
        }
        self.searched = length;
        None
    }
}

impl Stream for Lines {
    type Item = Result<Segments, BoxError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            match self.next_length() {
                Some(length) if length == self.unsent.len() => {
                    return Poll::Ready(Some(Ok(std::mem::take(&mut self.unsent))));
                }
                Some(length) => {
                    let mut line = Segments::default();
                    while line.len() < length {
                        let part = self.unsent.chunk().len().min(length - line.len());
                        line.push(self.unsent.copy_to_bytes(part));
                    }
                    return Poll::Ready(Some(Ok(line)));
                }
                None => {}
            }
            let Some(body) = &mut self.body else { return Poll::Ready(None) };
            match ready!(Pin::new(body).poll_frame(context)?)
                .map(|frame| frame.into_data().unwrap_or_default())
            {
                Some(data) if self.unsent.is_empty() => self.unsent = data,
                Some(data) => self.unsent.extend([data]),
                None => self.body = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::{TryStreamExt, stream};
    use http_body_util::BodyExt;

    use super::*;

    async fn chunks(media: &str, frames: &[&str]) -> Vec<Bytes> {
        let frames: Vec<_> = frames.iter().map(|frame| Ok(Bytes::from((*frame).to_owned()).into())).collect();
        let response =
            Response::builder().header(CONTENT_TYPE, media).extension(LongRunning { is_watch: true });
        let mut response = response.body(ProxyBody::stream(stream::iter(frames))).unwrap();
        one_event_each(&mut response);
        let data = response.into_body().into_data_stream();
        data.map_ok(|mut chunk| chunk.copy_to_bytes(chunk.len())).try_collect().await.unwrap()
    }

    #[tokio::test]
    async fn each_chunk_is_one_event_however_the_events_arrive() {
        let frames = ["a\nb\nc", "c", "c\nd\n", "e"];
        assert_eq!(chunks("application/json", &frames).await, ["a\n", "b\n", "ccc\n", "d\n", "e"]);
        assert_eq!(chunks("application/vnd.kubernetes.protobuf", &frames).await, frames);
    }

    #[tokio::test]
    async fn an_endless_line_is_not_held_back() {
        let long = "x".repeat(MAX_HELD_BYTES + 1);
        assert_eq!(chunks("application/json", &[&long, "x\n"]).await, [&long, "x\n"]);
    }
}
