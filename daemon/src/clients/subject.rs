//! Parses the subject of an X.509 certificate: a DER sequence of sets of (object identifier, string) pairs.
//!
//! The parser accepts only strings that Go accepts and decodes identically, so weir never derives an identity
//! that kube-apiserver would not. It rejects the string types that have been obsolete since 1999 (T61String,
//! BMPString).

use crate::tls::der::{OBJECT_IDENTIFIER, SEQUENCE, any_element, element};

const SET: u8 = 0x31;
const UTF8: u8 = 0x0c;
const NUMERIC: u8 = 0x12;
const PRINTABLE: u8 = 0x13;
const IA5: u8 = 0x16;

/// The attributes of a certificate's subject, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Subject(Vec<(Vec<u8>, String)>);

impl Subject {
    /// Parses the content of the subject's outer sequence. Returns `None` if it is malformed or uses an
    /// unsupported string type.
    pub(super) fn read(mut sets: &[u8]) -> Option<Self> {
        let mut attributes = Vec::new();
        while !sets.is_empty() {
            let mut set;
            (set, sets) = element(sets, SET)?;
            while !set.is_empty() {
                let pair;
                (pair, set) = element(set, SEQUENCE)?;
                let (name, value) = element(pair, OBJECT_IDENTIFIER)?;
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

/// Decodes `bytes` as exactly one string element.
fn text(bytes: &[u8]) -> Option<String> {
    let (tag, content, rest) = any_element(bytes)?;
    let is_valid = match tag {
        UTF8 => true,
        NUMERIC => content.iter().all(|byte| byte.is_ascii_digit() || *byte == b' '),
        PRINTABLE => content.iter().all(|byte| is_printable(*byte)),
        IA5 => content.is_ascii(),
        _ => false,
    };
    if !is_valid || !rest.is_empty() {
        return None;
    }
    String::from_utf8(content.to_vec()).ok()
}

/// Whether a byte is valid in a PrintableString. Like Go, this also allows `*` and `&`.
fn is_printable(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::der::wrap;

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
        ];
        let subject = Subject::read(&sets.concat()).unwrap();
        assert_eq!(values(&subject, CN), ["system:node:*"]);
        assert_eq!(values(&subject, O), ["größe", "a@b", "12 3", &long]);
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
            (0x14, b"T61"),
            (0x1e, b"\0b"),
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
