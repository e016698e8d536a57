//! Verifies a certificate chain as Go does. webpki does the work, but refuses two kinds of leaves that Go accepts:
//! X.509 version 1, and one that is marked as a CA, which is the default of `openssl req -x509`.
//!
//! Such a leaf is given to webpki as an ordinary version 3 leaf with the same fields, and the issuer's signature is
//! checked over the original bytes. The rewritten certificate is no CA, so it cannot vouch for another one.

use jiff::Timestamp;
use rustls::RootCertStore;
use rustls_pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, UnixTime,
};
use webpki::{EndEntityCert, Error, KeyUsage};

use super::{Certificate, SUPPORTED_KEYS, provider};

/// The certificates that a peer has presented.
#[derive(Clone, Copy)]
pub(crate) struct Chain<'a> {
    pub(crate) leaf: &'a CertificateDer<'a>,
    pub(crate) intermediates: &'a [CertificateDer<'a>],
}

/// A signature algorithm that verifies `original` when it is asked for `rewritten`.
#[derive(Debug)]
struct OverOriginal<'a> {
    algorithm: &'a dyn SignatureVerificationAlgorithm,
    rewritten: &'a [u8],
    original: &'a [u8],
}

impl Chain<'_> {
    /// Checks the signatures up to one of `roots`, and the validity, usage and constraints of each certificate.
    pub(crate) fn verify(self, roots: &RootCertStore, usage: KeyUsage, now: UnixTime) -> Result<(), Error> {
        let verify = |leaf: &CertificateDer<'_>, algorithms: &[&dyn SignatureVerificationAlgorithm]| {
            let leaf = EndEntityCert::try_from(leaf)?;
            leaf.verify_for_usage(algorithms, &roots.roots, self.intermediates, now, usage, None, None)?;
            Ok::<(), Error>(())
        };
        let algorithms = provider().signature_verification_algorithms.all;
        let Err(error) = verify(self.leaf, algorithms) else { return Ok(()) };
        let is_marked_as_ca = matches!(error, Error::CaUsedAsEndEntity);
        let original = Certificate::parse(self.leaf).filter(|leaf| leaf.is_version_1() || is_marked_as_ca);
        let original = original.ok_or(error)?;
        let leaf = original.as_leaf();
        let substitutes: Vec<_> = algorithms
            .iter()
            .map(|&algorithm| OverOriginal { algorithm, rewritten: &leaf.body, original: original.signed() })
            .collect();
        let substitutes: Vec<_> =
            substitutes.iter().map(|substitute| substitute as &dyn SignatureVerificationAlgorithm).collect();
        verify(&leaf.der, &substitutes)
    }
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let message = if message == self.rewritten { self.original } else { message };
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// The reason why a client's chain was rejected, and the remedy.
pub(crate) fn explain(error: &Error) -> String {
    let time = |time: &UnixTime| {
        let timestamp = i64::try_from(time.as_secs()).ok().and_then(|at| Timestamp::from_second(at).ok());
        timestamp.unwrap_or(Timestamp::MAX)
    };
    match error {
        Error::UnknownIssuer => "its issuer is not in --client-ca-file; add that CA, or have the client send its \
                                 intermediate certificates"
            .to_owned(),
        Error::InvalidSignatureForPublicKey => {
            "its signature is not that of the CA of the same name in --client-ca-file, or that CA's RSA key has \
             fewer than 2048 bits; issue it again"
                .to_owned()
        }
        Error::CertExpired { not_after, .. } => format!("it expired at {}; renew it", time(not_after)),
        Error::CertNotValidYet { not_before, .. } => {
            format!("it is not valid before {}; check the clocks", time(not_before))
        }
        Error::RequiredEkuNotFoundContext(_) => {
            "its extended key usage lacks clientAuth; issue it again with that usage".to_owned()
        }
        Error::UnsupportedSignatureAlgorithmContext(_)
        | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => format!(
            "its signature algorithm is not supported; sign it with SHA-256 or SHA-384, by a CA with {SUPPORTED_KEYS}"
        ),
        Error::UnsupportedCertVersion => {
            "it is X.509 version 2, or an intermediate CA is not version 3; issue that one as version 3".to_owned()
        }
        other => format!("it is not valid ({other}); issue it again"),
    }
}
