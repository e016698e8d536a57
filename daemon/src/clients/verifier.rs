//! Verifies client certificates in two steps. The handshake only proves that the client has the private key; the
//! chain is verified when a request is authenticated.

use std::{path::Path, sync::Arc};

use parking_lot::Mutex;
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio::time::Instant;
use tracing::{debug, warn};
use webpki::KeyUsage;

use super::Subject;
use crate::limiter::TokenBucket;
use crate::tls::{
    Certificate, SUPPORTED_KEYS, TlsError,
    chain::{self, Chain},
    provider, root_store,
};

/// Anyone can present a certificate, so after a burst of warnings there is one in this many seconds.
const SECONDS_PER_WARNING: u64 = 30;
const WARNING_BURST: u64 = 10;

/// The DER-encoded object identifier of the common name, and how many of its characters are logged.
const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const MAX_LOGGED_NAME: usize = 128;

/// The verifier for one version of the client CA file. In a handshake it accepts any certificate, or none.
#[derive(Debug)]
pub(super) struct CaVerifier {
    roots: Arc<RootCertStore>,
    standard: Arc<dyn ClientCertVerifier>,
    warnings: Mutex<TokenBucket>,
}

impl CaVerifier {
    /// Builds a verifier from the content of a CA file.
    pub(super) fn from_pem(path: &Path, pem: &[u8]) -> Result<Self, TlsError> {
        let roots = Arc::new(root_store(path, pem)?);
        let standard = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider()).build()?;
        let warnings = TokenBucket::new(1, WARNING_BURST * SECONDS_PER_WARNING, Instant::now());
        Ok(Self { roots, standard, warnings: Mutex::new(warnings) })
    }

    /// Returns the subject of a valid chain, or the reason why it is not valid.
    pub(super) fn verify(&self, chain: Chain<'_>) -> Result<Subject, String> {
        let verified = chain.verify(&self.roots, KeyUsage::client_auth(), UnixTime::now());
        verified.map_err(|error| chain::explain(&error))?;
        let reason = "its subject is malformed or has a T61String or BMPString; issue it with UTF8String";
        subject_of(chain.leaf).ok_or_else(|| reason.to_owned())
    }

    /// Logs why a certificate is rejected. The client learns only 401, as from kube-apiserver.
    pub(super) fn log_rejection(&self, leaf: &CertificateDer<'_>, reason: &str) {
        let subject = subject_of(leaf).unwrap_or_default();
        let name = subject.values(COMMON_NAME).next_back().unwrap_or_default();
        let name: String = name.chars().take(MAX_LOGGED_NAME).collect();
        if self.may_warn() {
            warn!(common_name = ?name, reason, "rejected a client certificate");
        } else {
            debug!(common_name = ?name, reason, "rejected a client certificate");
        }
    }

    fn may_warn(&self) -> bool {
        let now = Instant::now();
        let mut warnings = self.warnings.lock();
        let is_due = warnings.delay(now).is_none();
        if is_due {
            warnings.take(SECONDS_PER_WARNING, now);
        }
        is_due
    }

    /// Checks the proof of possession with the certificate's key alone, so that nothing else in the certificate
    /// fails the handshake.
    fn verify_possession(
        &self,
        leaf: &CertificateDer<'_>,
        verify: impl FnOnce(&CertificateDer<'_>) -> Result<HandshakeSignatureValid, Error>,
    ) -> Result<HandshakeSignatureValid, Error> {
        let verified = match Certificate::parse(leaf) {
            Some(certificate) => verify(&certificate.for_handshake()),
            None => verify(leaf),
        };
        if verified.is_err() {
            let reason =
                format!("the handshake's signature cannot be verified; the client needs {SUPPORTED_KEYS}");
            self.log_rejection(leaf, &reason);
        }
        verified
    }
}

fn subject_of(leaf: &CertificateDer<'_>) -> Option<Subject> {
    Subject::read(Certificate::parse(leaf)?.subject())
}

impl ClientCertVerifier for CaVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// A client with several certificates uses these hints to pick one.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.standard.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_possession(certificate, |key| self.standard.verify_tls12_signature(message, key, signed))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_possession(certificate, |key| self.standard.verify_tls13_signature(message, key, signed))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
