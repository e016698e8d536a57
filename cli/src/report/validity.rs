//! The validity period of a certificate chain or of a bundle of CAs.

use std::time::{SystemTime, UNIX_EPOCH};

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use weir_daemon::tls::Certificate;

/// A period in Unix time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Validity {
    pub(crate) not_before: u64,
    pub(crate) not_after: u64,
}

impl Validity {
    /// A chain needs all of its certificates. This is the period of one that is not valid, or else of the next to expire.
    pub(crate) fn of_chain(chain: &[CertificateDer<'_>], now: SystemTime) -> Option<Self> {
        chain.iter().filter_map(Self::of).min_by_key(|period| (period.contains(now), period.not_after))
    }

    /// Any valid CA may be the one that signs, so the next to expire counts. Others count only if none is valid.
    pub(crate) fn of_bundle(bundle: &[CertificateDer<'_>], now: SystemTime) -> Option<Self> {
        let periods = || bundle.iter().filter_map(Self::of);
        let next = periods().filter(|period| period.contains(now)).min_by_key(|period| period.not_after);
        next.or_else(|| periods().max_by_key(|period| period.not_after))
    }

    /// In seconds.
    pub(crate) fn lifetime(self) -> u64 {
        self.not_after.saturating_sub(self.not_before)
    }

    fn of(der: &CertificateDer<'_>) -> Option<Self> {
        let certificate = Certificate::parse(der)?;
        Some(Self {
            not_before: unix_time(certificate.not_before()),
            not_after: unix_time(certificate.not_after()),
        })
    }

    fn contains(self, time: SystemTime) -> bool {
        (self.not_before..=self.not_after).contains(&unix_time(time))
    }
}

pub(crate) fn unix_time(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// The certificates in PEM text, up to the first error.
pub(crate) fn parse(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem).map_while(Result::ok).collect()
}
