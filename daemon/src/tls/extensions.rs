//! Reads the extensions of a certificate. Those that no check uses are read too, because Go refuses a certificate
//! in which one of them is malformed.

use std::collections::BTreeSet;

use super::der::{
    self, BOOLEAN, INTEGER, OBJECT_IDENTIFIER, OCTET_STRING, SEQUENCE, content, element, optional,
};
use super::names::{Name, NameConstraints};
use super::policies::Policies;

/// DER-encoded object identifiers.
pub(super) const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 17];
const SUBJECT_KEY_ID: &[u8] = &[0x55, 0x1d, 14];
const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 30];
const CRL_DISTRIBUTION_POINTS: &[u8] = &[0x55, 0x1d, 31];
const POLICIES: &[u8] = &[0x55, 0x1d, 32];
const POLICY_MAPPINGS: &[u8] = &[0x55, 0x1d, 33];
const AUTHORITY_KEY_ID: &[u8] = &[0x55, 0x1d, 35];
const POLICY_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 36];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37];
const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 0x1d, 54];
const AUTHORITY_INFO_ACCESS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 1];

/// The nine defined bits of a key usage, and keyCertSign among them.
const DEFINED_USAGES: u16 = 0xff80;
const KEY_CERT_SIGN: u16 = 0x0400;

/// One extension, with its value still encoded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extension<'a> {
    pub(super) id: &'a [u8],
    is_critical: bool,
    pub(super) value: &'a [u8],
}

/// The decoded extensions of a certificate.
#[derive(Debug, Default)]
pub(super) struct Extensions<'a> {
    /// `None` without basic constraints.
    pub(super) is_ca: Option<bool>,
    /// How many intermediate CAs may be below this one.
    pub(super) max_path_length: Option<usize>,
    key_usage: u16,
    /// The extended key usages. None means any.
    pub(super) purposes: Vec<&'a [u8]>,
    pub(super) names: Vec<Name<'a>>,
    pub(super) name_constraints: Option<NameConstraints<'a>>,
    pub(super) policies: Policies<'a>,
    pub(super) has_unknown_critical: bool,
}

impl<'a> Extension<'a> {
    /// Parses the content of an extension's sequence.
    pub(super) fn parse(fields: &'a [u8]) -> Option<Self> {
        let (id, rest) = der::object_identifier(fields)?;
        let (critical, rest) = optional(rest, BOOLEAN)?;
        Some(Self { id, is_critical: der::boolean(critical)?, value: content(rest, OCTET_STRING)? })
    }
}

impl<'a> Extensions<'a> {
    /// Returns `None` if an extension is malformed or repeated.
    pub(super) fn decode(list: &[Extension<'a>]) -> Option<Self> {
        let mut decoded = Self::default();
        let mut seen = BTreeSet::new();
        for extension in list {
            seen.insert(extension.id).then_some(())?;
            let is_understood = decoded.add(extension)?;
            decoded.has_unknown_critical |= extension.is_critical && !is_understood;
        }
        Some(decoded)
    }

    /// Whether the key usage allows signing certificates. One without any bit allows everything.
    pub(super) fn may_sign_certificates(&self) -> bool {
        self.key_usage == 0 || self.key_usage & KEY_CERT_SIGN != 0
    }

    /// Decodes one extension, and returns whether it was understood.
    fn add(&mut self, extension: &Extension<'a>) -> Option<bool> {
        let value = extension.value;
        let sequence = content(value, SEQUENCE);
        match extension.id {
            SUBJECT_KEY_ID | AUTHORITY_KEY_ID | AUTHORITY_INFO_ACCESS if extension.is_critical => {
                return None;
            }
            SUBJECT_KEY_ID => content(value, OCTET_STRING).map(drop)?,
            AUTHORITY_KEY_ID => optional(sequence?, 0x80).map(drop)?,
            AUTHORITY_INFO_ACCESS => der::each(sequence?, SEQUENCE, check_access_description).map(drop)?,
            CRL_DISTRIBUTION_POINTS => der::each(sequence?, SEQUENCE, check_distribution_point).map(drop)?,
            KEY_USAGE => {
                let (bits, _) = der::bit_string(value)?;
                let first_two = [0, 1].map(|index| bits.get(index).copied().unwrap_or_default());
                self.key_usage = u16::from_be_bytes(first_two) & DEFINED_USAGES;
            }
            BASIC_CONSTRAINTS => {
                let (is_ca, rest) = optional(sequence?, BOOLEAN)?;
                self.is_ca = Some(der::boolean(is_ca)?);
                if let (Some(length), _) = optional(rest, INTEGER)? {
                    self.max_path_length = Some(usize::try_from(der::small_integer(length)?).ok()?);
                }
            }
            EXTENDED_KEY_USAGE => {
                let purpose = |id| der::is_small_identifier(id).then_some(id);
                self.purposes = der::each(sequence?, OBJECT_IDENTIFIER, purpose)?;
            }
            ALTERNATIVE_NAMES => {
                self.names = Name::parse_all(sequence?)?;
                return Some(!self.names.is_empty());
            }
            NAME_CONSTRAINTS => {
                let constraints = self.name_constraints.insert(NameConstraints::parse(value)?);
                return Some(!constraints.has_unknown_kind());
            }
            POLICIES => self.policies.read_asserted(sequence?)?,
            POLICY_MAPPINGS => self.policies.read_mappings(sequence?)?,
            POLICY_CONSTRAINTS => self.policies.read_constraints(sequence?)?,
            INHIBIT_ANY_POLICY => self.policies.read_inhibit_any(content(value, INTEGER)?)?,
            _ => return Some(false),
        }
        Some(true)
    }
}

fn check_access_description(fields: &[u8]) -> Option<()> {
    let (_method, location) = der::object_identifier(fields)?;
    optional(location, Name::URI_TAG).map(drop)
}

fn check_distribution_point(fields: &[u8]) -> Option<()> {
    let (Some(name), _) = optional(fields, 0xa0)? else { return Some(()) };
    let mut full_names = content(name, 0xa0)?;
    while full_names.first() == Some(&Name::URI_TAG) {
        (_, full_names) = element(full_names, Name::URI_TAG)?;
    }
    Some(())
}
