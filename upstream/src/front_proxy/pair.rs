//! The front proxy's certificate and key. They are reloaded when their files change; open connections are not
//! affected.

use std::{path::PathBuf, sync::Arc};

use rustls::{ClientConfig, SignatureScheme, client::ResolvesClientCert, sign::CertifiedKey};
use weir_daemon::Lifecycle;
use weir_daemon::reload::{ReloadMetrics, Reloadable};
use weir_daemon::tls::TlsError;

use super::RequestHeaders;
use crate::upstream::Upstream;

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

// === impl FrontProxy ===

impl FrontProxy {
    fn read(files: FrontProxyFiles) -> Result<Self, TlsError> {
        let FrontProxyFiles { certificate, key, headers } = files;
        let pair = Reloadable::key_pair("front-proxy", certificate, key)?;
        Ok(Self { pair, headers })
    }

    pub(crate) fn headers(&self) -> &RequestHeaders {
        &self.headers
    }

    /// Adds the front-proxy certificate to a configuration that has no client certificate.
    pub(crate) fn shown_with(&self, bare: &ClientConfig) -> Arc<ClientConfig> {
        let mut config = bare.clone();
        config.client_auth_cert_resolver = Arc::new(self.clone());
        Arc::new(config)
    }
}

impl ResolvesClientCert for FrontProxy {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.pair.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

// === impl Upstream ===

impl Upstream {
    /// Configures weir as a front proxy. Call it once, before any request is sent upstream.
    pub fn enable_front_proxy(
        &self,
        files: FrontProxyFiles,
        lifecycle: &Lifecycle,
        reloads: &ReloadMetrics,
    ) -> Result<(), TlsError> {
        let front = FrontProxy::read(files)?;
        front.pair.spawn_reloader(lifecycle, reloads);
        self.access().set_front(front);
        Ok(())
    }

    /// Whether requests can be forwarded as users that weir has authenticated.
    pub fn is_front_proxy(&self) -> bool {
        self.access().front().is_some()
    }
}
