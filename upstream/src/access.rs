//! The server and the credentials of an [`Origin`], for a client that makes its own connections.

use std::{io, sync::Arc};

use http::{HeaderMap, Uri, header};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use weir_daemon::Lifecycle;
use weir_daemon::tls::TlsSettings;

use crate::{
    credentials::{CredentialStore, ReloadCause, TlsIdentity},
    egress::{EgressProxy, EgressRules},
    endpoint::Endpoint,
    error::LoadError,
    kubeconfig::{Origin, Settings},
    plain_http,
    resolve::Target,
    transport,
};

/// The server of an origin. No credential plugin has run yet.
pub struct ServerRoute {
    origin: Origin,
    settings: Settings,
    target: Target,
}

/// A server with its credentials, which are reloaded until this is dropped.
pub struct ServerAccess(Endpoint);

impl ServerRoute {
    /// Reads the kubeconfig, or the pod's service account.
    pub async fn read(origin: &Origin) -> Result<Self, LoadError> {
        let (origin, settings) = origin.read_and_pin().await?;
        let mut target = Target::new(&settings.server, settings.tls_server_name.as_deref())?;
        let rules = EgressRules::new(settings.proxy_url.clone(), settings.tls_server_name.clone());
        target.proxy = rules.proxy_for(&settings.server)?;
        Ok(Self { origin, settings, target })
    }

    /// The server's URL.
    pub fn url(&self) -> &Uri {
        &self.settings.server
    }

    /// Whether a proxy leads to the server, and resolves its name.
    pub fn is_proxied(&self) -> bool {
        self.target.proxy.is_some()
    }

    /// Loads the credentials. As with kubectl, a server without a scheme gets none.
    pub async fn log_in(self, lifecycle: Lifecycle) -> Result<ServerAccess, LoadError> {
        self.settings.warn_of_risks();
        let store = if self.settings.lacks_scheme {
            CredentialStore::new(Origin::Nothing, Settings::default(), TlsSettings::default(), &lifecycle)
        } else {
            let origin = plain_http::reload_origin(self.origin, &self.settings, [&self.target])?;
            CredentialStore::new(origin, self.settings, TlsSettings::default(), &lifecycle)
        };
        let credentials = Arc::new(Box::pin(store).await?);
        Ok(ServerAccess(Endpoint::new(self.target, credentials, Arc::default(), Arc::default(), lifecycle)))
    }
}

impl ServerAccess {
    /// The name that the server's certificate must match; `None` for plain HTTP.
    pub fn server_name(&self) -> Option<ServerName<'static>> {
        self.0.target.server_name.clone()
    }

    /// The TLS configuration with the user's client certificate.
    pub fn own_tls(&self) -> Arc<ClientConfig> {
        self.0.credentials.tls(TlsIdentity::Own)
    }

    /// The TLS configuration without a client certificate.
    pub fn anonymous_tls(&self) -> Arc<ClientConfig> {
        self.0.credentials.tls(TlsIdentity::Anonymous)
    }

    /// The user's `Authorization` and `Impersonate-*` headers.
    pub async fn own_headers(&self) -> io::Result<HeaderMap> {
        Ok(self.0.credentials.headers().await.map_err(io::Error::other)?.headers)
    }

    /// The headers for a proxy that takes the requests themselves, with absolute URLs; `None` without such a proxy.
    pub fn forward_proxy_headers(&self) -> Option<HeaderMap> {
        let authorization = self.0.target.forward_proxy().map(EgressProxy::authorization)?;
        Some(authorization.into_iter().map(|value| (header::PROXY_AUTHORIZATION, value)).collect())
    }

    /// The number of reloads so far.
    pub fn generation(&self) -> u64 {
        self.0.credentials.generation()
    }

    /// Reloads the credentials after those of `generation` got 401. Returns whether there are newer ones.
    pub async fn reload(&self, generation: u64) -> bool {
        self.0.credentials.reload(ReloadCause::Unauthorized, generation).await
    }

    /// Opens the byte stream below TLS, through the proxy if there is one.
    pub async fn socket(&self) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>> {
        transport::socket(&self.0).await.map_err(io::Error::other)
    }
}
