//! Reads an X.509 certificate of any version, in two steps. [`Certificate::parse`] splits it into its fields, which
//! is enough for a handshake. [`Certificate::decode`] then refuses what Go's parser refuses.

use std::time::{Duration, SystemTime};

use jiff::SignedDuration;
use jiff::civil::{DateTime, date};

use super::der::{self, INTEGER, OBJECT_IDENTIFIER, SEQUENCE, any_element, content, element, optional};
use super::extensions::{ALTERNATIVE_NAMES, Extension, Extensions};
use super::subject::Subject;

const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const VERSION: u8 = 0xa0;
const ISSUER_ID: u8 = 0x81;
const SUBJECT_ID: u8 = 0x82;
const EXTENSIONS: u8 = 0xa3;

/// DER-encoded object identifiers of kinds of keys, and of curves.
const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];
const ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
const P224: &[u8] = &[0x2b, 0x81, 4, 0, 33];
const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
const P384: &[u8] = &[0x2b, 0x81, 4, 0, 34];
const P521: &[u8] = &[0x2b, 0x81, 4, 0, 35];

/// A parsed certificate. Parsing does not verify it.
#[derive(Clone, Debug)]
pub struct Certificate<'a> {
    /// The `TBSCertificate`, which the issuer has signed.
    pub(super) signed: &'a [u8],
    /// The signature's algorithm, as named within `signed`.
    pub(super) algorithm: &'a [u8],
    outer_algorithm: &'a [u8],
    pub(super) signature: &'a [u8],
    /// From 1 to 3.
    pub(super) version: u8,
    serial_number: &'a [u8],
    pub(super) issuer: &'a [u8],
    not_before: SystemTime,
    not_after: SystemTime,
    subject: &'a [u8],
    /// The `SubjectPublicKeyInfo`, which consists of the next two.
    public_key: &'a [u8],
    pub(super) key_algorithm: &'a [u8],
    pub(super) key: &'a [u8],
    extensions: Vec<Extension<'a>>,
}

/// A certificate whose fields are all well formed.
#[derive(Debug)]
pub(super) struct Decoded<'a> {
    pub(super) certificate: Certificate<'a>,
    pub(super) extensions: Extensions<'a>,
}

impl<'a> Certificate<'a> {
    /// Parses a DER-encoded certificate. Returns `None` if it is malformed.
    pub fn parse(der: &'a [u8]) -> Option<Self> {
        let (whole, _) = element(der, SEQUENCE).filter(|(_, rest)| rest.is_empty())?;
        let (body, after_body) = element(whole, SEQUENCE)?;
        let (outer_algorithm, signature) = element(after_body, SEQUENCE)?;
        let (version, rest) = optional(body, VERSION)?;
        let version = match version.map_or(Some(&[0][..]), |field| content(field, INTEGER))? {
            [number @ 0..=2] => number + 1,
            _ => return None,
        };
        let (serial_number, rest) = element(rest, INTEGER)?;
        let (algorithm, rest) = element(rest, SEQUENCE)?;
        let (issuer, rest) = element(rest, SEQUENCE)?;
        let (validity, rest) = element(rest, SEQUENCE)?;
        let (subject, from_key) = element(rest, SEQUENCE)?;
        let (key_fields, optional_fields) = element(from_key, SEQUENCE)?;
        let (key_algorithm, key) = element(key_fields, SEQUENCE)?;
        let (not_before, validity) = time(validity)?;
        let (not_after, _) = time(validity)?;
        Some(Self {
            signed: before(whole, after_body),
            algorithm,
            outer_algorithm,
            signature: whole_bytes(signature)?,
            version,
            serial_number,
            issuer,
            not_before,
            not_after,
            subject,
            public_key: before(from_key, optional_fields),
            key_algorithm,
            key: whole_bytes(key)?,
            extensions: extensions(optional_fields, version)?,
        })
    }

    /// Checks the content of every field, and decodes the extensions.
    pub(super) fn decode(self) -> Option<Decoded<'a>> {
        Subject::read(self.subject)?;
        Subject::read(self.issuer)?;
        split_algorithm(self.algorithm)?;
        let is_valid = self.algorithm == self.outer_algorithm
            && der::is_unsigned(self.serial_number)
            && is_key(self.key_algorithm, self.key)?;
        let extensions = Extensions::decode(&self.extensions)?;
        is_valid.then_some(Decoded { certificate: self, extensions })
    }

    /// The start of the validity period.
    pub fn not_before(&self) -> SystemTime {
        self.not_before
    }

    /// The end of the validity period.
    pub fn not_after(&self) -> SystemTime {
        self.not_after
    }

    /// Whether it has subject alternative names. Clients ignore the common name of a serving certificate.
    pub fn has_alternative_names(&self) -> bool {
        self.extension(ALTERNATIVE_NAMES).is_some()
    }

    /// The content of the subject's outer sequence.
    pub(crate) fn subject(&self) -> &'a [u8] {
        self.subject
    }

    /// The `SubjectPublicKeyInfo`.
    pub(super) fn public_key(&self) -> &'a [u8] {
        self.public_key
    }

    /// The encoded value of an extension.
    pub(super) fn extension(&self, id: &[u8]) -> Option<&'a [u8]> {
        self.extensions.iter().find(|extension| extension.id == id).map(|extension| extension.value)
    }

    /// The version 3 certificate as version 1, signed by `issuer`.
    #[cfg(test)]
    pub(crate) fn to_version_1(&self, issuer: &rcgen::KeyPair) -> rustls_pki_types::CertificateDer<'static> {
        use der::{BIT_STRING, wrap};
        let (_, fields) = element(content(self.signed, SEQUENCE).unwrap(), VERSION).unwrap();
        let optional_fields = (0..6).fold(fields, |rest, _| any_element(rest).unwrap().2);
        let body = wrap(SEQUENCE, before(fields, optional_fields));
        let signature = [vec![0], rcgen::SigningKey::sign(issuer, &body).unwrap()].concat();
        wrap(SEQUENCE, &[body, wrap(SEQUENCE, self.algorithm), wrap(BIT_STRING, &signature)].concat()).into()
    }
}

/// The part of `bytes` that precedes its suffix `rest`.
fn before<'a>(bytes: &'a [u8], rest: &[u8]) -> &'a [u8] {
    &bytes[..bytes.len() - rest.len()]
}

/// The content of a bit string without unused bits.
fn whole_bytes(bytes: &[u8]) -> Option<&[u8]> {
    der::bit_string(bytes).filter(|(_, unused)| *unused == 0).map(|(bits, _)| bits)
}

/// Finds the extensions among the fields after the public key. Go ignores those that the version does not have.
fn extensions(mut fields: &[u8], version: u8) -> Option<Vec<Extension<'_>>> {
    if version >= 2 {
        (_, fields) = optional(fields, ISSUER_ID)?;
        (_, fields) = optional(fields, SUBJECT_ID)?;
    }
    if version < 3 || fields.first() != Some(&EXTENSIONS) {
        return Some(Vec::new());
    }
    der::each(content(content(fields, EXTENSIONS)?, SEQUENCE)?, SEQUENCE, Extension::parse)
}

/// Whether this is an RSA key of over 8192 bits, or with an exponent of over 31 bits. Go parses a certificate with such
/// a key, but does not use it.
pub(super) fn is_oversized_key(algorithm: &[u8], key: &[u8]) -> bool {
    let is_oversized = || {
        let (modulus, rest) = element(content(key, SEQUENCE)?, INTEGER)?;
        Some(modulus.strip_prefix(&[0]).unwrap_or(modulus).len() > 1024 || content(rest, INTEGER)?.len() > 4)
    };
    content(algorithm, OBJECT_IDENTIFIER) == Some(RSA) && is_oversized().unwrap_or(true)
}

/// Splits an algorithm into its object identifier and its encoded parameters, which may be empty.
fn split_algorithm(fields: &[u8]) -> Option<(&[u8], &[u8])> {
    der::object_identifier(fields)
        .filter(|(_, parameters)| parameters.is_empty() || any_element(parameters).is_some())
}

/// Whether a key has the form of its kind. aws-lc-rs checks its value when it is used.
fn is_key(algorithm: &[u8], key: &[u8]) -> Option<bool> {
    let (kind, parameters) = split_algorithm(algorithm)?;
    Some(match kind {
        RSA => {
            let (modulus, rest) = element(content(key, SEQUENCE)?, INTEGER)?;
            let exponent = der::small_integer(content(rest, INTEGER)?)?;
            parameters.starts_with(&[5, 0]) && der::is_unsigned(modulus) && modulus != [0] && exponent > 0
        }
        ECDSA => matches!(
            (content(parameters, OBJECT_IDENTIFIER)?, key.first()?, key.len()),
            (P224, 4, 57) | (P256, 4, 65) | (P384, 4, 97) | (P521, 4, 133)
        ),
        ED25519 => parameters.is_empty() && key.len() == 32,
        _ => true,
    })
}

/// Splits off a time. Beyond RFC 5280, Go accepts an offset from UTC, and a UTCTime without seconds. A time before
/// 1970 becomes 1970.
fn time(bytes: &[u8]) -> Option<(SystemTime, &[u8])> {
    let (tag, text, rest) = any_element(bytes)?;
    let (digits, zone) = text.split_at(text.iter().position(|byte| !byte.is_ascii_digit())?);
    let numbers = two_digit_numbers(digits)?;
    let (century, fields) = match (tag, numbers.as_slice()) {
        (UTC_TIME, fields @ [50..=99, ..]) => (19, fields),
        (UTC_TIME, fields) => (20, fields),
        (GENERALIZED_TIME, [century, fields @ ..]) if fields.len() == 6 => (i16::from(*century), fields),
        _ => return None,
    };
    let [year, month, day, hour, minute, ref second @ ..] = *fields else { return None };
    let second = (second.len() <= 1).then(|| second.first().copied().unwrap_or_default())?;
    let time = DateTime::new(century * 100 + i16::from(year), month, day, hour, minute, second, 0).ok()?;
    let elapsed = Duration::try_from(time.duration_since(date(1970, 1, 1).at(0, 0, 0, 0)) - offset(zone)?);
    Some((SystemTime::UNIX_EPOCH + elapsed.unwrap_or_default(), rest))
}

/// Parses `Z`, or an offset other than zero such as `+0130`.
fn offset(zone: &[u8]) -> Option<SignedDuration> {
    let (sign, digits) = match zone {
        b"Z" => return Some(SignedDuration::ZERO),
        [b'+', digits @ ..] => (1, digits),
        [b'-', digits @ ..] => (-1, digits),
        _ => return None,
    };
    let [hours @ 0..=24, minutes @ 0..=59] = two_digit_numbers(digits)?[..] else { return None };
    let minutes = i64::from(hours) * 60 + i64::from(minutes);
    (minutes != 0).then(|| SignedDuration::from_mins(sign * minutes))
}

fn two_digit_numbers(digits: &[u8]) -> Option<Vec<i8>> {
    let number = |pair: &[u8]| match *pair {
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => Some(((tens - b'0') * 10 + (ones - b'0')).cast_signed()),
        _ => None,
    };
    digits.chunks(2).map(number).collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, PublicKeyData, date_time_ymd};

    use super::*;

    fn seconds(time: SystemTime) -> u64 {
        time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs()
    }

    #[test]
    fn both_versions_give_their_validity_and_key() {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["weir.example".to_owned()]).unwrap();
        params.not_before = date_time_ymd(1999, 12, 31);
        params.not_after = date_time_ymd(9999, 12, 31);
        let version_3 = params.self_signed(&key).unwrap().der().clone();
        let version_1 = Certificate::parse(&version_3).unwrap().to_version_1(&key);
        for (der, is_version_1) in [(&version_3, false), (&version_1, true)] {
            let certificate = Certificate::parse(der).unwrap();
            assert_eq!(certificate.version == 1, is_version_1);
            assert_eq!(certificate.has_alternative_names(), !is_version_1);
            assert_eq!(seconds(certificate.not_before()), 946_598_400);
            assert_eq!(seconds(certificate.not_after()), 253_402_214_400);
            assert_eq!(certificate.public_key(), key.subject_public_key_info());
            for end in 0..der.len() {
                assert!(Certificate::parse(&der[..end]).is_none(), "truncated at {end}");
            }
        }
    }
}
