//! Shared TLS helpers: PEM parsing, self-signed certificates and a static server configuration.
//!
//! Every configuration is built explicitly with a crypto provider of [`TlsSettings`]. Otherwise
//! rustls would panic if a dependency enabled a second provider.
//!
//! Session resumption is disabled, because a resumed session keeps its original identity even after the
//! certificate or client CA is replaced. Watches are long-lived, so full handshakes cost little.

mod certificate;
pub(crate) mod chain;
mod corked;
mod der;
mod encode;
mod extensions;
mod key_pair;
mod names;
mod policies;
mod settings;
pub(crate) mod signature;
pub(crate) mod subject;
pub(crate) mod verifier;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::{
    CertificateError, ServerConfig,
    crypto::CryptoProvider,
    server::{
        NoServerSessionStorage, ResolvesServerCert, VerifierBuilderError, WebPkiClientVerifier,
        danger::ClientCertVerifier,
    },
    sign::{CertifiedKey, SingleCertAndKey},
};
use rustls_pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer,
    pem::{self, PemObject},
};

use self::chain::Roots;
pub(crate) use self::signature::SUPPORTED_KEYS;
pub use self::{certificate::Certificate, key_pair::parse_key_pair, verifier::server_verifier};

pub use self::corked::poll_write_corked;
pub use self::encode::to_pem;
pub use self::key_pair::private_key;
pub use self::settings::{CipherSuite, Group, MinVersion, TlsSettings, UnsupportedSetting};
pub use self::verifier::{AnyServer, Verifier, host_names, is_valid_for, system_verifier};

/// The names in every generated serving certificate.
const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The ALPN protocols in order of preference. HTTP/1.1 is for upgrades and old clients.
pub(crate) const ALPN: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// A server TLS configuration that is never reloaded.
#[derive(Clone, Debug)]
pub struct ServerTls {
    /// The configuration for a TLS acceptor.
    pub config: Arc<ServerConfig>,
    /// The CA that clients must trust, if the certificate was generated.
    pub ca_pem: Option<String>,
}

/// A generated serving certificate and its key.
pub(crate) struct SelfSigned {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
    /// The CA that clients must trust.
    pub(crate) ca_pem: String,
}

/// An error building a TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is unreadable or is not valid PEM.
    #[error("cannot read {path:?}")]
    Read {
        /// The file's path.
        path: PathBuf,
        /// The I/O or PEM error.
        #[source]
        source: pem::Error,
    },
    /// A certificate file contains no certificate.
    #[error("no certificate found in {path:?}; expected X.509 in PEM format")]
    NoCertificate {
        /// The file's path.
        path: PathBuf,
    },
    /// The certificate and key do not match, or their type is unsupported.
    #[error("{}", key_pair::explain(.0))]
    Pair(rustls::Error),
    /// A CA file contains an invalid certificate.
    #[error("invalid CA certificate in {path:?}")]
    Authority {
        /// The file's path.
        path: PathBuf,
        /// The parse error.
        #[source]
        source: rustls::Error,
    },
    /// No client verifier can be built from the CA.
    #[error("cannot verify clients with this CA")]
    Verifier(#[from] VerifierBuilderError),
    /// Generating a key or certificate failed.
    #[error("cannot generate a certificate")]
    Make(#[from] rcgen::Error),
}

/// The crypto provider of the default settings. It is also installed as the default, for dependencies that do not
/// specify one.
pub fn provider() -> Arc<CryptoProvider> {
    if let Some(installed) = CryptoProvider::get_default() {
        return Arc::clone(installed);
    }
    let provider = TlsSettings::default().provider();
    // If two threads race, the second install fails, and their providers are equal.
    let _ = CryptoProvider::clone(&provider).install_default();
    provider
}

impl ServerTls {
    /// Generates a certificate for localhost, signed by a single-use CA whose key is discarded.
    pub fn self_signed() -> Result<Self, TlsError> {
        let SelfSigned { chain, key, ca_pem } = SelfSigned::new(&[])?;
        let pair = CertifiedKey::from_der(chain, key, &provider()).map_err(TlsError::Pair)?;
        Ok(Self {
            config: server_config(Arc::new(SingleCertAndKey::from(pair)), None, &TlsSettings::default())?,
            ca_pem: Some(ca_pem),
        })
    }
}

impl SelfSigned {
    /// Generates a certificate for the loopback names and `names`.
    pub(crate) fn new(names: &[String]) -> Result<Self, TlsError> {
        let ca_key = generate_key()?;
        let ca_params = ca_params("weir local CA");
        let ca = ca_params.self_signed(&ca_key)?;
        let leaf_key = generate_key()?;
        let usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let names: Vec<&str> = LOOPBACK_NAMES.into_iter().chain(names.iter().map(String::as_str)).collect();
        let leaf = leaf_params(&names, usages)?.signed_by(&leaf_key, &Issuer::new(ca_params, ca_key))?;
        let key = PrivatePkcs8KeyDer::from(leaf_key.serialize_der()).into();
        Ok(Self { chain: vec![leaf.der().clone()], key, ca_pem: ca.pem() })
    }
}

/// Parses the content of a CA file. Like kube-apiserver, it fails if one certificate is malformed.
pub(crate) fn roots(path: &Path, pem: &[u8]) -> Result<Roots, TlsError> {
    let mut roots = Roots::default();
    for ca in certificates(path, pem)? {
        let source = CertificateError::BadEncoding.into();
        roots.add(ca).map_err(|_| TlsError::Authority { path: path.to_owned(), source })?;
    }
    Ok(roots)
}

/// Parses the certificates in the content of a PEM file. Fails if there are none.
pub fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let found = found.map_err(|source| pem_error(path, source))?;
    if found.is_empty() {
        return Err(TlsError::NoCertificate { path: path.to_owned() });
    }
    Ok(found)
}

/// Wraps an I/O error from reading `path`.
pub(crate) fn read_error(path: &Path, source: io::Error) -> TlsError {
    pem_error(path, pem::Error::Io(source))
}

fn pem_error(path: &Path, source: pem::Error) -> TlsError {
    TlsError::Read { path: path.to_owned(), source }
}

/// Generates an ECDSA key on P-256, as a kubelet has. rcgen's default is P-384, which makes each handshake slower.
pub fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// The parameters of a CA that can sign only leaf certificates.
pub fn ca_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// The parameters of a leaf certificate for `names`.
pub fn leaf_params(
    names: &[&str],
    usages: Vec<ExtendedKeyUsagePurpose>,
) -> Result<CertificateParams, rcgen::Error> {
    let names: Vec<String> = names.iter().copied().map(str::to_owned).collect();
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name.push(DnType::CommonName, "weir");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages;
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Builds a configuration without session resumption, so that a client's identity always comes from its own
/// handshake.
pub(crate) fn server_config(
    serving: Arc<dyn ResolvesServerCert>,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    settings: &TlsSettings,
) -> Result<Arc<ServerConfig>, TlsError> {
    let mut config = ServerConfig::builder_with_provider(settings.provider())
        .with_protocol_versions(&settings.versions())
        .map_err(TlsError::Pair)?
        .with_client_cert_verifier(verifier.unwrap_or_else(WebPkiClientVerifier::no_client_auth))
        .with_cert_resolver(serving);
    config.alpn_protocols = ALPN.map(<[u8]>::to_vec).to_vec();
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests;
