//! Streaming parser for protobuf lists. The `runtime.Unknown` envelope wraps the list message, which holds
//! the metadata and then the length-prefixed items.

use super::{ListEnvelope, ListError, MAX_VALUE_BYTES};
use crate::protobuf::{Field, Fields, MAGIC, Value, varint};
use crate::resource_version::NotAResourceVersion;
use crate::scan::{ScanError, Span};

/// The maximum size of a field header: two varints, the tag and the length.
const MAX_HEADER_BYTES: usize = 20;

/// An incremental parser for a protobuf list.
#[derive(Default)]
pub(super) struct ProtobufReader {
    /// Buffered input.
    buffer: Vec<u8>,
    /// The read position in `buffer`.
    at: usize,
    /// The number of body bytes before `buffer`.
    dropped: u64,
    part: BodyPart,
    has_list: bool,
    envelope: ListEnvelope,
}

/// The part of the body that the parser is in.
#[derive(Clone, Copy, Default)]
enum BodyPart {
    /// The magic prefix.
    #[default]
    Magic,
    /// Between two fields of the envelope.
    Envelope,
    /// The list message, which ends at this offset in the body.
    List(u64),
}

/// The header of a length-delimited field.
struct FieldHeader {
    number: u64,
    /// The offset of the value in the buffer.
    start: usize,
    length: u64,
}

impl ProtobufReader {
    pub(super) fn push(&mut self, chunk: &[u8]) {
        self.buffer.drain(..self.at);
        self.dropped += self.at as u64;
        self.at = 0;
        self.buffer.extend_from_slice(chunk);
    }

    pub(super) fn next_item(&mut self) -> Result<Option<&[u8]>, ListError> {
        loop {
            match self.part {
                BodyPart::Magic => {
                    let Some(magic) = self.buffer.get(..MAGIC.len()) else { return Ok(None) };
                    if magic != MAGIC {
                        return Err(ListError::Unexpected { at: 0 });
                    }
                    (self.at, self.part) = (MAGIC.len(), BodyPart::Envelope);
                }
                BodyPart::List(end) if self.dropped + self.at as u64 == end => self.part = BodyPart::Envelope,
                BodyPart::List(end) => {
                    let Some((number, span)) = self.field(Some(end))? else { return Ok(None) };
                    match number {
                        1 => self.metadata(span).map_err(|_| ListError::NoResourceVersion)?,
                        2 => return Ok(Some(&self.buffer[span.range()])),
                        _ => self.envelope.has_unknown_fields = true,
                    }
                }
                BodyPart::Envelope => {
                    if !self.envelope_field()? {
                        return Ok(None);
                    }
                }
            }
        }
    }

    pub(super) fn finish(mut self) -> Result<ListEnvelope, ListError> {
        let is_complete = self.next_item()?.is_none()
            && matches!(self.part, BodyPart::Envelope)
            && self.at == self.buffer.len();
        if !is_complete {
            return Err(ListError::Cut { at: self.dropped + self.buffer.len() as u64 });
        }
        if !self.has_list {
            return Err(ListError::Items);
        }
        if self.envelope.resource_version.is_zero() {
            return Err(ListError::NoResourceVersion);
        }
        Ok(self.envelope)
    }

    /// Reads one envelope field, or only the header if it is the list message. Returns false if more input is
    /// needed.
    fn envelope_field(&mut self) -> Result<bool, ListError> {
        let Some(header) = self.header()? else { return Ok(false) };
        if header.number == 2 {
            if std::mem::replace(&mut self.has_list, true) {
                return Err(ListError::Items);
            }
            self.at = header.start;
            let end = (self.dropped + self.at as u64).checked_add(header.length);
            self.part = BodyPart::List(end.ok_or_else(|| self.unexpected())?);
            return Ok(true);
        }
        let Some((number, span)) = self.field(None)? else { return Ok(false) };
        if number == 1 {
            self.type_meta(span).map_err(|_| self.unexpected())?;
        }
        Ok(true)
    }

    /// Reads the next length-delimited field once it is fully buffered. `end` is the body offset at which the
    /// enclosing message ends.
    fn field(&mut self, end: Option<u64>) -> Result<Option<(u64, Span)>, ListError> {
        let Some(FieldHeader { number, start, length }) = self.header()? else { return Ok(None) };
        let at = self.dropped + start as u64;
        if length > MAX_VALUE_BYTES as u64 {
            return Err(ListError::TooLong { at });
        }
        if end.is_some_and(|end| at + length > end) {
            return Err(self.unexpected());
        }
        let end = start + length as usize;
        if self.buffer.len() < end {
            return Ok(None);
        }
        self.at = end;
        Ok(Some((number, Span::new(start, end))))
    }

    fn header(&self) -> Result<Option<FieldHeader>, ListError> {
        let rest = &self.buffer[self.at..];
        let read = || {
            let (tag, tag_bytes) = varint(rest)?;
            let (length, length_bytes) = varint(&rest[tag_bytes..])?;
            Some((tag, tag_bytes + length_bytes, length))
        };
        match read() {
            Some((tag, size, length)) if tag & 7 == 2 => {
                Ok(Some(FieldHeader { number: tag >> 3, start: self.at + size, length }))
            }
            None if rest.len() < MAX_HEADER_BYTES => Ok(None),
            Some(_) | None => Err(self.unexpected()),
        }
    }

    fn type_meta(&mut self, span: Span) -> Result<(), ScanError> {
        for (number, text) in texts(span.of(&self.buffer))? {
            match number {
                1 => self.envelope.api_version = text,
                2 => self.envelope.kind = text,
                _ => {}
            }
        }
        Ok(())
    }

    fn metadata(&mut self, span: Span) -> Result<(), ListMetadataError> {
        let bytes = span.of(&self.buffer);
        for field in Fields::new(bytes)? {
            let Field { number, value, .. } = field?;
            match (number, value) {
                (2, Value::Bytes(span)) => {
                    self.envelope.resource_version = text(bytes, span)?.parse()?;
                }
                (3, Value::Bytes(span)) => {
                    self.envelope.continue_token = Some(text(bytes, span)?).filter(|token| !token.is_empty());
                }
                (4, Value::Varint(count)) => self.envelope.remaining_item_count = Some(count as i64),
                (5, Value::Bytes(span)) => {
                    let selector = texts(span.of(bytes))?.into_iter().find(|(number, _)| *number == 1);
                    self.envelope.shard_selector = selector.map(|(_, text)| text);
                }
                // Field 1 is the deprecated `selfLink`, which is empty.
                (number, _) => self.envelope.has_unknown_fields |= number > 5,
            }
        }
        Ok(())
    }

    fn unexpected(&self) -> ListError {
        ListError::Unexpected { at: self.dropped + self.at as u64 }
    }
}

/// Malformed list metadata.
#[derive(Debug, thiserror::Error)]
enum ListMetadataError {
    #[error(transparent)]
    Scan(#[from] ScanError),
    #[error(transparent)]
    Version(#[from] NotAResourceVersion),
}

/// Decodes the length-delimited fields of a message as strings, with their field numbers.
fn texts(message: &[u8]) -> Result<Vec<(u32, String)>, ScanError> {
    let fields = Fields::new(message)?.map(|field| match field? {
        Field { number, value: Value::Bytes(span), .. } => Ok(Some((number, text(message, span)?))),
        _ => Ok(None),
    });
    fields.filter_map(Result::transpose).collect()
}

fn text(bytes: &[u8], span: Span) -> Result<String, ScanError> {
    let text = std::str::from_utf8(span.of(bytes));
    text.map(str::to_owned).map_err(|_| ScanError::NotUtf8 { at: span.start })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protobuf::Message;
    use crate::resource_version::ResourceVersion;

    /// A ConfigMapList with two items, as kube-apiserver encodes it.
    fn body(metadata: &Message) -> Vec<u8> {
        let item = |name: &str| Message::default().nested(1, &Message::default().text(1, name));
        let list = Message::default().nested(1, metadata).nested(2, &item("a")).nested(2, &item("b"));
        list.enveloped(&Message::type_meta("v1", "ConfigMapList"))
    }

    fn metadata(version: &str) -> Message {
        let shard = Message::default().text(1, "s");
        Message::default().text(1, "").text(2, version).text(3, "abc").number(4, 7).nested(5, &shard)
    }

    fn read<'a>(chunks: impl Iterator<Item = &'a [u8]>) -> Result<(Vec<Vec<u8>>, ListEnvelope), ListError> {
        let mut reader = ProtobufReader::default();
        let mut items = Vec::new();
        for chunk in chunks {
            reader.push(chunk);
            while let Some(item) = reader.next_item()? {
                items.push(item.to_vec());
            }
        }
        Ok((items, reader.finish()?))
    }

    #[test]
    fn result_is_independent_of_chunking() {
        let body = body(&metadata("10"));
        let (items, envelope) = read(std::iter::once(&body[..])).unwrap();
        assert_eq!(items, [b"\x0a\x03\x0a\x01a", b"\x0a\x03\x0a\x01b"]);
        let expected = ListEnvelope {
            kind: "ConfigMapList".into(),
            api_version: "v1".into(),
            resource_version: ResourceVersion::new(10),
            continue_token: Some("abc".into()),
            remaining_item_count: Some(7),
            shard_selector: Some("s".into()),
            has_unknown_fields: false,
        };
        assert_eq!(envelope, expected);
        for size in 1..body.len() {
            assert_eq!(read(body.chunks(size)).unwrap(), (items.clone(), expected.clone()), "{size}");
        }
    }

    #[test]
    fn en03_unknown_list_fields_are_detected() {
        let more = body(&metadata("10").text(999, "new"));
        let (items, envelope) = read(std::iter::once(&more[..])).unwrap();
        assert_eq!((items.len(), envelope.has_unknown_fields), (2, true));
        let list = Message::default().nested(1, &metadata("10")).text(3, "new");
        let top_level = list.enveloped(&Message::type_meta("v1", "ConfigMapList"));
        assert!(read(std::iter::once(&top_level[..])).unwrap().1.has_unknown_fields);
    }

    /// The body is kube-apiserver's response for an empty PodList.
    #[test]
    fn empty_list_has_only_metadata() {
        let body = b"k8s\0\x0a\x0d\x0a\x02v1\x12\x07PodList\x12\x0b\x0a\x09\x0a\0\x12\x03395\x1a\0\x1a\0\"\0";
        let (items, envelope) = read(std::iter::once(&body[..])).unwrap();
        assert_eq!((items.len(), envelope.resource_version.get()), (0, 395));
        assert_eq!((&*envelope.kind, &*envelope.api_version), ("PodList", "v1"));
    }

    #[test]
    fn rejects_truncated_and_malformed_lists() {
        let whole = body(&metadata("10"));
        for length in 0..whole.len() {
            // The last two envelope fields are empty, so the body is complete without them.
            let is_complete = length == whole.len() - 2 || length == whole.len() - 4;
            assert_eq!(read(std::iter::once(&whole[..length])).is_ok(), is_complete, "{length}");
        }
        for body in [body(&metadata("")), body(&metadata("x"))] {
            assert!(matches!(read(std::iter::once(&body[..])), Err(ListError::NoResourceVersion)));
        }
        assert!(matches!(read(std::iter::once(&b"{\"kind\""[..])), Err(ListError::Unexpected { at: 0 })));
        let long = b"k8s\0\x12\xff\xff\xff\xff\x0f\x12\xff\xff\xff\x7f";
        assert!(matches!(read(std::iter::once(&long[..])), Err(ListError::TooLong { at: 15 })));
        let beyond = b"k8s\0\x12\x02\x12\x05";
        assert!(matches!(read(std::iter::once(&beyond[..])), Err(ListError::Unexpected { .. })));
    }
}
