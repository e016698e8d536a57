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
use weir_core::accept::{GZIP_ABOVE_BYTES, takes_gzip};
use weir_upstream::BoxError;

use super::body::{DataStream, ProxyBody, Segments};
use crate::flow_control::cpu::coop;

/// The member header as Go writes it: no name, no time, fastest level, unknown OS.
const HEAD: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\x04\xff";
/// Bytes compressed between checks of the cooperative scheduling budget.
const CHUNK: usize = 32 << 10;
/// The maximum size of a stored block.
const MAX_STORED: usize = u16::MAX as usize;
/// The minimum size at which a chunk of initial events is compressed.
const WORTH: usize = 4 << 10;
/// The minimum spare capacity of the compressor's output buffer.
const ROOM: usize = 32 << 10;

/// A gzip member encoder.
struct Packer {
    deflate: Compress,
    crc: Crc,
    is_open: bool,
}

/// A list that is compressed while it is sent.
struct Packing {
    ready: VecDeque<Segments>,
    rest: DataStream,
    /// `None` after the end of the body.
    packer: Option<Packer>,
}

/// The start of a body, read far enough to decide whether to compress it.
struct Begun {
    pieces: VecDeque<Result<Segments, BoxError>>,
    is_long: bool,
}

/// Encodes the chunks of a watch as gzip members.
#[derive(Default)]
pub(crate) struct Members {
    /// The compressor is large, so it exists only while sizeable initial events are being sent.
    packer: Option<Box<Packer>>,
}

/// Whether the client accepts gzip.
pub(crate) fn is_taken(headers: &HeaderMap) -> bool {
    takes_gzip(headers.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok()))
}

/// Sets the headers of a gzip-encoded response.
pub(crate) fn mark(headers: &mut HeaderMap) {
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
}

/// Compresses a body that exceeds 128 KiB, and returns whether it did. A streamed body is first read up to
/// that size.
pub async fn body(body: ProxyBody) -> (ProxyBody, bool) {
    match body {
        ProxyBody::Full(Some(bytes)) if bytes.len() > GZIP_ABOVE_BYTES => {
            let mut out = Vec::new();
            let mut packer = Packer::new();
            packer.push(&bytes, &mut out);
            packer.finish(&mut out);
            (ProxyBody::full(out), true)
        }
        ProxyBody::Stream(mut stream, held) => {
            let Begun { pieces, is_long } = begin(&mut stream).await;
            let whole = stream::iter(pieces).chain(stream);
            if !is_long {
                return (ProxyBody::Stream(whole.boxed(), held), false);
            }
            let packing =
                Packing { ready: VecDeque::new(), rest: whole.boxed(), packer: Some(Packer::new()) };
            let packed = stream::try_unfold(packing, |mut packing| async move {
                Ok::<_, BoxError>(packing.next().await?.map(|piece| (piece, packing)))
            });
            (ProxyBody::Stream(packed.boxed(), held), true)
        }
        other => (other, false),
    }
}

async fn begin(stream: &mut DataStream) -> Begun {
    let (mut pieces, mut length) = (VecDeque::new(), 0);
    while length <= GZIP_ABOVE_BYTES {
        let Some(piece) = stream.next().await else { break };
        let is_end = piece.is_err();
        length += piece.as_ref().map_or(0, Segments::len);
        pieces.push_back(piece);
        if is_end {
            break;
        }
    }
    Begun { pieces, is_long: length > GZIP_ABOVE_BYTES }
}

// === impl Packing ===

impl Packing {
    /// The next compressed chunk, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Segments>, BoxError> {
        while let Some(packer) = &mut self.packer {
            let mut out = Vec::new();
            match self.ready.pop_front() {
                Some(chunk) => {
                    chunk.parts().for_each(|part| packer.push(&part, &mut out));
                    coop::spend_on_compressing(chunk.len()).await;
                }
                None => match self.rest.next().await {
                    Some(piece) => self.ready = chunks(&piece?),
                    None => {
                        packer.finish(&mut out);
                        self.packer = None;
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

/// Splits `piece` into chunks of at most `CHUNK` bytes.
fn chunks(piece: &Segments) -> VecDeque<Segments> {
    let (mut chunks, mut chunk) = (VecDeque::new(), Segments::default());
    for mut part in piece.parts() {
        while !part.is_empty() {
            chunk.push(part.split_to(part.len().min(CHUNK - chunk.len())));
            if chunk.len() == CHUNK {
                chunks.push_back(std::mem::take(&mut chunk));
            }
        }
    }
    if !chunk.is_empty() {
        chunks.push_back(chunk);
    }
    chunks
}

// === impl Members ===

impl Members {
    /// Encodes a chunk of initial events as a member. `is_last` frees the compressor.
    pub(crate) fn state(&mut self, piece: &Segments, is_last: bool) -> Segments {
        if piece.len() < WORTH {
            self.packer.take_if(|_| is_last);
            return Self::stored(piece);
        }
        let packer = self.packer.get_or_insert_with(|| Box::new(Packer::new()));
        let mut out = Vec::with_capacity(piece.len() / 4 + ROOM);
        piece.parts().for_each(|part| packer.push(&part, &mut out));
        packer.flush(&mut out);
        packer.finish(&mut out);
        self.packer.take_if(|_| is_last);
        Bytes::from(out).into()
    }

    /// Wraps a chunk in a member without compressing it.
    pub(crate) fn stored(piece: &Segments) -> Segments {
        let (mut crc, mut member) = (Crc::new(), Segments::from(Bytes::from_static(HEAD)));
        for mut part in piece.parts() {
            crc.update(&part);
            while !part.is_empty() {
                let block = part.split_to(part.len().min(MAX_STORED));
                member.push(block_head(block.len() as u16, false));
                member.push(block);
            }
        }
        // Go's reader returns its data at an empty block, but at the final block it first waits for the next
        // member.
        member.push(block_head(0, false));
        member.push(block_head(0, true));
        let mut tail = Vec::new();
        push_tail(&crc, &mut tail);
        member.push(tail.into());
        member
    }
}

/// A stored block's header: the final-block flag, the length and its complement.
fn block_head(length: u16, is_last: bool) -> Bytes {
    let mut head = BytesMut::with_capacity(5);
    head.put_u8(is_last.into());
    head.put_u16_le(length);
    head.put_u16_le(!length);
    head.freeze()
}

fn push_tail(crc: &Crc, out: &mut Vec<u8>) {
    out.put_u32_le(crc.sum());
    out.put_u32_le(crc.amount());
}

// === impl Packer ===

impl Packer {
    fn new() -> Self {
        Self { deflate: Compress::new(Compression::fast(), false), crc: Crc::new(), is_open: false }
    }

    fn push(&mut self, part: &[u8], out: &mut Vec<u8>) {
        if !std::mem::replace(&mut self.is_open, true) {
            out.extend_from_slice(HEAD);
        }
        self.crc.update(part);
        self.deflated(part, FlushCompress::None, out);
    }

    /// Emits a sync flush, so that the reader can decode everything pushed so far.
    fn flush(&mut self, out: &mut Vec<u8>) {
        self.deflated(&[], FlushCompress::Sync, out);
    }

    /// Ends the member. The next push starts a new one.
    fn finish(&mut self, out: &mut Vec<u8>) {
        self.push(&[], out);
        self.deflated(&[], FlushCompress::Finish, out);
        push_tail(&self.crc, out);
        self.deflate.reset();
        self.crc.reset();
        self.is_open = false;
    }

    fn deflated(&mut self, part: &[u8], flush: FlushCompress, out: &mut Vec<u8>) {
        let begin = self.deflate.total_in();
        loop {
            let read = (self.deflate.total_in() - begin) as usize;
            if out.capacity() - out.len() < ROOM {
                out.reserve(ROOM.max(part.len() / 4));
            }
            let room = out.capacity() - out.len();
            let before = out.len();
            // Fails only if called after the stream has finished.
            let _ = self.deflate.compress_vec(&part[read..], out, flush);
            // Unused capacity means that the compressor has no more output.
            if out.len() - before < room && (self.deflate.total_in() - begin) as usize == part.len() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests;
