//! weir's identity as an authenticating front proxy: its key pair, and the headers that name a user. The key pair
//! is reloaded when its files change.
//!
//! A client certificate cannot be forwarded, so weir verifies it and names its user in request headers.
//! Impersonation would be no safer, since the right to impersonate is as powerful as the front-proxy key. It
//! also cannot carry a client's own `Impersonate-*` headers, and the audit log would show weir as the caller.

mod headers;

use std::{path::PathBuf, sync::Arc};

use rustls::{ClientConfig, SignatureScheme, client::ResolvesClientCert, sign::CertifiedKey};
use weir_daemon::Lifecycle;
use weir_daemon::reload::{ReloadMetrics, Reloadable};
use weir_daemon::tls::TlsError;

pub(crate) use self::headers::ESCAPED_IN_NAMES;
pub use self::headers::{InvalidRemoteUser, RemoteUser, RequestHeaders};

/// The PEM files of the front proxy, and the header names that upstream expects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrontProxyFiles {
    /// The certificate, with any intermediates up to upstream's request-header CA.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
    /// The names of the headers.
    pub headers: RequestHeaders,
}

/// The front proxy's key pair and header names.
#[derive(Clone, Debug)]
pub(crate) struct FrontProxy {
    pair: Reloadable<CertifiedKey, TlsError>,
    headers: RequestHeaders,
}

impl FrontProxy {
    /// Reads the key pair, and spawns the task that reloads it.
    pub(crate) fn start(
        files: FrontProxyFiles,
        lifecycle: &Lifecycle,
        metrics: &ReloadMetrics,
    ) -> Result<Self, TlsError> {
        let FrontProxyFiles { certificate, key, headers } = files;
        let pair = Reloadable::key_pair("front-proxy", certificate, key)?;
        pair.spawn_reloader(lifecycle, metrics);
        Ok(Self { pair, headers })
    }

    pub(crate) fn key_pair(&self) -> Arc<CertifiedKey> {
        self.pair.current()
    }

    pub(crate) fn headers(&self) -> &RequestHeaders {
        &self.headers
    }

    /// Adds the front-proxy certificate to a configuration that has no client certificate.
    pub(crate) fn tls_config(&self, anonymous: &ClientConfig) -> Arc<ClientConfig> {
        let mut config = anonymous.clone();
        config.client_auth_cert_resolver = Arc::new(self.clone());
        Arc::new(config)
    }
}

impl ResolvesClientCert for FrontProxy {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.key_pair())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
