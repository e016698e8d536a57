//! Parses the subject of an X.509 certificate: a DER sequence of sets of (object identifier, string) pairs.
//!
//! The parser accepts the strings that Go accepts and decodes them identically, so weir never derives an identity
//! that kube-apiserver would not.

use super::der::{SEQUENCE, any_element, element, object_identifier};

const SET: u8 = 0x31;
const UTF8: u8 = 0x0c;
const NUMERIC: u8 = 0x12;
const PRINTABLE: u8 = 0x13;
const T61: u8 = 0x14;
const IA5: u8 = 0x16;
const BMP: u8 = 0x1e;

/// The attributes of a certificate's subject, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Subject(Vec<(Vec<u8>, String)>);

impl Subject {
    /// Parses the content of the subject's outer sequence. Returns `None` if it is malformed or uses an
    /// unsupported string type.
    pub(crate) fn read(mut sets: &[u8]) -> Option<Self> {
        let mut attributes = Vec::new();
        while !sets.is_empty() {
            let mut set;
            (set, sets) = element(sets, SET)?;
            while !set.is_empty() {
                let pair;
                (pair, set) = element(set, SEQUENCE)?;
                let (name, value) = object_identifier(pair)?;
                attributes.push((name.to_vec(), text(value)?));
            }
        }
        Some(Self(attributes))
    }

    /// The values of the attribute whose DER-encoded object identifier is `name`.
    pub fn values(&self, name: &[u8]) -> impl DoubleEndedIterator<Item = &str> {
        self.0.iter().filter(move |(other, _)| other == name).map(|(_, value)| value.as_str())
    }
}

impl FromIterator<(Vec<u8>, String)> for Subject {
    /// Builds a subject from pairs of a DER-encoded object identifier and a value.
    fn from_iter<I: IntoIterator<Item = (Vec<u8>, String)>>(attributes: I) -> Self {
        Self(attributes.into_iter().collect())
    }
}

/// Decodes the string that `bytes` starts with.
fn text(bytes: &[u8]) -> Option<String> {
    let (tag, content, _) = any_element(bytes)?;
    let is_valid = match tag {
        UTF8 => true,
        NUMERIC => content.iter().all(|byte| byte.is_ascii_digit() || *byte == b' '),
        PRINTABLE => content.iter().all(|byte| is_printable(*byte)),
        IA5 => content.is_ascii(),
        // Go reads it as Latin-1.
        T61 => return Some(content.iter().copied().map(char::from).collect()),
        BMP => return ucs2(content.strip_suffix(&[0, 0]).unwrap_or(content)),
        _ => false,
    };
    if !is_valid {
        return None;
    }
    String::from_utf8(content.to_vec()).ok()
}

/// Decodes characters of two bytes each. Surrogates and noncharacters are invalid.
fn ucs2(bytes: &[u8]) -> Option<String> {
    let decode = |pair: &[u8]| match u16::from_be_bytes(pair.try_into().ok()?) {
        0xfdd0..=0xfdef | 0xfffe.. => None,
        point => char::from_u32(point.into()),
    };
    bytes.chunks(2).map(decode).collect()
}

/// Whether a byte is valid in a PrintableString. Like Go, this also allows `*` and `&`.
fn is_printable(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::der::{OBJECT_IDENTIFIER, wrap};

    const CN: &[u8] = &[0x55, 4, 3];
    const O: &[u8] = &[0x55, 4, 10];

    fn pair(name: &[u8], tag: u8, text: &[u8]) -> Vec<u8> {
        wrap(SEQUENCE, &[wrap(OBJECT_IDENTIFIER, name), wrap(tag, text)].concat())
    }

    fn values(subject: &Subject, name: &[u8]) -> Vec<String> {
        subject.values(name).map(str::to_owned).collect()
    }

    #[test]
    fn parses_attributes_in_order_for_all_supported_string_types() {
        let long = "x".repeat(300);
        let both = [pair(O, IA5, b"a@b"), pair(CN, PRINTABLE, b"system:node:*")].concat();
        let sets = [
            wrap(SET, &pair(O, UTF8, "größe".as_bytes())),
            wrap(SET, &both),
            wrap(SET, &pair(O, NUMERIC, b"12 3")),
            wrap(SET, &pair(O, UTF8, long.as_bytes())),
            wrap(SET, &pair(O, T61, b"\xf6l")),
            wrap(SET, &pair(O, BMP, b"\x20\xac\0b\0\0")),
        ];
        let subject = Subject::read(&sets.concat()).unwrap();
        assert_eq!(values(&subject, CN), ["system:node:*"]);
        assert_eq!(values(&subject, O), ["größe", "a@b", "12 3", &long, "öl", "€b"]);
        assert_eq!(values(&subject, &[0x55, 4, 11]), [] as [&str; 0]);
        assert_eq!(Subject::read(&[]), Some(Subject::default()));
    }

    #[test]
    fn rejects_malformed_subjects_and_unsupported_string_types() {
        let good = wrap(SET, &pair(CN, UTF8, b"bob"));
        for end in 1..good.len() {
            assert_eq!(Subject::read(&good[..end]), None, "truncated at {end}");
        }
        for (tag, text) in [
            (UTF8, &b"\xff"[..]),
            (IA5, "ö".as_bytes()),
            (PRINTABLE, b"a@b"),
            (NUMERIC, b"1a"),
            (0x1c, b"\0\0\0b"),
            (BMP, b"\0b\0"),
            (BMP, b"\xd8\x3d\xde\0"),
            (BMP, b"\xff\xfe"),
        ] {
            assert_eq!(Subject::read(&wrap(SET, &pair(CN, tag, text))), None, "{tag} {text:?}");
        }
        let trailing = [pair(CN, UTF8, b"bob"), vec![0]].concat();
        assert_eq!(Subject::read(&wrap(SET, &trailing)), None);
        // Non-minimal, indefinite and oversized lengths.
        for length in [&[0x81, 3][..], &[0x82, 0, 3], &[0x80], &[0x84, 0xff, 0xff, 0xff, 0xff]] {
            assert_eq!(Subject::read(&[&[SET], length, &good].concat()), None, "{length:?}");
        }
    }
}
