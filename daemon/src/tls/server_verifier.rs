//! Verifies a server's certificate against a CA bundle as client-go does. Unlike rustls' own verifier, it accepts a
//! certificate that is itself in the bundle, and one that is marked as a CA.

use std::{path::Path, sync::Arc};

use rustls::{
    DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use webpki::KeyUsage;

use super::{Certificate, TlsError, certificates, chain::Chain, provider};

#[derive(Debug)]
struct BundleVerifier {
    bundle: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    standard: Arc<WebPkiServerVerifier>,
}

/// Builds a verifier from the content of a CA file. Like Go, it skips certificates that it cannot parse, and fails
/// if none is left. The path is for error messages.
pub fn server_verifier(path: &Path, pem: &[u8]) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    let bundle = certificates(path, pem)?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(bundle.iter().cloned());
    let roots = Arc::new(roots);
    let standard = WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), provider()).build();
    let standard = standard.map_err(|_| TlsError::NoCertificate { path: path.to_owned() })?;
    Ok(Arc::new(BundleVerifier { bundle, roots, standard }))
}

impl ServerCertVerifier for BundleVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let error = match self.standard.verify_server_cert(leaf, intermediates, name, ocsp_response, now) {
            Ok(verified) => return Ok(verified),
            Err(error) => error,
        };
        let is_trusted = |certificate: &Certificate<'_>| {
            let is_in_bundle = self.bundle.iter().any(|trusted| **trusted == **leaf);
            let chain = Chain { leaf, intermediates };
            (is_in_bundle && certificate.is_valid_at(now))
                || chain.verify(&self.roots, KeyUsage::server_auth(), now).is_ok()
        };
        let trusted = Certificate::parse(leaf).filter(is_trusted).ok_or(error)?.as_leaf();
        verify_server_name(&ParsedCertificate::try_from(&trusted.der)?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
