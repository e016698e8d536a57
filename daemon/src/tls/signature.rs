//! Verifies the signatures of certificates and of handshakes, with aws-lc-rs. rustls' own functions would also apply
//! webpki's rules to the rest of the certificate.

use rustls::{
    CertificateError, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key},
};
use rustls_pki_types::{SignatureVerificationAlgorithm, alg_id};

use super::certificate::Certificate;
use super::der::{OBJECT_IDENTIFIER, content};

/// The keys that aws-lc-rs signs with, for messages.
pub(crate) const SUPPORTED_KEYS: &str =
    "an RSA key of 2048 to 8192 bits, an ECDSA key on P-256, P-384 or P-521, or an Ed25519 or ML-DSA key";

fn algorithms() -> WebPkiSupportedAlgorithms {
    aws_lc_rs::default_provider().signature_verification_algorithms
}

/// The schemes that a peer may use in a handshake.
pub(crate) fn schemes() -> Vec<SignatureScheme> {
    algorithms().supported_schemes()
}

/// Whether the key of `issuer` has signed `certificate`. `None` if aws-lc-rs has no such algorithm for that key.
pub(super) fn is_issued_by(certificate: &Certificate<'_>, issuer: &Certificate<'_>) -> Option<bool> {
    let algorithm = algorithms().all.iter().find(|algorithm| {
        fits(**algorithm, issuer) && is_same_algorithm(&algorithm.signature_alg_id(), certificate.algorithm)
    })?;
    Some(algorithm.verify_signature(issuer.key, certificate.signed, certificate.signature).is_ok())
}

/// Checks that the peer of a TLS 1.2 handshake has the key of `leaf`.
pub(crate) fn verify_tls12(
    message: &[u8],
    leaf: &[u8],
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let leaf = Certificate::parse(leaf).ok_or(CertificateError::BadEncoding)?;
    // In TLS 1.2 a scheme does not name the curve, so it has several algorithms.
    let of_scheme = algorithms().mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let algorithm =
        of_scheme.flat_map(|(_, algorithms)| *algorithms).find(|algorithm| fits(**algorithm, &leaf));
    match algorithm.map(|algorithm| algorithm.verify_signature(leaf.key, message, signed.signature())) {
        Some(Ok(())) => Ok(HandshakeSignatureValid::assertion()),
        _ => Err(CertificateError::BadSignature.into()),
    }
}

/// Checks that the peer of a TLS 1.3 handshake has the key of `leaf`.
pub(crate) fn verify_tls13(
    message: &[u8],
    leaf: &[u8],
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let leaf = Certificate::parse(leaf).ok_or(CertificateError::BadEncoding)?;
    verify_tls13_signature_with_raw_key(message, &leaf.public_key().into(), signed, &algorithms())
}

fn fits(algorithm: &dyn SignatureVerificationAlgorithm, signer: &Certificate<'_>) -> bool {
    *algorithm.public_key_alg_id() == *signer.key_algorithm
}

/// Go ignores the parameters of algorithms other than RSA-PSS and Ed25519.
fn is_same_algorithm(known: &[u8], named: &[u8]) -> bool {
    let id = content(named, OBJECT_IDENTIFIER);
    let has_id = |other: &[u8]| content(other, OBJECT_IDENTIFIER) == id;
    known == named || (has_id(known) && !has_id(&alg_id::RSA_PSS_SHA256) && !has_id(&alg_id::ED25519))
}
