//! Verifies a connection's client certificate against the current client CA and caches the result.

use std::{
    fmt::{self, Write},
    ops::RangeInclusive,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime},
};

use aws_lc_rs::digest::{SHA256, digest};
use rustls_pki_types::CertificateDer;

use super::{ClientCa, ClientTls, Subject};
use crate::tls::chain::Chain;

/// How long a connection caches a rejection. A certificate that is not valid yet may become so.
const REJECTION_TTL: Duration = Duration::from_secs(5);

/// A verified client certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClientCertificate {
    /// The SHA-256 fingerprint of the certificate, in hex.
    pub sha256: String,
    /// The certificate's subject.
    pub subject: Subject,
}

/// The result of verifying a client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChainVerification {
    /// The certificate is valid and identifies its subject.
    Verified(Arc<ClientCertificate>),
    /// The certificate is untrusted, expired or not valid for client authentication, or its subject cannot be
    /// parsed.
    Unknown,
}

/// The certificate chain that a client presented on one connection, leaf first.
pub struct PresentedChain {
    tls: ClientTls,
    chain: Vec<CertificateDer<'static>>,
    cached: Mutex<Option<CachedVerification>>,
}

struct CachedVerification {
    client_ca: Arc<ClientCa>,
    /// Starts at the verification, since the clock may be set back.
    valid: RangeInclusive<SystemTime>,
    result: ChainVerification,
}

impl PresentedChain {
    pub(super) fn new(tls: ClientTls, chain: Vec<CertificateDer<'static>>) -> Self {
        Self { tls, chain, cached: Mutex::new(None) }
    }

    /// Verifies the chain against the current client CA. A success is cached until the CA changes or a
    /// certificate expires.
    pub fn verify(&self) -> ChainVerification {
        self.verify_at(SystemTime::now())
    }

    pub(super) fn verify_at(&self, now: SystemTime) -> ChainVerification {
        let Some(client_ca) = self.tls.client_ca() else { return ChainVerification::Unknown };
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(CachedVerification { client_ca: cached_ca, valid, result }) = &*cached
            && Arc::ptr_eq(cached_ca, &client_ca)
            && valid.contains(&now)
        {
            return result.clone();
        }
        let (result, valid_until) = match self.verify_uncached(&client_ca, now) {
            Some((certificate, expiry)) => (ChainVerification::Verified(Arc::new(certificate)), expiry),
            None => (ChainVerification::Unknown, now + REJECTION_TTL),
        };
        *cached = Some(CachedVerification { client_ca, valid: now..=valid_until, result: result.clone() });
        result
    }

    fn verify_uncached(
        &self,
        client_ca: &ClientCa,
        now: SystemTime,
    ) -> Option<(ClientCertificate, SystemTime)> {
        let (leaf, intermediates) = self.chain.split_first()?;
        match client_ca.verifier.verify(Chain { leaf, intermediates }, now) {
            Ok((subject, expiry)) => Some((ClientCertificate { sha256: sha256_hex(leaf), subject }, expiry)),
            Err(reason) => {
                client_ca.verifier.log_rejection(leaf, &reason.to_string());
                None
            }
        }
    }
}

impl fmt::Debug for PresentedChain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PresentedChain").field("certificates", &self.chain.len()).finish_non_exhaustive()
    }
}

fn sha256_hex(certificate: &[u8]) -> String {
    let mut text = String::with_capacity(64);
    for byte in digest(&SHA256, certificate).as_ref() {
        write!(text, "{byte:02x}").expect("writing to a String cannot fail");
    }
    text
}
