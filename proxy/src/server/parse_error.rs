//! Gives a Status to the empty 400 and 414 with which hyper rejects an HTTP/1.1 request that it cannot parse.
//!
//! hyper has no hook for them, so their bytes are replaced. That is done only before a connection's first request, when
//! a write can be nothing else. `kubectl exec` and curl open a connection for their request.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use http::StatusCode;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use weir_core::Status;

use super::idle::ConnectionActivity;

const TOO_LONG: &str = "the URL is longer than the 65534 bytes that weir accepts; shorten the selector, give a long script \
    to kubectl exec on standard input, or send this request to kube-apiserver directly";
const MALFORMED: &str = "weir cannot parse the request line or a header; unlike kube-apiserver, it needs angle brackets, \
    double quotes and backticks in a URL to be percent-encoded, as %3C, %3E, %22 and %60";

/// A byte stream that explains the rejection of its first request.
pub(super) struct ExplainParseError<S> {
    stream: S,
    /// `None` after the first write.
    activity: Option<ConnectionActivity>,
    /// The unwritten rest of the response that replaces hyper's.
    replacement: Option<Bytes>,
}

impl<S> ExplainParseError<S> {
    pub(super) fn new(stream: S, activity: ConnectionActivity) -> Self {
        Self { stream, activity: Some(activity), replacement: None }
    }
}

fn explained(response: &[u8]) -> Option<Bytes> {
    let (code, status) = match response.first_chunk::<12>()? {
        b"HTTP/1.1 400" => (StatusCode::BAD_REQUEST, Status::bad_request(MALFORMED)),
        b"HTTP/1.1 414" => (StatusCode::URI_TOO_LONG, Status::new(414, "RequestURITooLong", TOO_LONG)),
        _ => return None,
    };
    let body = Bytes::from(status.to_json());
    let headers = "connection: close\r\ncontent-type: application/json";
    let head = format!("HTTP/1.1 {code}\r\n{headers}\r\ncontent-length: {}\r\n\r\n", body.len());
    Some([head.as_bytes(), &body[..]].concat().into())
}

impl<S: AsyncRead + Unpin> AsyncRead for ExplainParseError<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ExplainParseError<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, activity, replacement } = self.get_mut();
        if activity.take().is_some_and(|activity| !activity.has_had_request()) {
            *replacement = slices.first().and_then(|head| explained(head));
        }
        let Some(rest) = replacement else { return Pin::new(stream).poll_write_vectored(context, slices) };
        while !rest.is_empty() {
            match ready!(Pin::new(&mut *stream).poll_write(context, rest))? {
                0 => return Poll::Ready(Ok(0)),
                written => rest.advance(written),
            }
        }
        Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
