//! Edits the metadata of a protobuf object: replaces the resourceVersion or removes an annotation. Both also
//! rewrite the length prefix of the metadata.

use super::METADATA;
use crate::object::Shift;
use crate::protobuf::{Field, Fields, Message, Value, push_open, varint_len};
use crate::scan::{ScanError, Span};

/// The field number of `resourceVersion` in `ObjectMeta`.
const RESOURCE_VERSION: u32 = 6;
/// The field number of the `annotations` map in `ObjectMeta`.
const ANNOTATIONS: u32 = 12;

/// An object whose resourceVersion was replaced.
#[derive(Default)]
pub(crate) struct Rewritten {
    /// The new bytes.
    pub(crate) bytes: Vec<u8>,
    /// The span of the new resourceVersion.
    pub(crate) digits: Span,
    /// How the spans of the old object move. Apply them in order.
    pub(crate) shifts: [Shift; 2],
}

/// The locations of an object's metadata and resourceVersion.
struct MetadataSpans {
    /// The whole metadata field, including its tag and length.
    field: Span,
    /// The metadata field's value.
    metadata: Span,
    /// The whole resourceVersion field, or an empty span at the end of the metadata if there is none.
    version: Span,
}

/// Copies an object with its resourceVersion set to `digits`. Returns `None` if it is malformed or has no
/// metadata.
pub(crate) fn with_resource_version(bytes: &[u8], digits: &str) -> Option<Rewritten> {
    let MetadataSpans { field, metadata, version } = MetadataSpans::of(bytes).ok().flatten()?;
    let version_bytes = 1 + varint_len(digits.len() as u64) + digits.len();
    let length = metadata.len() - version.len() + version_bytes;
    let mut new = Vec::with_capacity(bytes.len() - field.len() + 1 + varint_len(length as u64) + length);
    new.extend_from_slice(&bytes[..field.start as usize]);
    push_open(&mut new, METADATA, length);
    let metadata_shift = new.len() as i64 - i64::from(metadata.start);
    new.extend_from_slice(&bytes[metadata.start as usize..version.start as usize]);
    push_open(&mut new, RESOURCE_VERSION, digits.len());
    new.extend_from_slice(digits.as_bytes());
    let digits = Span::new(new.len() - digits.len(), new.len());
    new.extend_from_slice(&bytes[version.end as usize..]);
    let version_shift = version_bytes as i64 - version.len() as i64;
    Some(Rewritten {
        bytes: new,
        digits,
        shifts: [
            Shift { from: version.end, by: version_shift },
            Shift { from: metadata.start, by: metadata_shift },
        ],
    })
}

/// Copies an object without the annotation `key`. Returns `None` if it has no such annotation.
pub(crate) fn without_annotation(bytes: &[u8], key: &str) -> Result<Option<Vec<u8>>, ScanError> {
    let Some(MetadataSpans { field, metadata, .. }) = MetadataSpans::of(bytes)? else { return Ok(None) };
    let entry = Message::default().text(1, key).into_bytes();
    let mut kept = Vec::with_capacity(metadata.len());
    let mut has_annotation = false;
    for child in Fields::new(bytes)?.inside(metadata) {
        let child = child?;
        match child.value {
            Value::Bytes(span) if child.number == ANNOTATIONS && span.of(bytes).starts_with(&entry) => {
                has_annotation = true;
            }
            _ => kept.extend_from_slice(child.span.of(bytes)),
        }
    }
    let new = Message::default().bytes(METADATA, &kept).into_bytes();
    let before = &bytes[..field.start as usize];
    let after = &bytes[field.end as usize..];
    Ok(has_annotation.then(|| [before, &new, after].concat()))
}

impl MetadataSpans {
    fn of(bytes: &[u8]) -> Result<Option<Self>, ScanError> {
        let fields = Fields::new(bytes)?;
        let inside = fields.inside(Span::default());
        for field in fields {
            let Field { number: METADATA, value: Value::Bytes(metadata), span: field } = field? else {
                continue;
            };
            let mut version = Span { start: metadata.end, end: metadata.end };
            for child in inside.inside(metadata) {
                let child = child?;
                if child.number == RESOURCE_VERSION {
                    version = child.span;
                }
            }
            return Ok(Some(Self { field, metadata, version }));
        }
        Ok(None)
    }
}
