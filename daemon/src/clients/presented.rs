//! Verifies a connection's client certificate against the current client CA and caches the result.

use std::{
    fmt::{self, Write},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use ring::digest::{SHA256, digest};
use rustls_pki_types::CertificateDer;
use tokio::time::Instant;

use super::{ClientCa, ClientTls, Subject};
use crate::tls::chain::Chain;

/// How long a connection caches its verification result, which takes about 0.1 ms to compute. An expired
/// certificate is accepted for up to this long.
const CACHE_TTL: Duration = Duration::from_secs(5);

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
    verified_at: Instant,
    result: ChainVerification,
}

impl PresentedChain {
    pub(super) fn new(tls: ClientTls, chain: Vec<CertificateDer<'static>>) -> Self {
        Self { tls, chain, cached: Mutex::new(None) }
    }

    /// Verifies the chain against the current client CA. The result is cached for 5 s, or until the CA
    /// changes.
    pub fn verify(&self) -> ChainVerification {
        let Some(client_ca) = self.tls.client_ca() else { return ChainVerification::Unknown };
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(CachedVerification { client_ca: cached_ca, verified_at, result }) = &*cached
            && Arc::ptr_eq(cached_ca, &client_ca)
            && verified_at.elapsed() < CACHE_TTL
        {
            return result.clone();
        }
        let result = self.verify_uncached(&client_ca);
        *cached = Some(CachedVerification { client_ca, verified_at: Instant::now(), result: result.clone() });
        result
    }

    fn verify_uncached(&self, client_ca: &ClientCa) -> ChainVerification {
        let Some((leaf, intermediates)) = self.chain.split_first() else { return ChainVerification::Unknown };
        match client_ca.verifier.verify(Chain { leaf, intermediates }) {
            Ok(subject) => {
                ChainVerification::Verified(Arc::new(ClientCertificate { sha256: sha256_hex(leaf), subject }))
            }
            Err(reason) => {
                client_ca.verifier.log_rejection(leaf, &reason.to_string());
                ChainVerification::Unknown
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
