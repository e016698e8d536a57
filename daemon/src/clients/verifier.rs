//! Defers the verification of client certificates. The handshake only proves that the client has the private
//! key; the chain is verified when a request is authenticated.

use std::{path::Path, sync::Arc};

use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use rustls_pki_types::{CertificateDer, UnixTime};

use crate::tls::{TlsError, provider, root_store};

/// A verifier for the trusted client CAs.
pub(super) type CaVerifier = Arc<dyn ClientCertVerifier>;

/// A handshake verifier that accepts any certificate, or none. It checks only possession of the key.
#[derive(Debug)]
pub(super) struct DeferredVerifier(pub(super) CaVerifier);

/// Builds a verifier from the content of a CA file.
pub(super) fn from_pem(path: &Path, pem: &[u8]) -> Result<CaVerifier, TlsError> {
    let roots = Arc::new(root_store(path, pem)?);
    Ok(WebPkiClientVerifier::builder_with_provider(roots, provider()).build()?)
}

impl ClientCertVerifier for DeferredVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// A client with several certificates uses these hints to pick one.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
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
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
