//! Splits a watch stream into events, in JSON or protobuf.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message;
use serde::Deserialize;
use weir_core::ResourceVersion;
use weir_core::mirror::Format;
use weir_core::object::watch_frame::WatchFrame;
use weir_core::object::watch_line::{WatchKind, WatchLine};
use weir_core::resource_version::NotAResourceVersion;

use super::WatchError;
use crate::feed::request::MAX_RETRY_AFTER;

/// A buffer of received watch bytes that have not been decoded yet.
#[derive(Debug)]
pub(crate) struct EventBuffer {
    format: Format,
    bytes: BytesMut,
    /// The number of bytes already searched for a newline.
    searched: usize,
}

/// A sequence of complete events.
#[derive(Debug)]
pub(crate) struct EventBatch {
    format: Format,
    bytes: Bytes,
}

/// The reason why a BOOKMARK event, an ERROR event or a row cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UnreadableEvent {
    /// Invalid JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// Invalid protobuf.
    #[error(transparent)]
    Protobuf(#[from] prost::DecodeError),
    /// A bookmark without a valid resourceVersion.
    #[error("invalid resourceVersion in a bookmark")]
    Version(#[from] NotAResourceVersion),
}

/// The fields of `meta.v1.Status` that are needed, in JSON or protobuf.
#[derive(Clone, PartialEq, Deserialize, Message)]
#[serde(default)]
struct ErrorStatus {
    #[prost(string, tag = "3")]
    message: String,
    #[prost(message, optional, tag = "5")]
    details: Option<ErrorDetails>,
    #[prost(int32, tag = "6")]
    code: i32,
}

#[derive(Clone, PartialEq, Deserialize, Message)]
#[serde(default, rename_all = "camelCase")]
struct ErrorDetails {
    #[prost(int32, tag = "5")]
    retry_after_seconds: i32,
}

/// The fields of a bookmark's object that are needed.
#[derive(Clone, PartialEq, Deserialize, Message)]
struct Bookmark {
    #[prost(message, required, tag = "1")]
    metadata: Metadata,
}

#[derive(Clone, PartialEq, Deserialize, Message)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    #[prost(string, tag = "6")]
    resource_version: String,
}

impl EventBuffer {
    /// Creates an empty buffer.
    pub(crate) fn new(format: Format) -> Self {
        Self { format, bytes: BytesMut::new(), searched: 0 }
    }

    /// Appends received bytes.
    pub(crate) fn push(&mut self, data: &[u8]) {
        self.bytes.extend_from_slice(data);
    }

    /// The number of buffered bytes.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Takes all complete events; `None` if there are none.
    pub(crate) fn take(&mut self) -> Option<EventBatch> {
        let end = match self.format {
            Format::Json => {
                let new = &self.bytes[self.searched..];
                memchr::memrchr(b'\n', new).map_or(0, |at| self.searched + at + 1)
            }
            Format::Protobuf => end_of_frames(&self.bytes),
        };
        self.searched = self.bytes.len() - end;
        if end == 0 {
            return None;
        }
        let events = EventBatch { format: self.format, bytes: self.bytes.split_to(end).freeze() };
        if self.bytes.is_empty() {
            // Release the allocation, which may be large.
            self.bytes = BytesMut::new();
        }
        Some(events)
    }
}

impl EventBatch {
    /// Yields each event's type and object bytes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Result<(WatchKind, &[u8]), WatchError>> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || {
            loop {
                if rest.is_empty() {
                    return None;
                }
                let (event, remainder) = rest.split_at(self.first_event_length(rest));
                rest = remainder;
                if !event.trim_ascii().is_empty() {
                    return Some(self.parse_event(event));
                }
            }
        })
    }

    /// The revision of a bookmark's object.
    pub(crate) fn bookmark_revision(&self, object: &[u8]) -> Result<ResourceVersion, WatchError> {
        let read = || -> Result<ResourceVersion, UnreadableEvent> {
            let bookmark = match self.format {
                Format::Json => serde_json::from_slice::<Bookmark>(object)?,
                Format::Protobuf => Bookmark::decode(object)?,
            };
            Ok(bookmark.metadata.resource_version.parse()?)
        };
        read().map_err(WatchError::Unreadable)
    }

    /// Converts the Status of an ERROR event to an error.
    pub(crate) fn status_error(&self, object: &[u8]) -> WatchError {
        let read = || -> Result<ErrorStatus, UnreadableEvent> {
            Ok(match self.format {
                Format::Json => serde_json::from_slice(object)?,
                Format::Protobuf => ErrorStatus::decode(object)?,
            })
        };
        match read() {
            Ok(ErrorStatus { code, message, details }) => {
                let seconds = details.map_or_default(|details| details.retry_after_seconds);
                let retry_after =
                    Duration::from_secs(u64::try_from(seconds).unwrap_or_default()).min(MAX_RETRY_AFTER);
                WatchError::Ended { code: u16::try_from(code).unwrap_or_default(), message, retry_after }
            }
            Err(unreadable) => WatchError::Unreadable(unreadable),
        }
    }

    fn first_event_length(&self, rest: &[u8]) -> usize {
        let length = match self.format {
            Format::Json => memchr::memchr(b'\n', rest).map(|at| at + 1),
            Format::Protobuf => WatchFrame::length(rest),
        };
        length.filter(|length| *length <= rest.len()).unwrap_or(rest.len())
    }

    fn parse_event<'a>(&self, event: &'a [u8]) -> Result<(WatchKind, &'a [u8]), WatchError> {
        Ok(match self.format {
            Format::Json => {
                let line = WatchLine::parse(event)?;
                (line.kind, line.object_of(event))
            }
            Format::Protobuf => {
                let frame = WatchFrame::parse(event)?;
                (frame.kind, frame.object_of(event))
            }
        })
    }
}

/// The offset of the end of the last complete frame.
fn end_of_frames(bytes: &[u8]) -> usize {
    let mut end = 0;
    while let Some(length) = WatchFrame::length(&bytes[end..]).filter(|length| *length <= bytes.len() - end) {
        end += length;
    }
    end
}

#[cfg(test)]
mod tests {
    use weir_core::protobuf::Message as Proto;

    use super::*;

    /// A ConfigMap bookmark as kube-apiserver sends it.
    const BOOKMARK: &[u8] =
        b"\0\0\0\x40\x0a\x08BOOKMARK\x12\x34\x0a\x32k8s\0\x0a\x0f\x0a\x02v1\x12\x09ConfigMap\
        \x12\x17\x0a\x15\x0a\0\x12\0\x1a\0\"\0*\0\x32\x0512345\x38\0\x42\0\x1a\0\"\0";

    fn take_events(format: Format, bytes: &[u8]) -> (Option<EventBatch>, usize) {
        let mut buffer = EventBuffer::new(format);
        buffer.push(bytes);
        (buffer.take(), buffer.len())
    }

    #[test]
    fn complete_events_are_taken_and_the_rest_stays_buffered() {
        let line =
            &b"{\"type\":\"BOOKMARK\",\"object\":{\"metadata\":{\"resourceVersion\":\"12345\"}}}\n"[..];
        for (encoding, event) in [(Format::Json, line), (Format::Protobuf, BOOKMARK)] {
            let stream = [event, event, &event[..event.len() - 1]].concat();
            let (events, left) = take_events(encoding, &stream);
            let events = events.unwrap();
            assert_eq!(left, event.len() - 1);
            let read = events.iter().map(|event| {
                let (kind, object) = event.unwrap();
                (kind, events.bookmark_revision(object).unwrap().get())
            });
            assert_eq!(read.collect::<Vec<_>>(), [(WatchKind::Bookmark, 12_345); 2]);
            for short in 0..event.len() {
                assert!(take_events(encoding, &event[..short]).0.is_none(), "{short}");
            }
        }
    }

    /// Upstream reports these errors inside the stream, after a 200.
    #[test]
    fn wr14_an_error_in_the_stream_ends_it_with_its_code_in_either_format() {
        let too_old = weir_core::Status::watch_too_old(ResourceVersion::new(3), ResourceVersion::new(5));
        let status_with = |code, reason| weir_core::Status::new(code, reason, "sent in the stream");
        for status in [
            too_old,
            status_with(429, "TooManyRequests"),
            status_with(500, "InternalError"),
            status_with(504, "Timeout"),
        ] {
            let frames = [
                (Format::Json, status.to_watch_line().into_bytes()),
                (Format::Protobuf, status.to_watch_frame()),
            ];
            for (format, bytes) in frames {
                let events = take_events(format, &bytes).0.unwrap();
                let (kind, object) = events.iter().next().unwrap().unwrap();
                assert_eq!(kind, WatchKind::Error);
                let error = events.status_error(object);
                assert!(matches!(error, WatchError::Ended { code, .. } if code == status.code), "{format:?}");
                assert_eq!(error.is_expired(), status.code == 410, "{format:?}");
            }
        }
    }

    /// One event is large, and the chunks end inside characters, escapes, length prefixes and events.
    #[test]
    fn en05_events_are_the_same_however_they_arrive() {
        let escapes = "\\ \" \n \u{e9}".to_owned();
        let texts = ["é\u{2028}\u{1f980}".to_owned(), escapes, "x".repeat(3 << 20), String::new()];
        let line = |text: &String| {
            let object =
                serde_json::json!({"type": "ADDED", "object": {"metadata": {"name": "a"}, "data": text}});
            format!("{object}\n").into_bytes()
        };
        let frame = |text: &String| {
            let unknown = Proto::default().nested(2, &Proto::default().text(2, text)).into_bytes();
            let raw = [weir_core::protobuf::MAGIC, &unknown].concat();
            let raw = Proto::default().bytes(1, &raw);
            let event = Proto::default().text(1, "ADDED").nested(2, &raw).into_bytes();
            [&(event.len() as u32).to_be_bytes()[..], &event].concat()
        };
        for (format, all) in [
            (Format::Json, texts.iter().flat_map(line).collect::<Vec<u8>>()),
            (Format::Protobuf, texts.iter().flat_map(frame).collect()),
        ] {
            let whole = decode_in_chunks(format, &all, all.len());
            assert_eq!(whole.len(), texts.len());
            for size in [1, 7, 1_460, 65_537] {
                assert!(decode_in_chunks(format, &all, size) == whole, "{format:?} in pieces of {size}");
            }
        }
    }

    /// Decodes the objects of a stream that arrives in chunks of `size` bytes.
    fn decode_in_chunks(format: Format, all: &[u8], size: usize) -> Vec<Vec<u8>> {
        let mut buffer = EventBuffer::new(format);
        let mut objects = Vec::new();
        for chunk in all.chunks(size) {
            buffer.push(chunk);
            if let Some(events) = buffer.take() {
                objects.extend(events.iter().map(|event| event.unwrap().1.to_vec()));
            }
        }
        objects
    }

    #[test]
    fn a_frame_that_is_not_an_event_is_rejected() {
        let events = take_events(Format::Protobuf, b"\0\0\0\x02\x0a\0").0.unwrap();
        assert!(matches!(events.iter().next(), Some(Err(WatchError::Frame(_)))));
        let empty = take_events(Format::Protobuf, b"\0\0\0\0").0.unwrap();
        assert!(matches!(empty.iter().next(), Some(Err(WatchError::Frame(_)))));
    }
}
