//! Loads a certificate chain with its private key. rustls would do that too, but for X.509 version 3 only, and
//! without saying what is wrong with a key.

use std::path::Path;

use rustls::{InconsistentKeys, sign::CertifiedKey};
use rustls_pki_types::{PrivateKeyDer, pem::PemObject};

use super::{Certificate, SUPPORTED_KEYS, TlsError, certificates, provider};

/// Parses a PEM certificate chain and key, and checks that they match. Both may be in the same file. The paths are
/// for error messages.
pub fn parse_key_pair(
    chain_path: &Path,
    chain_pem: &[u8],
    key_path: &Path,
    key_pem: &[u8],
) -> Result<CertifiedKey, TlsError> {
    let chain = certificates(chain_path, chain_pem)?;
    let key = provider().key_provider.load_private_key(private_key(key_path, key_pem)?).map_err(|_| {
        unusable(format!("the key in {key_path:?} is not supported; use a certificate with {SUPPORTED_KEYS}"))
    })?;
    let leaf = chain.first().and_then(|leaf| Certificate::parse(leaf)).ok_or_else(|| {
        unusable(format!("the first certificate in {chain_path:?} is not valid X.509; issue it again"))
    })?;
    if key.public_key().is_some_and(|public_key| *public_key != *leaf.public_key()) {
        return Err(TlsError::Pair(InconsistentKeys::KeyMismatch.into()));
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Parses the first private key in the content of a PEM file. The PEM parser's error is dropped, because it may
/// quote the key.
pub fn private_key(path: &Path, pem: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    let Ok(labeled) = PrivateKeyDer::from_pem_slice(pem) else {
        return Err(unusable(if String::from_utf8_lossy(pem).contains("ENCRYPTED") {
            format!("the key in {path:?} is encrypted; decrypt it with `openssl pkey`")
        } else {
            format!("no private key found in {path:?}; expected PKCS #8, PKCS #1 or SEC 1 in PEM format")
        }));
    };
    // As in Go, the content decides the format, whatever the label says.
    let detected = PrivateKeyDer::try_from(labeled.secret_der()).ok().as_ref().map(PrivateKeyDer::clone_key);
    Ok(detected.unwrap_or(labeled))
}

/// The message of [`TlsError::Pair`].
pub(super) fn explain(error: &rustls::Error) -> String {
    match error {
        rustls::Error::General(reason) => reason.clone(),
        rustls::Error::InconsistentKeys(_) => {
            "certificate and key do not match; use the key that the first certificate was issued for"
                .to_owned()
        }
        other => format!("cannot use the certificate and key: {other}"),
    }
}

fn unusable(reason: String) -> TlsError {
    TlsError::Pair(rustls::Error::General(reason))
}
