//! gzip encoding that follows kube-apiserver's rules.
//!
//! A response is one gzip member, because kube-rs and OkHttp read no second one. It is made of independent
//! [blocks](block), so that responses can share them: lists and initial events by segment, and later events by
//! their hub's run.

pub(super) mod block;

use std::ops::Range;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, HeaderMap, HeaderValue, VARY};
use weir_core::accept::{GZIP_ABOVE_BYTES, accepts_gzip};
use weir_upstream::BoxError;

use self::block::Checksum;
use super::body::{BodyGuards, DataStream, ProxyBody, Segments};
use crate::auth::WatchGrant;
use crate::flow_control::cpu::coop;

/// The member header as Go writes it: no name, no time, fastest level, unknown OS.
const MEMBER_HEADER: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\x04\xff";
/// An empty stored block that is marked as the last one.
const FINAL_BLOCK: &[u8] = b"\x01\0\0\xff\xff";
/// The size from which it pays to compress a chunk, even for one client.
pub(super) const MIN_COMPRESSED: usize = 4 << 10;
/// A chunk of this size takes the blocks that are ready behind it, to fill its HTTP/2 frames and TLS records. Smaller
/// ones are mostly events, which nothing follows.
const JOINED_BYTES: Range<usize> = 2 << 10..56 << 10;

/// A member that is being sent.
struct Member {
    blocks: DataStream,
    /// A watch's grant. Losing it ends the member in good order.
    grant: Option<WatchGrant>,
    is_open: bool,
    /// `None` after the trailer.
    checksum: Option<Checksum>,
}

/// Whether the client accepts gzip.
pub(crate) fn is_accepted(headers: &HeaderMap) -> bool {
    accepts_gzip(headers.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok()))
}

/// Sets the headers of a gzip-encoded response.
pub(crate) fn set_headers(headers: &mut HeaderMap) {
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
}

/// Compresses a body that exceeds 128 KiB, and returns whether it did. A streamed body is first read up to
/// that size.
pub(crate) async fn compress(body: ProxyBody) -> (ProxyBody, bool) {
    let (chunks, guards) = match body {
        ProxyBody::Full(Some(bytes)) if bytes.len() > GZIP_ABOVE_BYTES => {
            (stream::iter([Ok(bytes.into())]).boxed(), BodyGuards::default())
        }
        ProxyBody::Stream(chunks, guards) => (chunks, guards),
        other => return (other, false),
    };
    let mut chunks = chunks.fuse();
    let mut prefix = Vec::new();
    let mut length = 0;
    while length <= GZIP_ABOVE_BYTES && !matches!(prefix.last(), Some(Err(_))) {
        let Some(chunk) = chunks.next().await else { break };
        length += chunk.as_ref().map_or(0, Segments::len);
        prefix.push(chunk);
    }
    let chunks = stream::iter(prefix).chain(chunks);
    if length <= GZIP_ABOVE_BYTES {
        return (ProxyBody::Stream(chunks.boxed(), guards), false);
    }
    let blocks = chunks.and_then(|chunk| async move { Ok(own_block(&chunk).await) });
    (member(ProxyBody::Stream(blocks.boxed(), guards)), true)
}

/// Makes a member of a streamed body whose chunks are blocks. Other bodies are returned unchanged.
pub(crate) fn member(body: ProxyBody) -> ProxyBody {
    let ProxyBody::Stream(blocks, guards) = body else { return body };
    let mut member =
        Member { blocks, grant: guards.grant, is_open: false, checksum: Some(Checksum::default()) };
    let chunks = stream::poll_fn(move |context| member.poll_next(context));
    ProxyBody::Stream(chunks.boxed(), BodyGuards { grant: None, ..guards })
}

/// The block of a chunk that no other response has.
pub(super) async fn own_block(plain: &Segments) -> Segments {
    if plain.len() < MIN_COMPRESSED {
        return block::stored(plain);
    }
    let block = block::compressed(plain);
    coop::spend_on_compressing(plain.len()).await;
    block.into()
}

impl Member {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Segments, BoxError>>> {
        let Some(mut chunk) = ready!(self.poll_block(context)?) else { return Poll::Ready(None) };
        while JOINED_BYTES.contains(&chunk.len())
            && let Poll::Ready(Some(block)) = self.poll_block(context)?
        {
            chunk.extend([block]);
        }
        Poll::Ready(Some(Ok(chunk)))
    }

    /// The next block, behind the header if it is the first. The last one has the trailer.
    fn poll_block(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Segments, BoxError>>> {
        let Some(checksum) = &mut self.checksum else { return Poll::Ready(None) };
        let is_revoked = self.grant.as_mut().is_some_and(|grant| grant.poll_revoked(context).is_ready());
        let block = if is_revoked { None } else { ready!(self.blocks.poll_next_unpin(context)?) };
        let chunk = match block {
            Some(mut block) => {
                checksum.absorb(&mut block);
                block
            }
            None => {
                let mut end = Vec::with_capacity(FINAL_BLOCK.len() + size_of::<Checksum>());
                end.extend_from_slice(FINAL_BLOCK);
                checksum.write(&mut end);
                self.checksum = None;
                Bytes::from(end).into()
            }
        };
        if std::mem::replace(&mut self.is_open, true) {
            return Poll::Ready(Some(Ok(chunk)));
        }
        let mut first = Segments::from(Bytes::from_static(MEMBER_HEADER));
        first.extend([chunk]);
        Poll::Ready(Some(Ok(first)))
    }
}

#[cfg(test)]
mod tests;
