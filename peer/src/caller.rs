//! Derives a peer's role from the DNS names in its certificate. They must identify exactly one role, because
//! a certificate with two would let its holder choose.
//!
//! A certificate names a role and a shard, and not an address or a single replica, because pods move and the
//! replicas of a shard are interchangeable.

use std::fmt;

use rustls_pki_types::CertificateDer;
use webpki::EndEntityCert;
use weir_core::Slot;

/// The TLS server name that all shard nodes share and all dialers verify.
pub(crate) const SHARD_DNS_NAME: &str = "shard.weir.internal";
/// The DNS name in a proxy's certificate.
pub(crate) const PROXY_DNS_NAME: &str = "proxy.weir.internal";

/// The authenticated role of a peer. [`PeerServer`](super::PeerServer) adds it to the extensions of every
/// request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Caller {
    /// A proxy.
    Proxy,
    /// A shard node.
    Shard {
        /// The shard index, less than `count`.
        index: usize,
        /// The number of shards, from 1 to the number of slots.
        count: usize,
    },
    /// Any local process, when peer certificates are not configured.
    Trusted,
}

/// The reason a certificate does not identify a peer.
#[derive(Debug, thiserror::Error)]
pub enum CallerError {
    /// The chain is empty.
    #[error("no certificate was presented")]
    NoCertificate,
    /// webpki cannot parse the certificate.
    #[error("cannot parse the certificate")]
    Unreadable(#[source] webpki::Error),
    /// No DNS name identifies a role.
    #[error("the certificate names no weir role")]
    NoRole,
    /// The DNS names identify more than one role.
    #[error("the certificate names more than one weir role")]
    SeveralRoles,
}

impl Caller {
    /// The caller of a request, or `None` if it did not come through a [`PeerServer`](super::PeerServer).
    pub fn of(extensions: &http::Extensions) -> Option<Self> {
        extensions.get().copied()
    }

    /// The role in a chain's leaf certificate. This does not verify the chain.
    pub(crate) fn from_chain(chain: &[CertificateDer<'_>]) -> Result<Self, CallerError> {
        let leaf = chain.first().ok_or(CallerError::NoCertificate)?;
        let leaf = EndEntityCert::try_from(leaf).map_err(CallerError::Unreadable)?;
        let mut roles = leaf.valid_dns_names().filter_map(Self::from_dns_name);
        let role = roles.next().ok_or(CallerError::NoRole)?;
        if roles.any(|other| other != role) { Err(CallerError::SeveralRoles) } else { Ok(role) }
    }

    fn from_dns_name(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase();
        if name == PROXY_DNS_NAME {
            return Some(Self::Proxy);
        }
        let label = name.strip_suffix(SHARD_DNS_NAME)?.strip_suffix('.')?;
        let (index, count) = label.split_once("-of-")?;
        let index = number(index)?;
        let count = number(count)?;
        (index < count && count <= Slot::COUNT).then_some(Self::Shard { index, count })
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Proxy => f.write_str("proxy"),
            Self::Shard { index, count } => write!(f, "shard {index}/{count}"),
            Self::Trusted => f.write_str("local process"),
        }
    }
}

/// The DNS name that identifies the nodes of one shard.
pub(crate) fn shard_name(index: usize, count: usize) -> String {
    format!("{index}-of-{count}.{SHARD_DNS_NAME}")
}

/// Parses a number in canonical form: no sign or leading zeros.
fn number(text: &str) -> Option<usize> {
    text.parse::<usize>().ok().filter(|number| number.to_string() == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_dns_names_to_roles() {
        let shard = |index, count| Some(Caller::Shard { index, count });
        for (name, role) in [
            ("proxy.weir.internal", Some(Caller::Proxy)),
            ("Proxy.Weir.Internal", Some(Caller::Proxy)),
            ("0-of-4.shard.weir.internal", shard(0, 4)),
            ("3-of-4.SHARD.weir.internal", shard(3, 4)),
            ("255-of-256.shard.weir.internal", shard(255, 256)),
            ("4-of-4.shard.weir.internal", None),
            ("0-of-0.shard.weir.internal", None),
            ("0-of-257.shard.weir.internal", None),
            ("0-of-18446744073709551616.shard.weir.internal", None),
            ("00-of-4.shard.weir.internal", None),
            ("+0-of-4.shard.weir.internal", None),
            ("-of-4.shard.weir.internal", None),
            ("0-of-4-of-4.shard.weir.internal", None),
            ("0-of-4.proxy.weir.internal", None),
            ("0-of-4shard.weir.internal", None),
            ("shard.weir.internal", None),
            ("*.shard.weir.internal", None),
            ("a.proxy.weir.internal", None),
            ("proxy.weir.internal.example", None),
            ("", None),
        ] {
            assert_eq!(Caller::from_dns_name(name), role, "{name}");
        }
    }

    #[test]
    fn missing_or_malformed_certificate_has_no_role() {
        assert!(matches!(Caller::from_chain(&[]), Err(CallerError::NoCertificate)));
        let garbage = CertificateDer::from(b"0\x82\xff".as_slice());
        assert!(matches!(Caller::from_chain(&[garbage]), Err(CallerError::Unreadable(_))));
    }

    #[test]
    fn shard_name_round_trips() {
        for (index, count) in [(0, 1), (7, 8), (255, 256)] {
            assert_eq!(
                Caller::from_dns_name(&shard_name(index, count)),
                Some(Caller::Shard { index, count })
            );
        }
    }
}
