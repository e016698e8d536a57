//! Reads the DER elements that certificates consist of. Every function returns `None` for malformed input.

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const OBJECT_IDENTIFIER: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;

/// Splits off the first element, which must have `tag`. Returns its content and the remaining bytes.
pub(super) fn element(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (found, content, rest) = any_element(bytes)?;
    (found == tag).then_some((content, rest))
}

/// Splits off the first element. Returns its tag, its content and the remaining bytes.
pub(super) fn any_element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    // The five low bits announce a tag of several bytes, which X.509 does not have.
    let (&tag, bytes) = bytes.split_first().filter(|(tag, _)| *tag & 0x1f != 0x1f)?;
    let (&first, bytes) = bytes.split_first()?;
    let (length, bytes) = match first {
        0..=0x7f => (usize::from(first), bytes),
        // DER requires the shortest length encoding.
        0x81 => {
            let (&length, bytes) = bytes.split_first()?;
            (usize::from(length).checked_sub(0x80)? + 0x80, bytes)
        }
        0x82 => {
            let (length, bytes) = bytes.split_first_chunk::<2>()?;
            (usize::from(u16::from_be_bytes(*length)).checked_sub(0x100)? + 0x100, bytes)
        }
        // An indefinite length, or one of 64 KiB or more.
        _ => return None,
    };
    let (content, rest) = bytes.split_at_checked(length)?;
    Some((tag, content, rest))
}

/// The content of the first element, which must have `tag`. Go ignores what follows the fields that it knows.
pub(super) fn content(bytes: &[u8], tag: u8) -> Option<&[u8]> {
    element(bytes, tag).map(|(content, _)| content)
}

/// Splits off the first element if it has `tag`.
pub(super) fn optional(bytes: &[u8], tag: u8) -> Option<(Option<&[u8]>, &[u8])> {
    if bytes.first() != Some(&tag) {
        return Some((None, bytes));
    }
    element(bytes, tag).map(|(content, rest)| (Some(content), rest))
}

/// Applies `read` to the content of each element of a list, all of which must have `tag`.
pub(super) fn each<'a, T>(
    mut list: &'a [u8],
    tag: u8,
    read: impl Fn(&'a [u8]) -> Option<T>,
) -> Option<Vec<T>> {
    let mut items = Vec::new();
    while !list.is_empty() {
        let (content, rest) = element(list, tag)?;
        items.push(read(content)?);
        list = rest;
    }
    Some(items)
}

/// Decodes the content of a boolean that is false by default.
pub(super) fn boolean(content: Option<&[u8]>) -> Option<bool> {
    match content {
        None | Some([0]) => Some(false),
        Some([0xff]) => Some(true),
        Some(_) => None,
    }
}

/// Whether the content is an integer in its shortest form.
fn is_integer(content: &[u8]) -> bool {
    !matches!(content, [] | [0, 0..=0x7f, ..] | [0xff, 0x80..=0xff, ..])
}

/// Whether the content is an integer that is not negative.
pub(super) fn is_unsigned(content: &[u8]) -> bool {
    is_integer(content) && content[0] < 0x80
}

/// Decodes the content of an integer of up to 64 bits.
pub(super) fn small_integer(content: &[u8]) -> Option<i64> {
    let (first, rest) = content.split_first().filter(|_| is_integer(content) && content.len() <= 8)?;
    Some(rest.iter().fold(i64::from(first.cast_signed()), |value, byte| value << 8 | i64::from(*byte)))
}

/// The bytes of the bit string that comes first, and the number of unused bits in the last one.
pub(super) fn bit_string(bytes: &[u8]) -> Option<(&[u8], u8)> {
    let (&unused, bits) = content(bytes, BIT_STRING)?.split_first()?;
    let is_valid = unused < 8 && bits.last().map_or(0, |last| last.trailing_zeros()) >= u32::from(unused);
    is_valid.then_some((bits, unused))
}

/// Splits off an object identifier whose numbers have up to 31 bits.
pub(super) fn object_identifier(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    element(bytes, OBJECT_IDENTIFIER).filter(|(id, _)| is_small_identifier(id))
}

/// Whether the content is an object identifier in its shortest form, so that equal ones have equal bytes.
pub(super) fn is_identifier(id: &[u8]) -> bool {
    id.last().is_some_and(|last| *last < 0x80) && numbers(id).all(|number| number[0] != 0x80)
}

/// Like [`is_identifier`], with numbers of up to 31 bits. Go allows larger ones only for policies.
pub(super) fn is_small_identifier(id: &[u8]) -> bool {
    is_identifier(id) && numbers(id).all(|number| matches!((number.len(), number[0]), (..5, _) | (5, ..0x88)))
}

fn numbers(id: &[u8]) -> impl Iterator<Item = &[u8]> {
    id.split_inclusive(|byte| *byte < 0x80)
}

/// Encodes an element.
#[cfg(test)]
pub(super) fn wrap(tag: u8, content: &[u8]) -> Vec<u8> {
    let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    let mut encoded = vec![tag];
    if content.len() < 0x80 {
        encoded.push(content.len() as u8);
    } else {
        encoded.push(0x80 | length.len() as u8);
        encoded.extend(length);
    }
    encoded.extend_from_slice(content);
    encoded
}
