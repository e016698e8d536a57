//! Splits an X.509 certificate of any version into its fields. webpki reads version 3 only, but MicroK8s and
//! `openssl x509 -req` issue version 1, and Kubernetes accepts it.

use std::time::{Duration, SystemTime};

use jiff::civil::{DateTime, date};
use rustls_pki_types::{CertificateDer, UnixTime};

use super::der::{OBJECT_IDENTIFIER, SEQUENCE, any_element, element, wrap};

const INTEGER: u8 = 0x02;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;

/// The field `version` of a version 3 certificate.
const VERSION_3: &[u8] = &[VERSION, 3, INTEGER, 1, 2];

/// The DER-encoded object identifiers of extensions.
const SUBJECT_ALTERNATIVE_NAME: &[u8] = &[0x55, 0x1d, 17];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];

/// A parsed certificate. Parsing does not verify it.
#[derive(Clone, Debug)]
pub struct Certificate<'a> {
    /// The `TBSCertificate`, which the issuer has signed.
    signed: &'a [u8],
    /// The signature's algorithm and value.
    signature: &'a [u8],
    is_version_1: bool,
    /// The fields that all versions have, from the serial number to the public key.
    common_fields: &'a [u8],
    not_before: SystemTime,
    not_after: SystemTime,
    subject: &'a [u8],
    public_key: &'a [u8],
    extensions: Vec<Extension<'a>>,
}

#[derive(Clone, Debug)]
struct Extension<'a> {
    id: &'a [u8],
    encoded: &'a [u8],
}

/// A certificate that was encoded again, so that webpki reads it. Its signature is that of the original.
pub(super) struct Rewritten {
    /// Its `TBSCertificate`, which nobody has signed.
    pub(super) body: Vec<u8>,
    pub(super) der: CertificateDer<'static>,
}

impl<'a> Certificate<'a> {
    /// Parses a DER-encoded certificate. Returns `None` if it is malformed.
    pub fn parse(der: &'a [u8]) -> Option<Self> {
        let (content, _) = element(der, SEQUENCE).filter(|(_, rest)| rest.is_empty())?;
        let (body, signature) = element(content, SEQUENCE)?;
        let after_version = element(body, VERSION).map(|(_, rest)| rest);
        let fields = after_version.unwrap_or(body);
        let (_serial_number, rest) = element(fields, INTEGER)?;
        let (_algorithm, rest) = element(rest, SEQUENCE)?;
        let (_issuer, rest) = element(rest, SEQUENCE)?;
        let (validity, rest) = element(rest, SEQUENCE)?;
        let (subject, from_key) = element(rest, SEQUENCE)?;
        let (_, optional_fields) = element(from_key, SEQUENCE)?;
        let (not_before, validity) = time(validity)?;
        let (not_after, _) = time(validity)?;
        if after_version.is_none() && !optional_fields.is_empty() {
            return None;
        }
        Some(Self {
            signed: before(content, signature),
            signature,
            is_version_1: after_version.is_none(),
            common_fields: before(fields, optional_fields),
            not_before,
            not_after,
            subject,
            public_key: before(from_key, optional_fields),
            extensions: extensions(optional_fields)?,
        })
    }

    /// The start of the validity period.
    pub fn not_before(&self) -> SystemTime {
        self.not_before
    }

    /// The end of the validity period.
    pub fn not_after(&self) -> SystemTime {
        self.not_after
    }

    /// Whether it is an X.509 version 1 certificate, which has no extensions.
    pub fn is_version_1(&self) -> bool {
        self.is_version_1
    }

    /// Whether it has subject alternative names. Clients ignore the common name of a serving certificate.
    pub fn has_alternative_names(&self) -> bool {
        self.extensions.iter().any(|extension| extension.id == SUBJECT_ALTERNATIVE_NAME)
    }

    /// The content of the subject's outer sequence.
    pub(crate) fn subject(&self) -> &'a [u8] {
        self.subject
    }

    /// A version 3 certificate with this one's public key, only for checking a handshake's signature.
    pub(crate) fn for_handshake(&self) -> CertificateDer<'static> {
        self.rewrite(&[]).der
    }

    pub(super) fn is_valid_at(&self, now: UnixTime) -> bool {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(now.as_secs());
        (self.not_before..=self.not_after).contains(&now)
    }

    /// The `SubjectPublicKeyInfo`.
    pub(super) fn public_key(&self) -> &'a [u8] {
        self.public_key
    }

    /// The bytes that the issuer has signed.
    pub(super) fn signed(&self) -> &'a [u8] {
        self.signed
    }

    /// The certificate as version 3, without the basic constraints that could make it a CA.
    pub(super) fn as_leaf(&self) -> Rewritten {
        let kept = self.extensions.iter().filter(|extension| extension.id != BASIC_CONSTRAINTS);
        let extensions: Vec<u8> = kept.flat_map(|extension| extension.encoded).copied().collect();
        self.rewrite(&extensions)
    }

    fn rewrite(&self, extensions: &[u8]) -> Rewritten {
        let mut fields = [VERSION_3, self.common_fields].concat();
        if !extensions.is_empty() {
            fields.extend(wrap(EXTENSIONS, &wrap(SEQUENCE, extensions)));
        }
        let body = wrap(SEQUENCE, &fields);
        let der = wrap(SEQUENCE, &[body.as_slice(), self.signature].concat()).into();
        Rewritten { body, der }
    }

    /// The certificate as version 1, signed by `issuer`.
    #[cfg(test)]
    pub(crate) fn to_version_1(&self, issuer: &rcgen::KeyPair) -> CertificateDer<'static> {
        const BIT_STRING: u8 = 0x03;
        let body = wrap(SEQUENCE, self.common_fields);
        let (algorithm, _) = element(self.signature, SEQUENCE).unwrap();
        let signature = [vec![0], rcgen::SigningKey::sign(issuer, &body).unwrap()].concat();
        wrap(SEQUENCE, &[body, wrap(SEQUENCE, algorithm), wrap(BIT_STRING, &signature)].concat()).into()
    }
}

/// The part of `bytes` that precedes its suffix `rest`.
fn before<'a>(bytes: &'a [u8], rest: &[u8]) -> &'a [u8] {
    &bytes[..bytes.len() - rest.len()]
}

/// Finds the extensions among the fields after the public key.
fn extensions(mut fields: &[u8]) -> Option<Vec<Extension<'_>>> {
    let mut found = Vec::new();
    while !fields.is_empty() {
        let (tag, content, rest) = any_element(fields)?;
        fields = rest;
        if tag != EXTENSIONS {
            continue;
        }
        let (mut list, _) = element(content, SEQUENCE)?;
        while !list.is_empty() {
            let (extension, rest) = element(list, SEQUENCE)?;
            let (id, _) = element(extension, OBJECT_IDENTIFIER)?;
            found.push(Extension { id, encoded: before(list, rest) });
            list = rest;
        }
    }
    Some(found)
}

/// Splits off a time in one of the two forms of RFC 5280, 4.1.2.5. A time before 1970 becomes 1970.
fn time(bytes: &[u8]) -> Option<(SystemTime, &[u8])> {
    let (tag, text, rest) = any_element(bytes)?;
    let pair = |digits: &[u8]| std::str::from_utf8(digits).ok()?.parse::<i8>().ok();
    let pairs: Vec<i8> = text.strip_suffix(b"Z")?.chunks(2).map(pair).collect::<Option<_>>()?;
    let (century, fields) = match (tag, pairs.as_slice()) {
        (UTC_TIME, [50..=99, ..]) => (19, pairs.as_slice()),
        (UTC_TIME, fields) => (20, fields),
        (GENERALIZED_TIME, [century, fields @ ..]) => (i16::from(*century), fields),
        _ => return None,
    };
    let &[year, month, day, hour, minute, second] = fields else { return None };
    let time = DateTime::new(century * 100 + i16::from(year), month, day, hour, minute, second, 0).ok()?;
    let elapsed = Duration::try_from(time.duration_since(date(1970, 1, 1).at(0, 0, 0, 0)));
    Some((SystemTime::UNIX_EPOCH + elapsed.unwrap_or_default(), rest))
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
            assert_eq!(certificate.is_version_1(), is_version_1);
            assert_eq!(certificate.has_alternative_names(), !is_version_1);
            assert_eq!(seconds(certificate.not_before()), 946_598_400);
            assert_eq!(seconds(certificate.not_after()), 253_402_214_400);
            assert_eq!(certificate.public_key(), key.subject_public_key_info());
            for end in 0..der.len() {
                assert!(Certificate::parse(&der[..end]).is_none(), "truncated at {end}");
            }
        }
    }

    #[test]
    fn a_version_1_certificate_with_extensions_is_malformed() {
        let der = rcgen::generate_simple_self_signed(["weir.example".to_owned()]).unwrap().cert.der().clone();
        let certificate = Certificate::parse(&der).unwrap();
        let (fields, _) = element(certificate.signed, SEQUENCE).unwrap();
        let body = wrap(SEQUENCE, fields.strip_prefix(VERSION_3).unwrap());
        let changed = wrap(SEQUENCE, &[body.as_slice(), certificate.signature].concat());
        assert!(Certificate::parse(&changed).is_none());
    }
}
