//! gzip encoding that follows kube-apiserver's rules.
//!
//! Lists and objects above 128 KiB are one gzip member. A watch with initial events is a sequence of members,
//! one per chunk, so that the client can decode each immediately. Initial events are compressed; later events
//! are only wrapped in stored blocks, because they would have to be compressed once per client.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use flate2::{Compress, Compression, Crc, FlushCompress};
use futures_util::{StreamExt, stream};
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, HeaderMap, HeaderValue, VARY};
use weir_core::accept::{GZIP_ABOVE_BYTES, accepts_gzip};
use weir_upstream::BoxError;

use super::body::{DataStream, ProxyBody, Segments};
use crate::flow_control::cpu::coop;

/// The member header as Go writes it: no name, no time, fastest level, unknown OS.
const MEMBER_HEADER: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\x04\xff";
/// Bytes compressed between checks of the cooperative scheduling budget.
const CHUNK_BYTES: usize = 32 << 10;
/// The maximum size of a stored block.
const MAX_STORED: usize = u16::MAX as usize;
/// The minimum size at which a chunk of initial events is compressed.
const MIN_COMPRESSED: usize = 4 << 10;
/// The minimum spare capacity of the compressor's output buffer.
const MIN_SPARE_CAPACITY: usize = 32 << 10;

/// A gzip member encoder.
struct MemberEncoder {
    deflate: Compress,
    crc: Crc,
    is_open: bool,
}

/// A list that is compressed while it is sent.
struct CompressedStream {
    ready: VecDeque<Segments>,
    rest: DataStream,
    /// `None` after the end of the body.
    encoder: Option<MemberEncoder>,
}

/// Encodes the chunks of a watch as gzip members.
#[derive(Default)]
pub(crate) struct WatchCompressor {
    /// The compressor is large, so it exists only while sizeable initial events are being sent.
    encoder: Option<Box<MemberEncoder>>,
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
pub async fn compress(body: ProxyBody) -> (ProxyBody, bool) {
    match body {
        ProxyBody::Full(Some(bytes)) if bytes.len() > GZIP_ABOVE_BYTES => {
            let mut out = Vec::new();
            let mut encoder = MemberEncoder::new();
            encoder.push(&bytes, &mut out);
            encoder.finish(&mut out);
            (ProxyBody::full(out), true)
        }
        ProxyBody::Stream(mut stream, guards) => {
            let (chunks, length) = read_prefix(&mut stream).await;
            let whole = stream::iter(chunks).chain(stream);
            if length <= GZIP_ABOVE_BYTES {
                return (ProxyBody::Stream(whole.boxed(), guards), false);
            }
            let compressing = CompressedStream {
                ready: VecDeque::new(),
                rest: whole.boxed(),
                encoder: Some(MemberEncoder::new()),
            };
            let compressed = stream::try_unfold(compressing, |mut compressing| async move {
                Ok::<_, BoxError>(compressing.next().await?.map(|chunk| (chunk, compressing)))
            });
            (ProxyBody::Stream(compressed.boxed(), guards), true)
        }
        other => (other, false),
    }
}

/// Reads far enough to decide whether to compress. Returns the chunks and their length in bytes.
async fn read_prefix(stream: &mut DataStream) -> (VecDeque<Result<Segments, BoxError>>, usize) {
    let (mut chunks, mut length) = (VecDeque::new(), 0);
    while length <= GZIP_ABOVE_BYTES {
        let Some(chunk) = stream.next().await else { break };
        let is_end = chunk.is_err();
        length += chunk.as_ref().map_or(0, Segments::len);
        chunks.push_back(chunk);
        if is_end {
            break;
        }
    }
    (chunks, length)
}

impl CompressedStream {
    /// The next compressed chunk, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Segments>, BoxError> {
        while let Some(encoder) = &mut self.encoder {
            let mut out = Vec::new();
            match self.ready.pop_front() {
                Some(chunk) => {
                    chunk.parts().for_each(|part| encoder.push(&part, &mut out));
                    coop::spend_on_compressing(chunk.len()).await;
                }
                None => match self.rest.next().await {
                    Some(chunk) => self.ready = split(&chunk?),
                    None => {
                        encoder.finish(&mut out);
                        self.encoder = None;
                    }
                },
            }
            if !out.is_empty() {
                return Ok(Some(Bytes::from(out).into()));
            }
        }
        Ok(None)
    }
}

/// Splits `data` into chunks of at most `CHUNK_BYTES` bytes.
fn split(data: &Segments) -> VecDeque<Segments> {
    let (mut chunks, mut chunk) = (VecDeque::new(), Segments::default());
    for mut part in data.parts() {
        while !part.is_empty() {
            chunk.push(part.split_to(part.len().min(CHUNK_BYTES - chunk.len())));
            if chunk.len() == CHUNK_BYTES {
                chunks.push_back(std::mem::take(&mut chunk));
            }
        }
    }
    if !chunk.is_empty() {
        chunks.push_back(chunk);
    }
    chunks
}

impl WatchCompressor {
    /// Encodes a chunk of initial events as a member. `is_last` frees the compressor.
    pub(crate) fn initial_events(&mut self, chunk: &Segments, is_last: bool) -> Segments {
        if chunk.len() < MIN_COMPRESSED {
            self.encoder.take_if(|_| is_last);
            return Self::stored(chunk);
        }
        let encoder = self.encoder.get_or_insert_with(|| Box::new(MemberEncoder::new()));
        let mut out = Vec::with_capacity(chunk.len() / 4 + MIN_SPARE_CAPACITY);
        chunk.parts().for_each(|part| encoder.push(&part, &mut out));
        encoder.flush(&mut out);
        encoder.finish(&mut out);
        self.encoder.take_if(|_| is_last);
        Bytes::from(out).into()
    }

    /// Wraps a chunk in a member without compressing it.
    pub(crate) fn stored(chunk: &Segments) -> Segments {
        let (mut crc, mut member) = (Crc::new(), Segments::from(Bytes::from_static(MEMBER_HEADER)));
        for mut part in chunk.parts() {
            crc.update(&part);
            while !part.is_empty() {
                let block = part.split_to(part.len().min(MAX_STORED));
                member.push(block_header(block.len() as u16, false));
                member.push(block);
            }
        }
        // Go's reader returns its data at an empty block, but at the final block it first waits for the next
        // member.
        member.push(block_header(0, false));
        member.push(block_header(0, true));
        let mut trailer = Vec::new();
        push_trailer(&crc, &mut trailer);
        member.push(trailer.into());
        member
    }
}

/// A stored block's header: the final-block flag, the length and its complement.
fn block_header(length: u16, is_last: bool) -> Bytes {
    let mut header = BytesMut::with_capacity(5);
    header.put_u8(is_last.into());
    header.put_u16_le(length);
    header.put_u16_le(!length);
    header.freeze()
}

fn push_trailer(crc: &Crc, out: &mut Vec<u8>) {
    out.put_u32_le(crc.sum());
    out.put_u32_le(crc.amount());
}

impl MemberEncoder {
    fn new() -> Self {
        Self { deflate: Compress::new(Compression::fast(), false), crc: Crc::new(), is_open: false }
    }

    fn push(&mut self, part: &[u8], out: &mut Vec<u8>) {
        if !std::mem::replace(&mut self.is_open, true) {
            out.extend_from_slice(MEMBER_HEADER);
        }
        self.crc.update(part);
        self.run_deflate(part, FlushCompress::None, out);
    }

    /// Emits a sync flush, so that the reader can decode everything pushed so far.
    fn flush(&mut self, out: &mut Vec<u8>) {
        self.run_deflate(&[], FlushCompress::Sync, out);
    }

    /// Ends the member. The next push starts a new one.
    fn finish(&mut self, out: &mut Vec<u8>) {
        self.push(&[], out);
        self.run_deflate(&[], FlushCompress::Finish, out);
        push_trailer(&self.crc, out);
        self.deflate.reset();
        self.crc.reset();
        self.is_open = false;
    }

    fn run_deflate(&mut self, part: &[u8], flush: FlushCompress, out: &mut Vec<u8>) {
        let start = self.deflate.total_in();
        loop {
            let read = (self.deflate.total_in() - start) as usize;
            if out.capacity() - out.len() < MIN_SPARE_CAPACITY {
                out.reserve(MIN_SPARE_CAPACITY.max(part.len() / 4));
            }
            let spare = out.capacity() - out.len();
            let before = out.len();
            // Fails only if called after the stream has finished.
            let _ = self.deflate.compress_vec(&part[read..], out, flush);
            // Unused capacity means that the compressor has no more output.
            if out.len() - before < spare && (self.deflate.total_in() - start) as usize == part.len() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests;
