//! Encodes protobuf messages.

use prost::encoding::{encode_varint, encoded_len_varint};

use super::{MAGIC, UNKNOWN_TAIL};

/// A protobuf message builder.
#[derive(Clone, Debug, Default)]
pub struct Message(Vec<u8>);

/// Appends a varint.
pub fn push_varint(to: &mut Vec<u8>, value: u64) {
    encode_varint(value, to);
}

/// Appends the tag and length of a length-delimited field.
pub fn push_open(to: &mut Vec<u8>, field: u32, length: usize) {
    push_varint(to, u64::from(field) << 3 | 2);
    push_varint(to, length as u64);
}

/// The encoded size of a varint in bytes.
pub fn varint_len(value: u64) -> usize {
    encoded_len_varint(value)
}

impl Message {
    /// Appends a string field.
    pub fn text(self, field: u32, text: &str) -> Self {
        self.bytes(field, text.as_bytes())
    }

    /// Appends a nested message.
    pub fn nested(self, field: u32, message: &Self) -> Self {
        self.bytes(field, &message.0)
    }

    /// Appends a length-delimited field.
    pub fn bytes(self, field: u32, bytes: &[u8]) -> Self {
        let mut message = self.open(field, bytes.len());
        message.0.extend_from_slice(bytes);
        message
    }

    /// Appends a varint field.
    pub fn number(mut self, field: u32, number: u64) -> Self {
        push_varint(&mut self.0, u64::from(field) << 3);
        push_varint(&mut self.0, number);
        self
    }

    /// Appends the tag and length of a length-delimited field. The caller writes the `length` bytes of its
    /// value.
    pub(crate) fn open(mut self, field: u32, length: usize) -> Self {
        push_open(&mut self.0, field, length);
        self
    }

    /// The encoded message.
    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    /// Builds a `runtime.TypeMeta`.
    pub fn type_meta(api_version: &str, kind: &str) -> Self {
        Self(Vec::with_capacity(4 + api_version.len() + kind.len())).text(1, api_version).text(2, kind)
    }

    /// Starts an envelope: the magic prefix and the `typeMeta` field of a `runtime.Unknown`.
    pub fn typed_envelope(type_meta: &Self) -> Self {
        let mut bytes = Vec::with_capacity(MAGIC.len() + 2 + type_meta.0.len());
        bytes.extend_from_slice(MAGIC);
        Self(bytes).nested(1, type_meta)
    }

    /// The bytes of an envelope that precede its payload. The caller appends `length` bytes and
    /// [`UNKNOWN_TAIL`].
    pub fn envelope(type_meta: &Self, length: usize) -> Vec<u8> {
        Self::typed_envelope(type_meta).open(2, length).into_bytes()
    }

    /// Wraps the message in a complete envelope.
    pub fn enveloped(&self, type_meta: &Self) -> Vec<u8> {
        let mut bytes = Self::envelope(type_meta, self.0.len());
        bytes.extend_from_slice(&self.0);
        bytes.extend_from_slice(UNKNOWN_TAIL);
        bytes
    }
}
