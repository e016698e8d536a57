//! Verifies a certificate chain by the rules of Go's `crypto/x509`, which kube-apiserver and client-go use.
//!
//! webpki has other rules. It takes only a name and a key from a trust anchor and ignores key usage, so it accepts
//! chains that Go refuses. It also refuses some that Go accepts, such as a leaf of version 1 or one marked as a CA.
//! `tests/real/inputs` compares this module with Go on generated chains.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use rustls_pki_types::{CertificateDer, UnixTime};

use super::certificate::{Certificate, Decoded, is_oversized_key};
use super::extensions::ALTERNATIVE_NAMES;
use super::policies::PolicyCheck;
use super::signature::{self, SUPPORTED_KEYS};

/// The most issuers that are tried for one leaf, as in Go. Each costs a signature check.
const MAX_ISSUERS_TRIED: usize = 100;

/// DER-encoded extended key usages.
const ANY_PURPOSE: &[u8] = &[0x55, 0x1d, 37, 0];
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];

/// The certificates that a peer has presented.
#[derive(Clone, Copy)]
pub(crate) struct Chain<'a> {
    pub(crate) leaf: &'a CertificateDer<'a>,
    pub(crate) intermediates: &'a [CertificateDer<'a>],
}

/// The side of a connection that presents a chain.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    Client,
    Server,
}

/// Trusted certificates. They are kept whole, because their validity and extensions count too.
#[derive(Debug, Default)]
pub(crate) struct Roots(Vec<Root>);

#[derive(Debug)]
struct Root {
    subject: Vec<u8>,
    der: CertificateDer<'static>,
}

/// The reason why a chain is not valid. The messages are for the log of rejected clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChainError {
    #[error("it or a certificate sent with it is malformed; issue it again")]
    Malformed,
    #[error("it expired at {0}; renew it")]
    Expired(Timestamp),
    #[error("it is not valid before {0}; check the clocks")]
    NotYetValid(Timestamp),
    #[error("a CA in its chain is valid only from {from} until {until}; renew that CA")]
    CaOutsideValidity { from: Timestamp, until: Timestamp },
    #[error("it or a CA in its chain has an unknown critical extension; issue that one again")]
    UnknownCriticalExtension,
    #[error(
        "its issuer is not in --client-ca-file; add that CA, or have the client send its intermediate certificates"
    )]
    UnknownIssuer,
    #[error(
        "its signature is not that of the CA of the same name in --client-ca-file, or that CA's RSA key has fewer \
         than 2048 bits; issue it again"
    )]
    BadSignature,
    #[error("its signature algorithm is not supported; sign it with SHA-256, by a CA with {SUPPORTED_KEYS}")]
    UnsupportedAlgorithm,
    #[error("an issuer in its chain is not marked as a CA or lacks keyCertSign; have a CA issue it")]
    IssuerIsNoCa,
    #[error("its chain is longer than a CA's path length allows; have a higher CA issue it")]
    PathTooLong,
    #[error(
        "the extended key usage of it or of a CA in its chain lacks clientAuth; issue that one with the usage"
    )]
    WrongPurpose,
    #[error("its chain has an alternative name outside a CA's name constraints; issue it without that name")]
    NameNotPermitted,
    #[error("its chain lacks a certificate policy that it requires; issue it with that policy")]
    PolicyMissing,
    #[error(
        "its chain has over {MAX_ISSUERS_TRIED} possible issuers; have the client send fewer certificates"
    )]
    TooManyIssuers,
}

/// A depth-first search for a valid path from a leaf to a root.
struct Search<'a> {
    roots: &'a Roots,
    intermediates: &'a [Decoded<'a>],
    purpose: Purpose,
    now: SystemTime,
    issuers_tried: usize,
}

impl Roots {
    /// Trusts a certificate, unless it is malformed.
    pub(crate) fn add(&mut self, der: CertificateDer<'static>) -> Result<(), ChainError> {
        let subject = decode(&der)?.certificate.subject().to_vec();
        self.0.push(Root { subject, der });
        Ok(())
    }

    /// The content of each subject's outer sequence.
    pub(crate) fn subjects(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(|root| root.subject.as_slice())
    }
}

impl Chain<'_> {
    /// Checks that the leaf is one of `roots` or has a path to one, and that every certificate on that path, the root
    /// included, is valid at `now` and allows those below it. Returns the time at which the first of them expires.
    pub(crate) fn verify(
        self,
        roots: &Roots,
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<SystemTime, ChainError> {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(now.as_secs());
        let leaf = decode(self.leaf)?;
        let intermediates: Vec<_> = self.intermediates.iter().map(decode).collect::<Result<_, _>>()?;
        intermediates.iter().chain([&leaf]).try_for_each(|presented| check_key(&presented.certificate))?;
        if now < leaf.certificate.not_before() {
            return Err(ChainError::NotYetValid(timestamp(leaf.certificate.not_before())));
        }
        if now > leaf.certificate.not_after() {
            return Err(ChainError::Expired(timestamp(leaf.certificate.not_after())));
        }
        check_extensions(&leaf, purpose)?;
        if roots.0.iter().any(|root| *root.der == **self.leaf) {
            return Ok(leaf.certificate.not_after());
        }
        Search { roots, intermediates: &intermediates, purpose, now, issuers_tried: 0 }.extend(&[&leaf])
    }
}

impl Search<'_> {
    /// Tries each issuer of the last certificate of `path`, which starts at the leaf. Returns the expiry of the first
    /// path to a root, or else the first failure.
    fn extend(&mut self, path: &[&Decoded<'_>]) -> Result<SystemTime, ChainError> {
        let issuer = path[path.len() - 1].certificate.issuer;
        let Self { roots, intermediates, .. } = *self;
        let mut failure = None;
        for root in roots.0.iter().filter(|root| root.subject == issuer) {
            let root = decode(&root.der)?;
            self.count_issuer()?;
            let Err(error) =
                self.check_issuer(&root, path).and_then(|()| check_names_and_policies(&root, path))
            else {
                let expiries = path.iter().map(|below| below.certificate.not_after());
                return Ok(expiries.fold(root.certificate.not_after(), SystemTime::min));
            };
            failure.get_or_insert(error);
        }
        for ca in intermediates.iter().filter(|ca| ca.certificate.subject() == issuer) {
            self.count_issuer()?;
            // Only a root may be older than version 3, and so without basic constraints.
            let is_ca = ca.extensions.is_ca == Some(true);
            let checked = if is_ca { self.check_issuer(ca, path) } else { Err(ChainError::IssuerIsNoCa) };
            match checked.and_then(|()| self.extend(&[path, &[ca]].concat())) {
                Ok(expiry) => return Ok(expiry),
                Err(error) => failure.get_or_insert(error),
            };
        }
        Err(failure.unwrap_or(ChainError::UnknownIssuer))
    }

    fn count_issuer(&mut self) -> Result<(), ChainError> {
        self.issuers_tried += 1;
        require(self.issuers_tried <= MAX_ISSUERS_TRIED, ChainError::TooManyIssuers)
    }

    /// Checks that `ca` has signed the last certificate of `path`, and was allowed to.
    fn check_issuer(&self, ca: &Decoded<'_>, path: &[&Decoded<'_>]) -> Result<(), ChainError> {
        let Decoded { certificate, extensions } = ca;
        let is_cycle = path.iter().any(|below| is_same_holder(&below.certificate, certificate));
        require(!is_cycle, ChainError::UnknownIssuer)?;
        check_key(certificate)?;
        let is_signed = signature::is_issued_by(&path[path.len() - 1].certificate, certificate);
        require(is_signed.ok_or(ChainError::UnsupportedAlgorithm)?, ChainError::BadSignature)?;
        let is_ca = extensions.is_ca.unwrap_or(certificate.version < 3);
        require(is_ca && extensions.may_sign_certificates(), ChainError::IssuerIsNoCa)?;
        require(extensions.max_path_length.is_none_or(|max| path.len() - 1 <= max), ChainError::PathTooLong)?;
        let from = certificate.not_before();
        let until = certificate.not_after();
        if !(from..=until).contains(&self.now) {
            return Err(ChainError::CaOutsideValidity { from: timestamp(from), until: timestamp(until) });
        }
        check_extensions(ca, self.purpose)
    }
}

fn check_key(certificate: &Certificate<'_>) -> Result<(), ChainError> {
    require(!is_oversized_key(certificate.key_algorithm, certificate.key), ChainError::UnsupportedAlgorithm)
}

/// The checks that are the same for a leaf and a CA.
fn check_extensions(decoded: &Decoded<'_>, purpose: Purpose) -> Result<(), ChainError> {
    require(!decoded.extensions.has_unknown_critical, ChainError::UnknownCriticalExtension)?;
    let needed = match purpose {
        Purpose::Client => CLIENT_AUTH,
        Purpose::Server => SERVER_AUTH,
    };
    let allowed = &decoded.extensions.purposes;
    require(
        allowed.is_empty() || allowed.contains(&needed) || allowed.contains(&ANY_PURPOSE),
        ChainError::WrongPurpose,
    )
}

/// The checks of a whole path. They come last, so that a stranger's certificates do not cause their work.
fn check_names_and_policies(root: &Decoded<'_>, path: &[&Decoded<'_>]) -> Result<(), ChainError> {
    for (height, ca) in path.iter().copied().chain([root]).enumerate() {
        let Some(constraints) = &ca.extensions.name_constraints else { continue };
        let is_permitted = path[..height].iter().all(|below| constraints.allow(&below.extensions.names));
        require(is_permitted, ChainError::NameNotPermitted)?;
    }
    let policies = path[1..].iter().rev().try_fold(PolicyCheck::new(), |check, ca| {
        check.through(&ca.extensions.policies, ca.certificate.issuer == ca.certificate.subject())
    });
    require(
        policies.is_some_and(|check| check.allows(&path[0].extensions.policies)),
        ChainError::PolicyMissing,
    )
}

/// Whether both have the same names and key, as a CA has with its cross-signed copy.
fn is_same_holder(one: &Certificate<'_>, other: &Certificate<'_>) -> bool {
    one.subject() == other.subject()
        && one.public_key() == other.public_key()
        && one.extension(ALTERNATIVE_NAMES) == other.extension(ALTERNATIVE_NAMES)
}

fn decode<'a>(der: &'a CertificateDer<'_>) -> Result<Decoded<'a>, ChainError> {
    Certificate::parse(der).and_then(Certificate::decode).ok_or(ChainError::Malformed)
}

fn require(holds: bool, error: ChainError) -> Result<(), ChainError> {
    if holds { Ok(()) } else { Err(error) }
}

/// The last hours of the year 9999 are beyond a [`Timestamp`].
fn timestamp(time: SystemTime) -> Timestamp {
    Timestamp::try_from(time).unwrap_or(Timestamp::MAX)
}
