//! Scans a protobuf object for the values that [`scan`](crate::scan) extracts from JSON.
//!
//! No schema is needed: every object has its metadata in field 1, and the table of selectable fields gives
//! the field numbers of the rest. Other fields are skipped by length.

mod number_paths;
mod rewrite;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

pub(crate) use number_paths::NumberPaths;
pub(crate) use rewrite::{Rewritten, with_resource_version, without_annotation};

use crate::protobuf::{Fields, Value};
use crate::scan::{Part, ScanError, ScannedObject, Span, Text};
use crate::selector::FieldValue;
use number_paths::NumberNode;

/// The field number of `metadata` in every object.
const METADATA: u32 = 1;

/// Scans one object. `bytes` is the bare message, without an envelope.
pub(crate) fn scan<'a>(bytes: &'a [u8], paths: &NumberPaths) -> Result<ScannedObject<'a>, ScanError> {
    let found = ScannedObject { fields: vec![None; paths.len()], ..ScannedObject::default() };
    let mut scanner = ProtobufScanner { bytes, found, reads_labels: true };
    scanner.object(Fields::new(bytes)?, paths.root())?;
    scanner.found.sort_labels();
    Ok(scanner.found)
}

/// Like [`scan`], but extracts only the name, namespace, UID and resourceVersion.
pub(crate) fn identify(bytes: &[u8]) -> Result<ScannedObject<'_>, ScanError> {
    let mut scanner = ProtobufScanner { bytes, found: ScannedObject::default(), reads_labels: false };
    scanner.object(Fields::new(bytes)?, NumberPaths::default().root())?;
    Ok(scanner.found)
}

/// The state of one scan.
struct ProtobufScanner<'a> {
    bytes: &'a [u8],
    found: ScannedObject<'a>,
    reads_labels: bool,
}

impl<'a> ProtobufScanner<'a> {
    fn object(&mut self, fields: Fields<'a>, root: &NumberNode) -> Result<(), ScanError> {
        let all = fields.inside(Span::default());
        let mut has_metadata = false;
        for field in fields {
            let field = field?;
            self.visit_field(&all, root, field.number, field.value)?;
            if field.number != METADATA {
                continue;
            }
            let Value::Bytes(span) = field.value else { return Err(ScanError::WrongType(Part::Metadata)) };
            if std::mem::replace(&mut has_metadata, true) {
                // Protobuf would merge the two, which leaves no single place to rewrite the resourceVersion.
                return Err(ScanError::WrongType(Part::Metadata));
            }
            self.found.metadata = span;
            self.metadata(all.inside(span))?;
        }
        Ok(())
    }

    fn metadata(&mut self, fields: Fields<'a>) -> Result<(), ScanError> {
        for field in fields {
            let field = field?;
            let part = match field.number {
                1 => Part::Name,
                3 => Part::Namespace,
                5 => Part::Uid,
                6 => Part::ResourceVersion,
                11 if self.reads_labels => Part::Labels,
                _ => continue,
            };
            let Value::Bytes(span) = field.value else { return Err(ScanError::WrongType(part)) };
            match part {
                // Nothing validates the name of an Event. Its key is then the one that JSON has.
                Part::Name => {
                    self.found.name = Text { span, value: String::from_utf8_lossy(&self.bytes[span.range()]) }
                }
                Part::Namespace => self.found.namespace = self.text(span)?,
                Part::Uid => self.found.uid = self.text(span)?,
                Part::ResourceVersion => self.found.resource_version = self.text(span)?,
                _ => self.label(span)?,
            }
        }
        Ok(())
    }

    /// Reads one entry of the labels map.
    fn label(&mut self, entry: Span) -> Result<(), ScanError> {
        let mut label = (Text::default(), Text::default());
        for field in Fields::new(self.bytes)?.inside(entry) {
            let field = field?;
            let Value::Bytes(span) = field.value else { return Err(ScanError::WrongType(Part::Labels)) };
            match field.number {
                1 => label.0 = self.text(span)?,
                2 => label.1 = self.text(span)?,
                _ => {}
            }
        }
        self.found.labels.push(label);
        Ok(())
    }

    /// Descends into a field if a selectable field's path goes through it. The last occurrence of a field
    /// wins.
    fn visit_field(
        &mut self,
        all: &Fields<'a>,
        node: &NumberNode,
        number: u32,
        value: Value,
    ) -> Result<(), ScanError> {
        let Some(child) = node.child(number) else { return Ok(()) };
        self.record_value(child, value);
        let (true, Value::Bytes(span)) = (child.has_children(), value) else { return Ok(()) };
        for field in all.inside(span) {
            let field = field?;
            self.visit_field(all, child, field.number, field.value)?;
        }
        Ok(())
    }

    /// Records the value for the paths that end at `node`.
    fn record_value(&mut self, node: &NumberNode, value: Value) {
        for (path, format) in &node.ends {
            let text = match value {
                // An object keeps only the span, so any text can stand for bytes that are not UTF-8.
                Value::Bytes(span) => {
                    Some(self.text(span).unwrap_or(Text { span, value: Cow::Borrowed("\u{FFFD}") }))
                }
                Value::Varint(number) => number_text(number, *format),
                Value::Fixed => None,
            };
            self.found.fields[*path] = text;
        }
    }

    fn text(&self, span: Span) -> Result<Text<'a>, ScanError> {
        let bytes = &self.bytes[span.range()];
        let value = std::str::from_utf8(bytes)
            .map_err(|error| ScanError::NotUtf8 { at: span.start + error.valid_up_to() as u32 })?;
        Ok(Text { span, value: Cow::Borrowed(value) })
    }
}

/// Formats a varint as it appears in upstream's JSON, or returns `None` if the JSON omits it.
fn number_text<'a>(number: u64, format: FieldValue) -> Option<Text<'a>> {
    let value = match (format, number) {
        (FieldValue::Boolean | FieldValue::NonZero, 0) => return None,
        (FieldValue::Boolean, _) => Cow::Borrowed("true"),
        // A negative int32 is sign-extended to 64 bits on the wire.
        (FieldValue::Written | FieldValue::NonZero, number) => Cow::Owned((number as i64).to_string()),
    };
    Some(Text { span: Span::default(), value })
}
