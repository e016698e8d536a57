//! Parses a protobuf watch event: a four-byte length, then a bare `WatchEvent` whose object has its own
//! `runtime.Unknown` envelope.

use super::watch_line::WatchKind;
use crate::protobuf::{Field, Fields, MAGIC, Value};
use crate::scan::{ScanError, Span};

/// The size of the big-endian length prefix.
const LENGTH_BYTES: usize = 4;

/// A parsed protobuf watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchFrame {
    /// The event type.
    pub kind: WatchKind,
    /// The span of the object's message within the frame.
    pub(crate) object: Span,
}

/// A malformed protobuf watch event.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchFrameError {
    /// The frame is not valid protobuf.
    #[error("malformed watch event")]
    Syntax(#[from] ScanError),
    /// `type` is missing or unknown.
    #[error("the watch event has a missing or unknown type")]
    UnknownType,
    /// `object` is missing or has no envelope.
    #[error("the watch event has no object")]
    NoObject,
}

impl WatchFrame {
    /// The length of the first frame in `bytes`, including its prefix. Returns `None` if the prefix is
    /// incomplete.
    pub fn length(bytes: &[u8]) -> Option<usize> {
        let length = bytes.first_chunk::<LENGTH_BYTES>()?;
        usize::try_from(u32::from_be_bytes(*length)).ok()?.checked_add(LENGTH_BYTES)
    }

    /// Parses a complete frame, including its length prefix.
    pub fn parse(frame: &[u8]) -> Result<Self, WatchFrameError> {
        let all = Fields::new(frame)?;
        let mut kind = None;
        let mut raw = None;
        for field in all.inside(Span::new(LENGTH_BYTES.min(frame.len()), frame.len())) {
            match field? {
                Field { number: 1, value: Value::Bytes(span), .. } => {
                    kind = std::str::from_utf8(span.of(frame)).ok().and_then(WatchKind::parse);
                }
                Field { number: 2, value: Value::Bytes(span), .. } => raw = bytes_in(&all, span, 1)?,
                _ => {}
            }
        }
        let envelope = raw.filter(|raw| raw.of(frame).starts_with(MAGIC));
        let Some(Span { start, end }) = envelope else { return Err(WatchFrameError::NoObject) };
        let object = bytes_in(&all, Span { start: start + MAGIC.len() as u32, end }, 2)?;
        let kind = kind.ok_or(WatchFrameError::UnknownType)?;
        Ok(Self { kind, object: object.ok_or(WatchFrameError::NoObject)? })
    }

    /// Slices the object out of the frame that was parsed.
    pub fn object_of(self, frame: &[u8]) -> &[u8] {
        self.object.of(frame)
    }
}

/// The value of the last length-delimited field with this number in `message`.
fn bytes_in(all: &Fields<'_>, message: Span, number: u32) -> Result<Option<Span>, ScanError> {
    let mut found = None;
    for field in all.inside(message) {
        match field? {
            Field { number: actual, value: Value::Bytes(span), .. } if actual == number => found = Some(span),
            _ => {}
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A ConfigMap bookmark as kube-apiserver sends it.
    const BOOKMARK: &[u8] =
        b"\0\0\0\x40\x0a\x08BOOKMARK\x12\x34\x0a\x32k8s\0\x0a\x0f\x0a\x02v1\x12\x09ConfigMap\
        \x12\x17\x0a\x15\x0a\0\x12\0\x1a\0\"\0*\0\x32\x0512345\x38\0\x42\0\x1a\0\"\0";

    #[test]
    fn parses_a_bookmark_frame() {
        assert_eq!(WatchFrame::length(BOOKMARK), Some(BOOKMARK.len()));
        let frame = WatchFrame::parse(BOOKMARK).unwrap();
        let object = b"\x0a\x15\x0a\0\x12\0\x1a\0\"\0*\0\x32\x0512345\x38\0\x42\0";
        assert_eq!((frame.kind, frame.object_of(BOOKMARK)), (WatchKind::Bookmark, &object[..]));
        assert_eq!(WatchFrame::length(&BOOKMARK[..3]), None);
    }

    #[test]
    fn rejects_malformed_frames() {
        let error_of = |bytes: &[u8]| WatchFrame::parse(bytes).unwrap_err();
        assert_eq!(error_of(b"\0\0\0\x02\x0a\0"), WatchFrameError::NoObject);
        assert_eq!(error_of(b""), WatchFrameError::NoObject);
        let unknown =
            BOOKMARK.iter().map(|byte| if *byte == b'B' { b'C' } else { *byte }).collect::<Vec<_>>();
        assert_eq!(error_of(&unknown), WatchFrameError::UnknownType);
        let bare = BOOKMARK.iter().map(|byte| if *byte == b'8' { b'9' } else { *byte }).collect::<Vec<_>>();
        assert_eq!(error_of(&bare), WatchFrameError::NoObject);
        for length in 5..BOOKMARK.len() {
            assert!(WatchFrame::parse(&BOOKMARK[..length]).is_err(), "{length}");
        }
    }
}
