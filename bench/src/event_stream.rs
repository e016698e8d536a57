//! Reads the events of a watch response: lines of JSON, or protobuf messages with a length before each.

use std::sync::Arc;

use bytes::{Buf as _, Bytes, BytesMut};
use http::{Method, StatusCode};

use crate::client::{RequestError, ResponseBody};
use crate::decode::{Event, EventCache, EventKind, Frame, Status, protobuf_frame};
use crate::run::ReadError;

/// The events of one response.
pub(crate) struct EventStream {
    body: ResponseBody,
    buffer: BytesMut,
    /// The wire bytes that earlier events account for.
    attributed: u64,
}

/// An event and its size.
pub(crate) struct SizedEvent {
    pub(crate) event: Arc<Event>,
    pub(crate) bytes: u64,
    /// The bytes that arrived since the previous event.
    pub(crate) wire_bytes: u64,
}

impl EventStream {
    pub(crate) fn new(body: ResponseBody) -> Self {
        Self { body, buffer: BytesMut::new(), attributed: 0 }
    }

    /// The next event; `None` at the end. A partial last event is discarded.
    pub(crate) async fn next(&mut self, cache: &EventCache) -> Result<Option<SizedEvent>, ReadError> {
        loop {
            let buffered = self.buffer.len();
            if let Some(message) = self.split() {
                let wire_bytes = self.body.wire_bytes() - self.attributed;
                self.attributed += wire_bytes;
                let bytes = (buffered - self.buffer.len()) as u64;
                return Ok(Some(SizedEvent { event: self.decode(&message, cache)?, bytes, wire_bytes }));
            }
            if buffered == 0 {
                // An idle watch keeps no buffer.
                self.buffer = BytesMut::new();
            }
            let Some(chunk) = self.body.next().await? else { return Ok(None) };
            self.buffer.extend_from_slice(&chunk);
        }
    }

    fn split(&mut self) -> Option<Bytes> {
        if !self.body.is_protobuf {
            let end = memchr::memchr(b'\n', &self.buffer)?;
            return Some(self.buffer.split_to(end + 1).freeze());
        }
        let (prefix, rest) = self.buffer.split_first_chunk()?;
        let length = rest.get(..u32::from_be_bytes(*prefix) as usize)?.len();
        self.buffer.advance(size_of::<u32>());
        Some(self.buffer.split_to(length).freeze())
    }

    fn decode(&self, message: &Bytes, cache: &EventCache) -> Result<Arc<Event>, ReadError> {
        let frame = if self.body.is_protobuf {
            protobuf_frame(message)?
        } else {
            let event = cache.read(message)?;
            let EventKind::Error(_) = event.kind else { return Ok(event) };
            Frame::from_json(message)?
        };
        match frame {
            Frame::Event(event) => Ok(cache.attribute(event)),
            Frame::Error(Status { code, message }) => {
                let status = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
                Err(RequestError::Refused {
                    method: Method::GET,
                    path: "of a watch".to_owned(),
                    status,
                    message,
                }
                .into())
            }
        }
    }
}
