//! Asks clients for a certificate that nothing verifies, so that they can be told that it is ignored.

use std::sync::Arc;

use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use rustls_pki_types::{CertificateDer, UnixTime};

use super::{ClientAuth, ClientTls};
use crate::tls::signature;

impl ClientTls {
    /// Like [`ClientTls::config`], but asks for a certificate even without a client CA. That certificate
    /// proves nothing, and [`ClientTls::presented`] never returns it.
    pub fn config_asking_for_certificate(&self) -> Arc<ServerConfig> {
        match &self.0.client_auth {
            ClientAuth::Disabled { requesting_certificate, .. } => requesting_certificate.clone(),
            ClientAuth::Enabled(_) => self.config(),
        }
    }
}

/// Fails no handshake, whatever the certificate and its key.
#[derive(Debug)]
pub(super) struct IgnoreCertificate;

impl ClientCertVerifier for IgnoreCertificate {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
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
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signature::schemes()
    }
}
