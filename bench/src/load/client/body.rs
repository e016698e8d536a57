//! Streaming response bodies, with transparent gzip decompression.

use std::io::Write as _;

use bytes::{Bytes, BytesMut};
use flate2::write::MultiGzDecoder;
use http::Response;
use http::header::CONTENT_ENCODING;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use super::{ANSWER_LIMIT, Lease, RequestError};

/// A response body.
pub struct Body {
    incoming: Incoming,
    inflate: Option<MultiGzDecoder<Vec<u8>>>,
    wire_bytes: u64,
    lease: Option<Lease>,
}

// === impl Body ===

impl Body {
    pub(super) fn new(response: Response<Incoming>, lease: Option<Lease>) -> Self {
        let encoding = response.headers().get(CONTENT_ENCODING);
        let is_gzip = encoding.is_some_and(|encoding| encoding.as_bytes() == b"gzip");
        let inflate = is_gzip.then(|| MultiGzDecoder::new(Vec::new()));
        Self { incoming: response.into_body(), inflate, wire_bytes: 0, lease }
    }

    /// The next chunk; `None` at the end. Cancel safe.
    pub async fn next(&mut self) -> Result<Option<Bytes>, RequestError> {
        while let Some(frame) = self.incoming.frame().await {
            let Ok(piece) = frame.map_err(RequestError::Body)?.into_data() else { continue };
            self.wire_bytes += piece.len() as u64;
            let Some(inflate) = &mut self.inflate else { return Ok(Some(piece)) };
            let plain = inflated(inflate, &piece).map_err(RequestError::Inflate)?;
            if !plain.is_empty() {
                return Ok(Some(plain.into()));
            }
        }
        if let Some(lease) = self.lease.take() {
            lease.give_back();
        }
        let Some(inflate) = self.inflate.take() else { return Ok(None) };
        let rest = inflate.finish().map_err(RequestError::Inflate)?;
        Ok(Some(Bytes::from(rest)).filter(|rest| !rest.is_empty()))
    }

    /// Bytes that came over the wire so far.
    pub fn wire_bytes(&self) -> u64 {
        self.wire_bytes
    }

    /// Reads the whole body. Also returns its size on the wire.
    pub async fn all(mut self) -> Result<(Bytes, u64), RequestError> {
        let whole = self.gather(usize::MAX);
        let whole = tokio::time::timeout(ANSWER_LIMIT, whole).await;
        let whole = whole.map_err(|_| RequestError::Late(ANSWER_LIMIT))??;
        Ok((whole.freeze(), self.wire_bytes))
    }

    /// Reads until the body ends or at least `bytes` bytes have arrived.
    pub(super) async fn up_to(mut self, bytes: usize) -> Result<Bytes, RequestError> {
        let part = tokio::time::timeout(ANSWER_LIMIT, self.gather(bytes)).await;
        Ok(part.map_err(|_| RequestError::Late(ANSWER_LIMIT))??.freeze())
    }

    async fn gather(&mut self, bytes: usize) -> Result<BytesMut, RequestError> {
        let mut gathered = BytesMut::new();
        while gathered.len() < bytes {
            let Some(piece) = self.next().await? else { break };
            gathered.extend_from_slice(&piece);
        }
        Ok(gathered)
    }
}

/// Decompresses a chunk completely. A compressed WatchList is a series of gzip members and the next chunk may
/// take long to arrive, so no output may stay buffered in the decoder.
fn inflated(inflate: &mut MultiGzDecoder<Vec<u8>>, piece: &[u8]) -> std::io::Result<Vec<u8>> {
    inflate.write_all(piece)?;
    inflate.flush()?;
    Ok(std::mem::take(inflate.get_mut()))
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    #[test]
    fn each_gzip_member_is_decoded_as_soon_as_it_arrives() {
        let mut inflate = MultiGzDecoder::new(Vec::new());
        for (line, piece_bytes) in [("initial\n".repeat(20_000), 4_096), ("next\n".to_owned(), 3)] {
            let mut member = GzEncoder::new(Vec::new(), Compression::fast());
            member.write_all(line.as_bytes()).unwrap();
            let member = member.finish().unwrap();
            let pieces = member.chunks(piece_bytes).flat_map(|piece| inflated(&mut inflate, piece).unwrap());
            assert!(pieces.collect::<Vec<_>>() == line.as_bytes());
        }
    }
}
