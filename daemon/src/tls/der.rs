//! Reads and writes the DER elements that certificates consist of.

pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const OBJECT_IDENTIFIER: u8 = 0x06;

/// Splits off the first element, which must have `tag`. Returns its content and the remaining bytes.
pub(crate) fn element(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (found, content, rest) = any_element(bytes)?;
    (found == tag).then_some((content, rest))
}

/// Splits off the first element. Returns its tag, its content and the remaining bytes.
pub(crate) fn any_element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, bytes) = bytes.split_first()?;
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

/// Encodes an element.
pub(crate) fn wrap(tag: u8, content: &[u8]) -> Vec<u8> {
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
