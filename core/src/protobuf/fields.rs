//! Iterates over the fields of a protobuf message in wire order.

use prost::encoding::decode_varint;

use crate::scan::{ScanError, Span};

/// One field of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field {
    /// The field number.
    pub number: u32,
    /// The field's value.
    pub value: Value,
    /// The span of the whole field, including its tag.
    pub(crate) span: Span,
}

/// The value of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value {
    /// An integer or boolean.
    Varint(u64),
    /// A string, bytes or a nested message.
    Bytes(Span),
    /// A fixed-width number. Its value is not read, since Kubernetes metadata has none.
    Fixed,
}

/// An iterator over a message's fields. It stops after the first error.
pub struct Fields<'a> {
    bytes: &'a [u8],
    at: usize,
    end: usize,
}

/// Decodes the varint at the start of `bytes`. Returns its value and length, or `None` if it is truncated or
/// overflows.
pub(crate) fn varint(bytes: &[u8]) -> Option<(u64, usize)> {
    let mut rest = bytes;
    let value = decode_varint(&mut rest).ok()?;
    Some((value, bytes.len() - rest.len()))
}

impl<'a> Fields<'a> {
    /// Iterates over the message `bytes`. Fails if it is too long for 32-bit offsets.
    pub fn new(bytes: &'a [u8]) -> Result<Self, ScanError> {
        match u32::try_from(bytes.len()) {
            Ok(_) => Ok(Self { bytes, at: 0, end: bytes.len() }),
            Err(_) => Err(ScanError::TooLong),
        }
    }

    /// Iterates over the nested message at `span`. Spans stay relative to the outermost message.
    pub(crate) fn inside(&self, span: Span) -> Self {
        let Span { start, end } = span;
        Self { bytes: self.bytes, at: start as usize, end: end as usize }
    }

    #[inline]
    fn number(&mut self) -> Result<u64, ScanError> {
        if let [byte @ ..0x80, ..] = self.bytes[self.at..self.end] {
            self.at += 1;
            return Ok(byte.into());
        }
        match varint(&self.bytes[self.at..self.end]) {
            Some((value, length)) => {
                self.at += length;
                Ok(value)
            }
            None if self.end - self.at < 10 => Err(ScanError::UnexpectedEnd),
            None => Err(ScanError::Unexpected { at: self.at as u32 }),
        }
    }

    fn skip(&mut self, length: u64) -> Result<Span, ScanError> {
        let start = self.at;
        let length = usize::try_from(length).ok().filter(|length| *length <= self.end - start);
        self.at = start + length.ok_or(ScanError::UnexpectedEnd)?;
        Ok(Span::new(start, self.at))
    }

    #[inline]
    fn field(&mut self) -> Result<Field, ScanError> {
        let start = self.at;
        let tag = self.number()?;
        let number = u32::try_from(tag >> 3).ok().filter(|number| *number > 0);
        let number = number.ok_or(ScanError::Unexpected { at: start as u32 })?;
        let value = match tag & 7 {
            0 => Value::Varint(self.number()?),
            1 => self.skip(8).map(|_| Value::Fixed)?,
            2 => {
                let length = self.number()?;
                Value::Bytes(self.skip(length)?)
            }
            5 => self.skip(4).map(|_| Value::Fixed)?,
            _ => return Err(ScanError::Unexpected { at: start as u32 }),
        };
        Ok(Field { number, value, span: Span::new(start, self.at) })
    }
}

impl Iterator for Fields<'_> {
    type Item = Result<Field, ScanError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.at == self.end {
            return None;
        }
        let field = self.field();
        if field.is_err() {
            self.at = self.end;
        }
        Some(field)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::protobuf::push_varint;

    fn all(bytes: &[u8]) -> Result<Vec<Field>, ScanError> {
        Fields::new(bytes)?.collect()
    }

    #[test]
    fn parses_every_wire_type() {
        let bytes = b"\x08\x96\x01\x12\x03abc\x19\0\0\0\0\0\0\0\0\x25\0\0\0\0";
        let fields = all(bytes).unwrap();
        let values: Vec<_> = fields.iter().map(|field| (field.number, field.value)).collect();
        let text = Value::Bytes(Span { start: 5, end: 8 });
        assert_eq!(values, [(1, Value::Varint(150)), (2, text), (3, Value::Fixed), (4, Value::Fixed)]);
        assert_eq!(fields[1].span, Span { start: 3, end: 8 });
    }

    #[test]
    fn rejects_truncated_and_invalid_fields() {
        for cut in [&b"\x08"[..], b"\x12\x03ab", b"\x19\0", b"\x25\0\0\0", b"\x08\x80"] {
            assert_eq!(all(cut), Err(ScanError::UnexpectedEnd), "{cut:?}");
        }
        for bad in [&b"\0\0"[..], b"\x0b", b"\x0c", b"\x0e", b"\x0f"] {
            assert_eq!(all(bad), Err(ScanError::Unexpected { at: 0 }), "{bad:?}");
        }
        let endless = [&[8][..], &[0xff; 11]].concat();
        assert_eq!(all(&endless), Err(ScanError::Unexpected { at: 1 }));
    }

    #[test]
    fn a_varint_may_be_padded_but_must_fit_in_64_bits() {
        let ten_bytes = |last: u8| [&[0xff; 9][..], &[last]].concat();
        assert_eq!(varint(&ten_bytes(1)), Some((u64::MAX, 10)));
        assert_eq!(varint(&ten_bytes(2)), None);
        assert_eq!(varint(b"\x81\x80\0\x80"), Some((1, 3)));
    }

    proptest! {
        #[test]
        fn never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = all(&bytes);
        }

        #[test]
        fn varints_round_trip(number: u64) {
            let mut bytes = Vec::new();
            push_varint(&mut bytes, number);
            prop_assert_eq!(varint(&bytes), Some((number, bytes.len())));
            prop_assert_eq!(crate::protobuf::varint_len(number), bytes.len());
        }
    }
}
