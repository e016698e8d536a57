//! Single-pass scanner for JSON objects. It extracts the name, namespace, UID, resourceVersion, labels and
//! selectable fields, with their byte offsets, without building a tree.
//!
//! The whole text is validated, so bytes that pass can be served unchanged. serde does not fit: it reports no
//! byte offsets, accepts invalid UTF-8 in skipped values, and rejects duplicate keys, where Go lets the last
//! one win.

mod cursor;
mod escape;
mod field_paths;
mod special;
#[cfg(test)]
mod tests;
mod walk;

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;

pub(crate) use cursor::Cursor;
pub(crate) use field_paths::FieldPathError;
pub(crate) use field_paths::FieldPaths;
pub(crate) use special::find_special;

/// A byte range in the scanned input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Span {
    /// The inclusive start offset.
    pub(crate) start: u32,
    /// The exclusive end offset.
    pub(crate) end: u32,
}

/// A scalar value and its location in the input.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Text<'a> {
    /// The raw bytes: a string without its quotes and still escaped, or a number or boolean as written.
    pub(crate) span: Span,
    /// The decoded value. Owned only if it differs from the raw bytes.
    pub value: Cow<'a, str>,
}

/// The result of a scan. A missing or `null` string has an empty value and an empty span.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScannedObject<'a> {
    /// `kind`.
    pub(crate) kind: Text<'a>,
    /// `apiVersion`.
    pub(crate) api_version: Text<'a>,
    /// The span of a leading `"kind":"…","apiVersion":"…",`, from the first quote through the comma. Empty
    /// unless the object starts with these keys in this order, which built-in list items and custom resources
    /// do not.
    pub(crate) type_meta: Span,
    /// The value of `metadata`, braces included.
    pub(crate) metadata: Span,
    /// `metadata.name`.
    pub name: Text<'a>,
    /// `metadata.namespace`.
    pub namespace: Text<'a>,
    /// `metadata.uid`.
    pub uid: Text<'a>,
    /// `metadata.resourceVersion`. The span excludes the quotes.
    pub resource_version: Text<'a>,
    /// `metadata.labels`, deduplicated and sorted bytewise by key.
    pub(crate) labels: Vec<(Text<'a>, Text<'a>)>,
    /// The requested fields, in the order of their paths. `None` if a field is missing, `null` or not a
    /// scalar.
    pub(crate) fields: Vec<Option<Text<'a>>>,
}

/// A malformed object. The type is kept small because every scan step returns it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScanError {
    /// The input is too long for 32-bit offsets.
    #[error("the input exceeds 4 GiB")]
    TooLong,
    /// The input has invalid UTF-8. In JSON, skipped values are checked too.
    #[error("invalid UTF-8 at offset {at}")]
    NotUtf8 {
        /// The offset of the first invalid byte.
        at: u32,
    },
    /// The input ends inside a value.
    #[error("unexpected end of input")]
    UnexpectedEnd,
    /// A syntax error, including a control character in a string.
    #[error("unexpected byte at offset {at}")]
    Unexpected {
        /// The offset of the byte.
        at: u32,
    },
    /// An invalid escape sequence.
    #[error("invalid escape sequence at offset {at}")]
    BadEscape {
        /// The offset of the backslash.
        at: u32,
    },
    /// The nesting exceeds Go's depth limit.
    #[error("nesting too deep at offset {at}")]
    TooDeep {
        /// The offset of the brace or bracket.
        at: u32,
    },
    /// A standard field has the wrong type.
    #[error("{0} has the wrong type")]
    WrongType(Part),
}

/// A standard field of API objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// `kind`.
    Kind,
    /// `apiVersion`.
    ApiVersion,
    /// `metadata`.
    Metadata,
    /// `metadata.name`.
    Name,
    /// `metadata.namespace`.
    Namespace,
    /// `metadata.uid`.
    Uid,
    /// `metadata.resourceVersion`.
    ResourceVersion,
    /// `metadata.labels`, or one label's value.
    Labels,
}

/// Scans and validates one JSON object. Only whitespace may surround it.
pub(crate) fn scan<'a>(bytes: &'a [u8], fields: &FieldPaths) -> Result<ScannedObject<'a>, ScanError> {
    walk::JsonScanner::new(Cursor::new(bytes)?, fields).run()
}

/// Extracts only the name, namespace, UID and resourceVersion, then stops. The bytes must already have passed
/// [`scan`] and must not repeat those keys, which kube-apiserver never does.
pub(crate) fn identify(bytes: &[u8]) -> Result<ScannedObject<'_>, ScanError> {
    walk::JsonScanner::new(Cursor::new(bytes)?, &FieldPaths::default()).identify()
}

impl Span {
    /// The span `start..end`. Both offsets must be below 4 GiB.
    pub(crate) fn new(start: usize, end: usize) -> Self {
        Self { start: start as u32, end: end as u32 }
    }

    /// The span as a range, for slicing.
    pub(crate) fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }

    /// The length in bytes.
    pub(crate) fn len(self) -> usize {
        self.range().len()
    }

    /// Whether the span is empty, as it is for a missing value.
    pub(crate) fn is_empty(self) -> bool {
        self.start == self.end
    }

    /// Slices `bytes`. Returns an empty slice if the span is out of bounds.
    pub fn of(self, bytes: &[u8]) -> &[u8] {
        bytes.get(self.range()).unwrap_or_default()
    }
}

impl Text<'_> {
    /// Whether the value is empty or missing.
    pub(crate) fn is_empty(&self) -> bool {
        self.value.is_empty()
    }

    /// Whether the value equals the span's bytes, with no decoding.
    pub(crate) fn is_verbatim(&self) -> bool {
        matches!(self.value, Cow::Borrowed(_))
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kind => "kind",
            Self::ApiVersion => "apiVersion",
            Self::Metadata => "metadata",
            Self::Name => "metadata.name",
            Self::Namespace => "metadata.namespace",
            Self::Uid => "metadata.uid",
            Self::ResourceVersion => "metadata.resourceVersion",
            Self::Labels => "metadata.labels",
        })
    }
}

impl ScannedObject<'_> {
    /// Sorts the labels by key and keeps the last of any duplicates.
    pub(crate) fn sort_labels(&mut self) {
        self.labels.reverse();
        self.labels.sort_by(|(a, _), (b, _)| a.value.cmp(&b.value));
        self.labels.dedup_by(|(a, _), (b, _)| a.value == b.value);
    }
}
