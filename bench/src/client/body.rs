//! Streaming response bodies, with transparent gzip decompression.

use std::io;

use bytes::{Bytes, BytesMut};
use http::Response;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use super::gunzip::Gunzip;
use super::{PooledConnection, RESPONSE_TIMEOUT, RequestError, media_types};

/// A response body.
pub(crate) struct ResponseBody {
    incoming: Incoming,
    pub(crate) is_protobuf: bool,
    gunzip: Option<Gunzip>,
    wire_bytes: u64,
    pooled: Option<PooledConnection>,
}

impl ResponseBody {
    pub(super) fn new(response: Response<Incoming>, pooled: Option<PooledConnection>) -> Self {
        let encoding = response.headers().get(CONTENT_ENCODING);
        let is_gzip = encoding.is_some_and(|encoding| encoding.as_bytes() == b"gzip");
        let media_type = response.headers().get(CONTENT_TYPE);
        let is_protobuf =
            media_type.is_some_and(|value| value.as_bytes().starts_with(media_types::PROTOBUF.as_bytes()));
        Self {
            incoming: response.into_body(),
            is_protobuf,
            gunzip: is_gzip.then(Gunzip::default),
            wire_bytes: 0,
            pooled,
        }
    }

    /// The next chunk; `None` at the end. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, RequestError> {
        while let Some(frame) = self.incoming.frame().await {
            let Ok(chunk) = frame.map_err(RequestError::Body)?.into_data() else { continue };
            self.wire_bytes += chunk.len() as u64;
            let Some(gunzip) = &mut self.gunzip else { return Ok(Some(chunk)) };
            let plain = gunzip.push(&chunk).map_err(RequestError::Inflate)?;
            if !plain.is_empty() {
                return Ok(Some(plain.into()));
            }
        }
        if let Some(pooled) = self.pooled.take() {
            pooled.release();
        }
        if let Some(gunzip) = self.gunzip.take()
            && !gunzip.is_complete()
        {
            return Err(RequestError::Inflate(io::ErrorKind::UnexpectedEof.into()));
        }
        Ok(None)
    }

    /// Bytes that came over the wire so far.
    pub(crate) fn wire_bytes(&self) -> u64 {
        self.wire_bytes
    }

    /// Reads the whole body. Also returns its size on the wire.
    pub(crate) async fn read_to_end(mut self) -> Result<(Bytes, u64), RequestError> {
        Ok((self.up_to(usize::MAX).await?, self.wire_bytes))
    }

    /// Reads until the body ends or at least `bytes` bytes have arrived.
    pub(super) async fn up_to(&mut self, bytes: usize) -> Result<Bytes, RequestError> {
        let read = async {
            let mut buffer = BytesMut::new();
            while buffer.len() < bytes {
                let Some(chunk) = self.next().await? else { break };
                buffer.extend_from_slice(&chunk);
            }
            Ok(buffer.freeze())
        };
        tokio::time::timeout(RESPONSE_TIMEOUT, read)
            .await
            .map_err(|_| RequestError::Late(RESPONSE_TIMEOUT))?
    }
}
