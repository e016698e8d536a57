//! A cached object: upstream's bytes in their own allocation, plus the values that selectors need.
//!
//! The bytes are stored as in an item of upstream's list: without `kind` and `apiVersion` for built-in kinds,
//! with them for custom resources. Objects are immutable. Changes for a particular client are applied when
//! the response is written.
//!
//! Objects are not decoded, because decoded objects take several times their wire size, and converting them
//! needs every schema and loses unknown fields.

mod controller;
pub(crate) mod entry;
pub mod list_reader;
pub(crate) mod message;
mod schema;
pub mod watch_frame;
pub mod watch_line;

use std::borrow::Borrow;
use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::hash::fnv1a64;
use crate::resource_version::{NotAResourceVersion, ResourceVersion};
use crate::scan::{ScanError, Span, Text};
use crate::slot::Slot;
use message::Rewritten;
pub use schema::{ObjectSchema, SchemaError};

/// `namespace/name`, or `name` for cluster-scoped objects. Ordered bytewise, like kube-apiserver's storage
/// keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKey(Arc<str>);

/// One version of one object.
#[derive(Clone, Debug)]
pub struct Object {
    bytes: Bytes,
    key: ObjectKey,
    rv: ResourceVersion,
    uid_hash: u64,
    namespace_hash: u64,
    /// Computed on first use, because few mirrors are ever read by controller.
    controller_hash: OnceLock<u64>,
    /// The digest of `bytes`, computed when a compressed list first needs it.
    digest: OnceLock<u64>,
    uid: Span,
    rv_digits: Span,
    labels: Box<[(Span, Span)]>,
    fields: Box<[FieldContent]>,
}

/// An error from [`Object::parse`].
#[derive(Debug, thiserror::Error)]
pub enum ObjectError {
    /// The bytes are not a well-formed object.
    #[error("malformed object")]
    Scan(#[from] ScanError),
    /// `metadata.name` is missing or empty.
    #[error("the object has no name")]
    NoName,
    /// `metadata.resourceVersion` is not a number.
    #[error("object {key} has the invalid resourceVersion {text:?}")]
    Version {
        /// The object's key.
        key: ObjectKey,
        /// The invalid value.
        text: String,
        /// The parse error.
        #[source]
        source: NotAResourceVersion,
    },
}

/// The value of a selectable field: a span of the object's bytes, or a decoded copy if the bytes differ from
/// the value.
#[derive(Clone, Debug)]
enum FieldContent {
    Absent,
    At(Span),
    Decoded(Box<str>),
}

impl ObjectKey {
    /// Builds a key. An empty namespace means cluster-scoped.
    pub fn new(namespace: &str, name: &str) -> Self {
        if namespace.is_empty() { Self(name.into()) } else { Self([namespace, "/", name].concat().into()) }
    }

    /// Parses the output of [`Self::as_str`]. Returns `None` for an empty segment or more than two segments.
    pub fn parse(text: &str) -> Option<Self> {
        let is_key = text.splitn(3, '/').count() < 3 && !text.split('/').any(str::is_empty);
        is_key.then(|| Self(text.into()))
    }

    /// The key as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The namespace, or empty for a cluster-scoped object.
    pub fn namespace(&self) -> &str {
        self.0.split_once('/').map_or("", |(namespace, _)| namespace)
    }

    /// The name.
    pub fn name(&self) -> &str {
        self.0.split_once('/').map_or(&self.0, |(_, name)| name)
    }
}

impl Borrow<str> for ObjectKey {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Object {
    /// Parses and copies an object from an upstream list or watch event.
    pub fn parse(raw: &[u8], schema: &ObjectSchema) -> Result<Self, ObjectError> {
        Self::parse_with(raw, schema, |type_meta| without(raw, type_meta))
    }

    /// Like [`Self::parse`], but shares bytes that are already in their stored form. The object then keeps
    /// their whole buffer alive, which [`Self::size`] does not count, so it suits only forwarding.
    pub fn parse_shared(raw: &Bytes, schema: &ObjectSchema) -> Result<Self, ObjectError> {
        let stored =
            |type_meta: Span| if type_meta.is_empty() { raw.clone() } else { without(raw, type_meta) };
        Self::parse_with(raw, schema, stored)
    }

    /// Parses `raw`. `stored` returns it without the given span, which holds `kind` and `apiVersion`.
    fn parse_with(
        raw: &[u8],
        schema: &ObjectSchema,
        stored: impl FnOnce(Span) -> Bytes,
    ) -> Result<Self, ObjectError> {
        let scanned = schema.scan(raw)?;
        if scanned.name.is_empty() {
            return Err(ObjectError::NoName);
        }
        let key = ObjectKey::new(&scanned.namespace.value, &scanned.name.value);
        let digits = &scanned.resource_version;
        let rv = digits.value.parse().map_err(|source| ObjectError::Version {
            key: key.clone(),
            text: digits.value.to_string(),
            source,
        })?;
        let cut = scanned.type_meta;
        let shift = Shift { from: cut.end, by: -(cut.len() as i64) };
        Ok(Self {
            bytes: stored(cut),
            rv,
            uid_hash: fnv1a64(scanned.uid.value.as_bytes()),
            namespace_hash: fnv1a64(key.namespace().as_bytes()),
            controller_hash: OnceLock::new(),
            digest: OnceLock::new(),
            uid: shift.apply(scanned.uid.span),
            rv_digits: shift.apply(digits.span),
            labels: scanned.labels.iter().map(|(k, v)| (shift.apply(k.span), shift.apply(v.span))).collect(),
            fields: scanned
                .fields
                .iter()
                .map(|text| FieldContent::of(text.as_ref()).shifted(|span| shift.apply(*span)))
                .collect(),
            key,
        })
    }

    /// The stored bytes.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The key.
    pub fn key(&self) -> &ObjectKey {
        &self.key
    }

    /// `metadata.resourceVersion`.
    pub fn rv(&self) -> ResourceVersion {
        self.rv
    }

    /// `metadata.uid`.
    pub fn uid(&self) -> &str {
        self.text(self.uid)
    }

    /// The hash of the UID, which determines the object's shard.
    pub fn uid_hash(&self) -> u64 {
        self.uid_hash
    }

    /// The hash of the namespace, or of the empty string for a cluster-scoped object.
    pub fn namespace_hash(&self) -> u64 {
        self.namespace_hash
    }

    /// The hash of the controlling owner's UID, or of the object's own if it has no controller.
    pub(crate) fn controller_hash(&self) -> u64 {
        *self.controller_hash.get_or_init(|| {
            let hash = match self.is_json() {
                true => controller::in_json(&self.bytes).map(|uid| fnv1a64(uid.as_bytes())),
                false => controller::in_protobuf(&self.bytes).map(fnv1a64),
            };
            hash.unwrap_or(self.uid_hash)
        })
    }

    /// The slot that the object belongs to.
    pub fn slot(&self) -> Slot {
        Slot::of(self.uid_hash)
    }

    /// The value of a label.
    pub fn label(&self, key: &str) -> Option<&str> {
        // Compare bytes to skip UTF-8 validation: most keys do not match.
        let has_key = |(k, _): &&(Span, Span)| k.of(&self.bytes) == key.as_bytes();
        self.labels.iter().find(has_key).map(|(_, value)| self.text(*value))
    }

    /// The key and value of each label.
    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.labels.iter().map(|(key, value)| (self.text(*key), self.text(*value)))
    }

    /// The value of the selectable field at `index`, or empty if the object does not have it. In protobuf it need
    /// not be UTF-8, since Go does not check its strings.
    pub fn field(&self, index: usize) -> &[u8] {
        match self.fields.get(index) {
            None | Some(FieldContent::Absent) => b"",
            Some(FieldContent::At(span)) => span.of(&self.bytes),
            Some(FieldContent::Decoded(text)) => text.as_bytes(),
        }
    }

    /// The value of each selectable field, in the order of the resource's field table.
    pub fn fields(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.fields.len()).map(|index| self.field(index))
    }

    /// A copy with a different resourceVersion. A watch sends it as `DELETED` when the object stops matching
    /// its selector.
    #[must_use]
    pub fn with_rv(&self, rv: ResourceVersion) -> Self {
        let digits = rv.to_string();
        let Rewritten { bytes, digits, shifts } = match self.is_json() {
            true => self.with_json_digits(&digits),
            // Cannot fail: a stored object has metadata.
            false => message::with_resource_version(&self.bytes, &digits).unwrap_or_default(),
        };
        let shifted = |span: &Span| shifts.iter().fold(*span, |span, shift| shift.apply(span));
        Self {
            bytes: bytes.into(),
            key: self.key.clone(),
            rv,
            uid_hash: self.uid_hash,
            namespace_hash: self.namespace_hash,
            controller_hash: self.controller_hash.clone(),
            digest: OnceLock::new(),
            uid: shifted(&self.uid),
            rv_digits: digits,
            labels: self.labels.iter().map(|(k, v)| (shifted(k), shifted(v))).collect(),
            fields: self.fields.iter().map(|field| field.shifted(shifted)).collect(),
        }
    }

    /// Whether the bytes are JSON, as opposed to protobuf. No protobuf object starts with `{`, which would be
    /// a group tag.
    fn is_json(&self) -> bool {
        self.bytes.first() == Some(&b'{')
    }

    fn with_json_digits(&self, digits: &str) -> Rewritten {
        let Span { start, end } = self.rv_digits;
        let head = &self.bytes[..start as usize];
        let tail = &self.bytes[end as usize..];
        Rewritten {
            bytes: [head, digits.as_bytes(), tail].concat(),
            digits: Span { start, end: start + digits.len() as u32 },
            shifts: [Shift { from: end, by: digits.len() as i64 - i64::from(end - start) }, Shift::default()],
        }
    }

    /// The bytes that the object counts for in memory accounting: the struct, its content, key and span
    /// tables.
    pub fn size(&self) -> usize {
        size_of::<Self>()
            + self.bytes.len()
            + self.key.0.len()
            + self.labels.len() * size_of::<(Span, Span)>()
            + self.fields.len() * size_of::<FieldContent>()
    }

    fn text(&self, span: Span) -> &str {
        std::str::from_utf8(span.of(&self.bytes)).unwrap_or_default()
    }
}

/// A copy of `raw` without a span, in a single allocation.
fn without(raw: &[u8], cut: Span) -> Bytes {
    [&raw[..cut.start as usize], &raw[cut.end as usize..]].concat().into()
}

impl FieldContent {
    /// Maps a missing or empty value to `Absent`. Upstream omits `false` and 0, and `FieldTable` resolves
    /// selector terms to match that.
    fn of(text: Option<&Text<'_>>) -> Self {
        match text.filter(|text| !text.is_empty()) {
            None => Self::Absent,
            Some(text) if text.is_verbatim() && !text.span.is_empty() => Self::At(text.span),
            Some(text) => Self::Decoded(text.value.as_ref().into()),
        }
    }

    fn shifted(&self, to: impl Fn(&Span) -> Span) -> Self {
        match self {
            Self::Absent => Self::Absent,
            Self::At(span) => Self::At(to(span)),
            Self::Decoded(text) => Self::Decoded(text.clone()),
        }
    }
}

/// Adjusts the spans that follow a replaced byte range.
#[derive(Default)]
pub(crate) struct Shift {
    from: u32,
    by: i64,
}

impl Shift {
    fn apply(&self, span: Span) -> Span {
        if span.start < self.from {
            return span;
        }
        let shifted = |at: u32| (i64::from(at) + self.by) as u32;
        Span { start: shifted(span.start), end: shifted(span.end) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_round_trips_and_rejects_malformed_text() {
        for key in [ObjectKey::new("default", "web-0"), ObjectKey::new("", "system:node")] {
            assert_eq!(ObjectKey::parse(key.as_str()), Some(key));
        }
        for text in ["", "/", "a/", "/a", "a/b/c", "a//b"] {
            assert_eq!(ObjectKey::parse(text), None, "{text:?}");
        }
    }
}
