//! Decodes protobuf lists without a schema. For every kind, an `Unknown` envelope wraps a list whose field 1
//! is its metadata and whose field 2 repeats its items; field 1 of each item is its metadata.

use weir_core::ObjectKey;

use super::{DecodeError, DecodedItem, DecodedList, revision};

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

/// Iterator over the length-delimited fields of a message.
struct Fields<'a>(&'a [u8]);

const TRUNCATED: DecodeError = DecodeError::Protobuf("truncated field");

pub(super) fn list(envelope: &[u8]) -> Result<DecodedList, DecodeError> {
    let mut list = None;
    for field in Fields(envelope) {
        if let (ENVELOPE_RAW, raw) = field? {
            list = Some(raw);
        }
    }
    let mut read = DecodedList::default();
    for field in Fields(list.ok_or(DecodeError::Protobuf("the envelope is empty"))?) {
        match field? {
            (LIST_METADATA, metadata) => list_metadata(metadata, &mut read)?,
            (LIST_ITEMS, object) => read.items.push(item(object)?),
            _ => {}
        }
    }
    if read.rv.is_zero() {
        return Err(DecodeError::Protobuf("the list has no revision"));
    }
    Ok(read)
}

fn list_metadata(metadata: &[u8], read: &mut DecodedList) -> Result<(), DecodeError> {
    for field in Fields(metadata) {
        match field? {
            (LIST_METADATA_RV, rv) => read.rv = revision(text(rv)?)?,
            (LIST_METADATA_CONTINUE, next) => text(next)?.clone_into(&mut read.next),
            _ => {}
        }
    }
    Ok(())
}

fn item(object: &[u8]) -> Result<DecodedItem, DecodeError> {
    let mut name = "";
    let mut namespace = "";
    let mut rv = "";
    for field in Fields(object) {
        let (OBJECT_METADATA, metadata) = field? else { continue };
        for field in Fields(metadata) {
            match field? {
                (METADATA_NAME, value) => name = text(value)?,
                (METADATA_NAMESPACE, value) => namespace = text(value)?,
                (METADATA_RV, value) => rv = text(value)?,
                _ => {}
            }
        }
        break;
    }
    Ok(DecodedItem { key: ObjectKey::new(namespace, name), rv: revision(rv)? })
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
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = self.0.split_first().ok_or(TRUNCATED)?;
            self.0 = rest;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(DecodeError::Protobuf("a varint exceeds 64 bits"))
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
