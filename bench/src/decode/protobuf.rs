//! Decodes protobuf without a schema. For every kind, an `Unknown` envelope wraps a list whose field 1
//! is its metadata and whose field 2 repeats its items; field 1 of each item is its metadata.

use prost::encoding::decode_varint;
use weir_core::ObjectKey;

use super::events::{Frame, RawMetadata};
use super::{DecodeError, DecodedItem, DecodedList, ParseRevision, Status};

/// Magic prefix of the envelope.
pub(super) const MAGIC: &[u8] = b"k8s\0";

/// Field numbers, by message.
const ENVELOPE_RAW: u64 = 2;
const LIST_METADATA: u64 = 1;
const LIST_ITEMS: u64 = 2;
const LIST_METADATA_RV: u64 = 2;
const LIST_METADATA_CONTINUE: u64 = 3;
const OBJECT_METADATA: u64 = 1;
const METADATA_NAME: u64 = 1;
const METADATA_NAMESPACE: u64 = 3;
const METADATA_RV: u64 = 6;
const METADATA_ANNOTATIONS: u64 = 12;
const ENTRY_KEY: u64 = 1;
const ENTRY_VALUE: u64 = 2;
const EVENT_TYPE: u64 = 1;
const EVENT_OBJECT: u64 = 2;
const EXTENSION_RAW: u64 = 1;
const STATUS_MESSAGE: u64 = 3;
/// The key of field 6, a varint.
const STATUS_CODE_KEY: u8 = 6 << 3;

/// Iterator over the length-delimited fields of a message.
struct Fields<'a>(&'a [u8]);

const TRUNCATED: DecodeError = DecodeError::Protobuf("truncated field");

/// The message inside an envelope.
pub(super) fn unwrap(envelope: &[u8]) -> Result<&[u8], DecodeError> {
    match find(envelope, ENVELOPE_RAW)? {
        [] => Err(DecodeError::Protobuf("the envelope is empty")),
        message => Ok(message),
    }
}

pub(super) fn list(envelope: &[u8], revision: ParseRevision) -> Result<DecodedList, DecodeError> {
    let mut metadata = &[][..];
    let mut items = Vec::new();
    for field in Fields(unwrap(envelope)?) {
        match field? {
            (LIST_METADATA, value) => metadata = value,
            (LIST_ITEMS, object) => items.push(item(object, revision)?),
            _ => {}
        }
    }
    let rv = revision(string(metadata, LIST_METADATA_RV)?)?;
    Ok(DecodedList { rv, next: string(metadata, LIST_METADATA_CONTINUE)?.to_owned(), items })
}

pub(super) fn item(object: &[u8], revision: ParseRevision) -> Result<DecodedItem, DecodeError> {
    let metadata = find(object, OBJECT_METADATA)?;
    let key = ObjectKey::new(string(metadata, METADATA_NAMESPACE)?, string(metadata, METADATA_NAME)?);
    Ok(DecodedItem { key, rv: revision(string(metadata, METADATA_RV)?)? })
}

/// Decodes a watch event, without its length prefix.
pub(crate) fn frame(event: &[u8]) -> Result<Frame, DecodeError> {
    let kind = string(event, EVENT_TYPE)?;
    let object = find(find(event, EVENT_OBJECT)?, EXTENSION_RAW)?;
    let envelope = object.strip_prefix(MAGIC).ok_or(DecodeError::Protobuf("an event has no object"))?;
    if kind == "ERROR" {
        return status(envelope).map(Frame::Error);
    }
    let mut metadata = RawMetadata::default();
    for field in Fields(find(unwrap(envelope)?, OBJECT_METADATA)?) {
        match field? {
            (METADATA_NAME, value) => metadata.name = text(value)?.into(),
            (METADATA_NAMESPACE, value) => metadata.namespace = text(value)?.into(),
            (METADATA_RV, value) => metadata.resource_version = text(value)?.into(),
            (METADATA_ANNOTATIONS, entry) => {
                metadata
                    .annotations
                    .insert(string(entry, ENTRY_KEY)?.into(), string(entry, ENTRY_VALUE)?.into());
            }
            _ => {}
        }
    }
    metadata.into_event(kind).map(Frame::Event)
}

pub(super) fn status(envelope: &[u8]) -> Result<Status, DecodeError> {
    let mut fields = Fields(unwrap(envelope)?);
    let message = string(fields.0, STATUS_MESSAGE)?.to_owned();
    loop {
        if let [STATUS_CODE_KEY, rest @ ..] = fields.0 {
            return Ok(Status { code: Fields(rest).varint()?.try_into().unwrap_or_default(), message });
        }
        fields.field()?;
    }
}

/// The value of a length-delimited field; empty if it is absent.
fn find(message: &[u8], number: u64) -> Result<&[u8], DecodeError> {
    Fields(message)
        .try_fold(&[][..], |found, field| field.map(|(at, value)| if at == number { value } else { found }))
}

fn string(message: &[u8], number: u64) -> Result<&str, DecodeError> {
    text(find(message, number)?)
}

fn text(bytes: &[u8]) -> Result<&str, DecodeError> {
    std::str::from_utf8(bytes).map_err(|_| DecodeError::Protobuf("a string is not UTF-8"))
}

impl<'a> Fields<'a> {
    fn field(&mut self) -> Result<Option<(u64, &'a [u8])>, DecodeError> {
        let key = self.varint()?;
        let length = match key & 7 {
            0 => {
                self.varint()?;
                return Ok(None);
            }
            1 => 8,
            2 => usize::try_from(self.varint()?).map_err(|_| TRUNCATED)?,
            5 => 4,
            _ => return Err(DecodeError::Protobuf("unsupported wire type")),
        };
        let (value, rest) = self.0.split_at_checked(length).ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok((key & 7 == 2).then_some((key >> 3, value)))
    }

    fn varint(&mut self) -> Result<u64, DecodeError> {
        decode_varint(&mut self.0).map_err(|_| DecodeError::Protobuf("a varint is truncated or too large"))
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<(u64, &'a [u8]), DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.0.is_empty() {
            match self.field() {
                Ok(Some(field)) => return Some(Ok(field)),
                Ok(None) => {}
                Err(error) => {
                    self.0 = &[];
                    return Some(Err(error));
                }
            }
        }
        None
    }
}
