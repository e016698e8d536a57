//! Lets rustls verify the other side of a handshake by the rules of [`super::chain`].

use std::{path::Path, sync::Arc};

use jiff::Timestamp;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::chain::{Chain, ChainError, Purpose, Roots};
use super::{Certificate, TlsError, certificates, signature};

/// The name in the self-signed certificate with which kube-apiserver serves its own clients.
const APISERVER_LOOPBACK: &str = "apiserver-loopback-client";

/// Fails the handshake unless the other side presents a valid chain.
#[derive(Debug)]
pub struct Verifier(pub(crate) Roots);

/// Fails no handshake, whatever the certificate and its key. It is for a kubeconfig's `insecure-skip-tls-verify`.
#[derive(Debug)]
pub struct AnyServer;

/// Builds a verifier from the content of a CA file. Like Go, it skips certificates that it cannot parse, and fails
/// if none is left. The path is for error messages.
pub fn server_verifier(path: &Path, pem: &[u8]) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    of_parsable(certificates(path, pem)?).ok_or_else(|| TlsError::NoCertificate { path: path.to_owned() })
}

/// Builds a verifier from the system's CA certificates. Returns `None` if there are none.
pub fn system_verifier() -> Option<Arc<dyn ServerCertVerifier>> {
    of_parsable(rustls_native_certs::load_native_certs().certs)
}

/// The DNS names and addresses of a serving certificate.
pub fn host_names(leaf: &[u8]) -> Vec<String> {
    let decoded = Certificate::parse(leaf).and_then(Certificate::decode);
    decoded.iter().flat_map(|leaf| &leaf.extensions.names).filter_map(|name| name.host()).collect()
}

/// Whether a serving certificate has a name that matches `host`.
pub fn is_valid_for(leaf: &[u8], host: &ServerName<'_>) -> bool {
    let host = host.to_str();
    let decoded = Certificate::parse(leaf).and_then(Certificate::decode);
    decoded.is_some_and(|leaf| leaf.extensions.names.iter().any(|name| name.is_for_host(&host)))
}

fn of_parsable(bundle: Vec<CertificateDer<'static>>) -> Option<Arc<dyn ServerCertVerifier>> {
    let mut roots = Roots::default();
    let added = bundle.into_iter().filter_map(|der| roots.add(der).ok()).count();
    (added > 0).then(|| Arc::new(Verifier(roots)) as _)
}

impl Verifier {
    /// Trusts the CAs in the content of a file, which must all be valid. The path is for error messages.
    pub fn from_pem(path: &Path, pem: &[u8]) -> Result<Self, TlsError> {
        super::roots(path, pem).map(Self)
    }

    fn verify(&self, chain: Chain<'_>, purpose: Purpose, time: UnixTime) -> Result<(), CertificateError> {
        let unix =
            |at: Timestamp| UnixTime::since_unix_epoch(at.as_duration().try_into().unwrap_or_default());
        chain.verify(&self.0, purpose, time).map(drop).map_err(|error| match error {
            ChainError::Expired(at) => CertificateError::ExpiredContext { time, not_after: unix(at) },
            ChainError::NotYetValid(at) => {
                CertificateError::NotValidYetContext { time, not_before: unix(at) }
            }
            ChainError::UnknownIssuer => CertificateError::UnknownIssuer,
            ChainError::BadSignature => CertificateError::BadSignature,
            ChainError::WrongPurpose => CertificateError::InvalidPurpose,
            other => CertificateError::Other(OtherError(Arc::new(other))),
        })
    }
}

/// The methods that the verifier traits of rustls have in common.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            signature::verify_tls12(message, leaf, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            signature::verify_tls13(message, leaf, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            signature::schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(Chain { leaf, intermediates }, Purpose::Server, now).map_err(|error| {
            // kube-apiserver falls back to that certificate if no offered algorithm fits the key of its serving
            // certificate. Another CA would not help.
            if host_names(leaf) == [APISERVER_LOOPBACK] {
                return CertificateError::Other(OtherError(Arc::new(ChainError::UnsupportedAlgorithm)));
            }
            error
        })?;
        if !is_valid_for(leaf, name) {
            let presented = host_names(leaf);
            return Err(
                CertificateError::NotValidForNameContext { expected: name.to_owned(), presented }.into()
            );
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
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

impl ClientCertVerifier for Verifier {
    /// A peer has only one certificate, so it needs no hints.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(Chain { leaf, intermediates }, Purpose::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}
