//! The credentials that weir presents to upstream: TLS configurations and headers.
//!
//! There are three kinds of TLS configuration: with weir's client certificate, with the front-proxy
//! certificate, and with none. A client's request uses the first only if it has the loopback token, so no
//! other can be authenticated as weir.

mod generation;
mod impersonation;
mod in_use;
mod plugin;
mod reload;

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime},
};

use arc_swap::ArcSwap;
use http::HeaderMap;
use kube::config::AuthInfo;
use rustls::ClientConfig;
use rustls_pki_types::CertificateDer;
use tokio::sync::{mpsc, oneshot};
use weir_daemon::tls::TlsSettings;
use weir_daemon::{Lifecycle, tls::Certificate};

use self::{
    generation::Credentials,
    reload::{ReloadRequest, Reloader},
};
pub(crate) use self::{generation::Fingerprint, reload::ReloadCause};
use crate::{
    error::{BoxError, LoadError},
    front_proxy::FrontProxy,
    kubeconfig::{Origin, Settings},
};

/// The most requests that can wait for the reload task. A further one keeps its original failure.
const MAX_QUEUED_RELOADS: usize = 1_024;

/// How long a request waits for a reload. The reload continues after the timeout.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The TLS client identity of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TlsIdentity {
    /// weir's own, with its client certificate.
    Own,
    /// weir's own and HTTP/1.1 only, for upgrades and relayed streams with the loopback token.
    OwnHttp1,
    /// No client certificate.
    Anonymous,
    /// No client certificate and HTTP/1.1 only, for upgrades and relayed streams.
    AnonymousHttp1,
    /// The front-proxy certificate.
    FrontProxy,
    /// The front-proxy certificate and HTTP/1.1 only.
    FrontProxyHttp1,
}

/// The current credentials. A background task replaces them, and ends when this is dropped.
#[derive(Debug)]
pub(crate) struct CredentialStore {
    current: Arc<ArcSwap<Credentials>>,
    reloads: mpsc::Sender<ReloadRequest>,
    front_proxy: OnceLock<FrontProxy>,
}

/// Authentication headers and the generation of the credentials that produced them.
#[derive(Debug)]
pub(crate) struct AuthHeaders {
    pub(crate) generation: u64,
    pub(crate) headers: HeaderMap,
}

impl TlsIdentity {
    /// The HTTP/1.1-only variant of this identity.
    pub(crate) fn over_http1(self) -> Self {
        match self {
            Self::Anonymous | Self::AnonymousHttp1 => Self::AnonymousHttp1,
            Self::FrontProxy | Self::FrontProxyHttp1 => Self::FrontProxyHttp1,
            Self::Own | Self::OwnHttp1 => Self::OwnHttp1,
        }
    }

    pub(crate) fn is_front_proxy(self) -> bool {
        matches!(self, Self::FrontProxy | Self::FrontProxyHttp1)
    }
}

impl CredentialStore {
    /// Builds the credentials of the settings read from `origin`, and starts the task that reloads them.
    pub(crate) async fn new(
        origin: Origin,
        settings: Settings,
        tls: TlsSettings,
        lifecycle: &Lifecycle,
    ) -> Result<Self, LoadError> {
        let is_reloadable = !matches!(origin, Origin::Nothing);
        let reloader = Reloader::load(origin, settings, tls).await?;
        let current = reloader.credentials();
        let (reloads, requests) = mpsc::channel(MAX_QUEUED_RELOADS);
        if is_reloadable {
            lifecycle.spawn_until_shutdown("upstream credentials", reloader.run(requests));
        }
        Ok(Self { current, reloads, front_proxy: OnceLock::new() })
    }

    pub(crate) fn tls(&self, identity: TlsIdentity) -> Arc<ClientConfig> {
        let current = self.current.load();
        // Without a front-proxy certificate, the connection is anonymous.
        let front_proxy = |anonymous: &Arc<ClientConfig>| match self.front_proxy() {
            Some(front_proxy) => front_proxy.tls_config(anonymous),
            None => Arc::clone(anonymous),
        };
        match identity {
            TlsIdentity::Own => Arc::clone(&current.own),
            TlsIdentity::OwnHttp1 => {
                let mut config = ClientConfig::clone(&current.own);
                config.alpn_protocols.clone_from(&current.anonymous_http1.alpn_protocols);
                Arc::new(config)
            }
            TlsIdentity::Anonymous => Arc::clone(&current.anonymous),
            TlsIdentity::AnonymousHttp1 => Arc::clone(&current.anonymous_http1),
            TlsIdentity::FrontProxy => front_proxy(&current.anonymous),
            TlsIdentity::FrontProxyHttp1 => front_proxy(&current.anonymous_http1),
        }
    }

    /// The fingerprint of a connection that is opened now.
    pub(crate) fn fingerprint(&self, identity: TlsIdentity) -> Fingerprint {
        let current = self.current.load();
        match identity {
            TlsIdentity::Own | TlsIdentity::OwnHttp1 => current.trust.with(&current.chain),
            TlsIdentity::Anonymous | TlsIdentity::AnonymousHttp1 => current.trust,
            TlsIdentity::FrontProxy | TlsIdentity::FrontProxyHttp1 => {
                let pair = self.front_proxy().map(FrontProxy::key_pair);
                current.trust.with(pair.as_ref().map(|pair| &pair.cert))
            }
        }
    }

    pub(crate) fn front_proxy(&self) -> Option<&FrontProxy> {
        self.front_proxy.get()
    }

    /// Sets the front proxy. Only the first call has an effect.
    pub(crate) fn set_front_proxy(&self, front_proxy: FrontProxy) {
        let _ = self.front_proxy.set(front_proxy);
    }

    pub(crate) fn user(&self) -> AuthInfo {
        self.current.load().user.clone()
    }

    /// Whether weir presents a client certificate.
    pub(crate) fn has_client_certificate(&self) -> bool {
        !self.current.load().chain.is_empty()
    }

    pub(crate) fn client_certificate(&self) -> Option<CertificateDer<'static>> {
        self.current.load().chain.first().cloned()
    }

    pub(crate) fn client_chain(&self) -> Vec<CertificateDer<'static>> {
        self.current.load().chain.clone()
    }

    /// Whether weir sends an `Authorization` header: a token of any source, or a password.
    pub(crate) fn has_header_credential(&self) -> bool {
        self.current.load().has_header_credential
    }

    /// The likely cause of a 401, and its remedy.
    pub(crate) fn remedy_for_unauthorized(&self) -> &'static str {
        let certificate = self.client_certificate();
        let expiry = certificate.as_deref().and_then(Certificate::parse).map(|parsed| parsed.not_after());
        match (expiry, self.has_header_credential()) {
            (Some(expiry), _) if expiry < SystemTime::now() => "the client certificate has expired; renew it",
            (_, true) => "the token has expired or is for another cluster; log in again or replace it",
            (Some(_), false) => {
                "use a client certificate that a CA in the apiserver's --client-ca-file has signed"
            }
            (None, false) => "the kubeconfig's user has no credentials; add a token or a client certificate",
        }
    }

    /// The number of reloads so far.
    pub(crate) fn generation(&self) -> u64 {
        self.current.load().generation
    }

    /// The headers that identify weir: `Authorization`, and `Impersonate-*` where the configuration says so.
    pub(crate) async fn headers(&self) -> Result<AuthHeaders, BoxError> {
        let current = self.current.load_full();
        Ok(AuthHeaders { generation: current.generation, headers: current.headers().await? })
    }

    /// Reloads the credentials after those of `generation` have failed. Returns whether there are newer ones.
    pub(crate) async fn reload(&self, cause: ReloadCause, generation: u64) -> bool {
        let _ = tokio::time::timeout(RELOAD_TIMEOUT, self.request_reload(cause, generation)).await;
        self.generation() > generation
    }

    /// Requests a reload. The receiver, which may be dropped, resolves once the request has been handled or refused.
    pub(crate) fn request_reload(&self, cause: ReloadCause, generation: u64) -> oneshot::Receiver<()> {
        let (done, handled) = oneshot::channel();
        let _ = self.reloads.try_send(ReloadRequest { cause, generation, _done: done });
        handled
    }
}

#[cfg(test)]
mod tests;
