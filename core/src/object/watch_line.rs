//! Parses a JSON watch event: `{"type":"ADDED","object":{…}}`.
//!
//! The fast path recognizes kube-apiserver's exact layout by its prefix and suffix and does not look inside
//! the object, which is validated when it is scanned.

use crate::scan::{Cursor, ScanError, Span};

/// A parsed JSON watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchLine {
    /// The event type.
    pub kind: WatchKind,
    /// The span of the object within the line.
    pub(crate) object: Span,
}

/// The `type` of a watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WatchKind {
    /// The object is new to this watch.
    Added,
    /// The object changed.
    Modified,
    /// The object was deleted or stopped matching the watch's selectors.
    Deleted,
    /// A progress marker. The object has a resourceVersion but no name.
    Bookmark,
    /// The object is a `Status`, and the stream ends.
    Error,
}

/// A malformed JSON watch event.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchLineError {
    /// The line is not a JSON object.
    #[error("malformed watch event")]
    Syntax(#[from] ScanError),
    /// `type` is missing or unknown.
    #[error("the watch event has a missing or unknown type")]
    UnknownType,
    /// `object` is missing or is not an object.
    #[error("the watch event has no object")]
    NoObject,
}

const KINDS: [WatchKind; 5] =
    [WatchKind::Added, WatchKind::Modified, WatchKind::Deleted, WatchKind::Bookmark, WatchKind::Error];

impl WatchLine {
    /// Parses one line. Surrounding whitespace, including a trailing newline, is allowed.
    pub fn parse(line: &[u8]) -> Result<Self, WatchLineError> {
        if u32::try_from(line.len()).is_err() {
            return Err(ScanError::TooLong.into());
        }
        match Self::parse_compact(line) {
            Some(parsed) => Ok(parsed),
            None => Self::parse_any(line),
        }
    }

    /// Slices the object out of the line that was parsed.
    pub fn object_of(self, line: &[u8]) -> &[u8] {
        self.object.of(line)
    }

    /// The fast path: Go's struct order without whitespace.
    fn parse_compact(line: &[u8]) -> Option<Self> {
        let line = line.trim_ascii_end();
        let rest = line.strip_prefix(b"{\"type\":\"")?;
        let kind = KINDS.into_iter().find(|kind| rest.starts_with(kind.as_str().as_bytes()))?;
        let object = rest[kind.as_str().len()..].strip_prefix(b"\",\"object\":")?.strip_suffix(b"}")?;
        let is_object = object.starts_with(b"{") && object.ends_with(b"}");
        let end = line.len() - 1;
        is_object.then(|| Self { kind, object: Span::new(end - object.len(), end) })
    }

    /// The slow path: any key order, whitespace and unknown keys.
    fn parse_any(line: &[u8]) -> Result<Self, WatchLineError> {
        let mut cursor = Cursor::new(line)?;
        let mut kind = None;
        let mut object = None;
        let mut has_more = cursor.open_object()?;
        while has_more {
            let key = cursor.key()?;
            let key = cursor.text(key);
            let first = cursor.peek()?;
            let start = cursor.at();
            if key.value == "type" && first == b'"' {
                let text = cursor.string()?;
                kind = WatchKind::parse(&cursor.text(text).value);
            } else {
                cursor.skip_value()?;
                if key.value == "object" {
                    object = (first == b'{').then(|| Span::new(start, cursor.at()));
                }
            }
            has_more = cursor.more(b'}')?;
        }
        cursor.end()?;
        let kind = kind.ok_or(WatchLineError::UnknownType)?;
        Ok(Self { kind, object: object.ok_or(WatchLineError::NoObject)? })
    }
}

impl WatchKind {
    /// The event type as written on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
            Self::Bookmark => "BOOKMARK",
            Self::Error => "ERROR",
        }
    }

    /// Parses an event type, case-sensitively.
    pub(crate) fn parse(word: &str) -> Option<Self> {
        KINDS.into_iter().find(|kind| kind.as_str() == word)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parts(line: &str) -> Result<(WatchKind, &str), WatchLineError> {
        let parsed = WatchLine::parse(line.as_bytes())?;
        Ok((parsed.kind, std::str::from_utf8(parsed.object_of(line.as_bytes())).unwrap()))
    }

    #[test]
    fn parses_compact_events() {
        for kind in KINDS {
            let line = format!("{{\"type\":\"{}\",\"object\":{{\"a\":{{}}}}}}\n", kind.as_str());
            assert_eq!(parts(&line), Ok((kind, "{\"a\":{}}")));
        }
    }

    #[test]
    fn parses_events_with_other_layouts() {
        let line = " {\"object\" : {\"a\":\"}\"} , \"x\":[1], \"typ\\u0065\":\"DELETED\" } \r\n";
        assert_eq!(parts(line), Ok((WatchKind::Deleted, "{\"a\":\"}\"}")));
        let twice = "{\"type\":\"ADDED\",\"type\":\"MODIFIED\",\"object\":{},\"object\":{\"b\":1}}";
        assert_eq!(parts(twice), Ok((WatchKind::Modified, "{\"b\":1}")));
    }

    #[test]
    fn rejects_malformed_events() {
        assert_eq!(parts("{\"type\":\"PATCHED\",\"object\":{}}"), Err(WatchLineError::UnknownType));
        assert_eq!(parts("{\"type\":\"added\",\"object\":{}}"), Err(WatchLineError::UnknownType));
        assert_eq!(parts("{\"object\":{}}"), Err(WatchLineError::UnknownType));
        assert_eq!(parts("{\"type\":\"ADDED\"}"), Err(WatchLineError::NoObject));
        assert_eq!(parts("{\"type\":\"ADDED\",\"object\":null}"), Err(WatchLineError::NoObject));
        for cut in
            ["", "{", "{\"type\":\"ADDED\",\"object\":{\"a\":1", "{\"type\":\"ADDED\",\"object\":{\"a\":1}"]
        {
            assert_eq!(parts(cut), Err(ScanError::UnexpectedEnd.into()), "{cut}");
        }
    }

    proptest! {
        #[test]
        fn never_panics(line in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = WatchLine::parse(&line);
        }

        #[test]
        fn fast_and_slow_paths_agree(kind in proptest::sample::select(&KINDS[..]), value in "[a-z{}\\\\\"]{0,12}") {
            let object = serde_json::json!({ "k": value }).to_string();
            let line = format!("{{\"type\":\"{}\",\"object\":{object}}}", kind.as_str());
            prop_assert_eq!(WatchLine::parse_compact(line.as_bytes()), WatchLine::parse_any(line.as_bytes()).ok());
            prop_assert_eq!(parts(&line), Ok((kind, object.as_str())));
        }
    }
}
