//! The credentials that weir presents to upstream: TLS configurations and headers.
//!
//! There are three kinds of TLS configuration: with weir's client certificate, with the front-proxy
//! certificate, and with none. Clients' requests never use the first, so they cannot be authenticated as
//! weir.

mod generation;
mod plugin;
mod reload;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use arc_swap::ArcSwap;
use http::HeaderMap;
use kube::{Config, config::AuthInfo};
use rustls::ClientConfig;
use tokio::sync::{mpsc, oneshot};
use weir_daemon::Lifecycle;

use self::generation::Credentials;
pub(crate) use self::reload::ReloadCause;
use self::reload::{ReloadRequest, Reloader};
use crate::error::{BoxError, LoadError};
use crate::front_proxy::FrontProxy;
use crate::kubeconfig::Origin;

/// The most requests that can wait for the reload task. A further one keeps its original failure.
const RELOAD_QUEUE: usize = 1_024;

/// How long a request waits for a reload. The reload continues after the timeout.
const RELOAD_WAIT: Duration = Duration::from_secs(10);

/// The TLS client identity of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Identity {
    /// weir's own, with its client certificate.
    Own,
    /// No client certificate.
    Bare,
    /// No client certificate and HTTP/1.1 only, for upgrades and relayed streams.
    BareHttp1,
    /// The front-proxy certificate.
    Front,
    /// The front-proxy certificate and HTTP/1.1 only.
    FrontHttp1,
}

/// The current credentials. A background task replaces them, and ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Access {
    current: Arc<ArcSwap<Credentials>>,
    reloads: mpsc::Sender<ReloadRequest>,
    front: OnceLock<FrontProxy>,
}

/// Authentication headers and the generation of the credentials that produced them.
#[derive(Debug)]
pub(crate) struct ShownHeaders {
    pub(crate) generation: u64,
    pub(crate) headers: HeaderMap,
}

// === impl Identity ===

impl Identity {
    /// The HTTP/1.1-only variant of this identity.
    pub(crate) fn over_http1(self) -> Self {
        match self {
            Self::Bare | Self::BareHttp1 => Self::BareHttp1,
            Self::Front | Self::FrontHttp1 => Self::FrontHttp1,
            Self::Own => Self::Own,
        }
    }

    pub(crate) fn is_front(self) -> bool {
        matches!(self, Self::Front | Self::FrontHttp1)
    }
}

// === impl Access ===

impl Access {
    /// Builds the credentials of a configuration read from `origin`, and starts the task that reloads them.
    pub(crate) async fn new(
        origin: Origin,
        config: Config,
        lifecycle: &Lifecycle,
    ) -> Result<Self, LoadError> {
        let is_reloadable = !matches!(origin, Origin::Nothing);
        let reloader = Reloader::load(origin, config).await?;
        let current = reloader.credentials();
        let (reloads, requests) = mpsc::channel(RELOAD_QUEUE);
        if is_reloadable {
            let stop = lifecycle.token().clone();
            lifecycle.spawn("upstream credentials", async move {
                stop.run_until_cancelled(reloader.run(requests)).await;
            });
        }
        Ok(Self { current, reloads, front: OnceLock::new() })
    }

    pub(crate) fn tls(&self, identity: Identity) -> Arc<ClientConfig> {
        let current = self.current.load();
        // Without a front-proxy certificate, the connection is anonymous.
        let front = |bare: &Arc<ClientConfig>| match self.front() {
            Some(front) => front.shown_with(bare),
            None => Arc::clone(bare),
        };
        match identity {
            Identity::Own => Arc::clone(&current.own),
            Identity::Bare => Arc::clone(&current.bare),
            Identity::BareHttp1 => Arc::clone(&current.bare_http1),
            Identity::Front => front(&current.bare),
            Identity::FrontHttp1 => front(&current.bare_http1),
        }
    }

    pub(crate) fn front(&self) -> Option<&FrontProxy> {
        self.front.get()
    }

    /// Sets the front proxy. Only the first call has an effect.
    pub(crate) fn set_front(&self, front: FrontProxy) {
        let _ = self.front.set(front);
    }

    pub(crate) fn user(&self) -> AuthInfo {
        self.current.load().user.clone()
    }

    /// Whether weir presents a client certificate.
    pub(crate) fn has_client_certificate(&self) -> bool {
        self.current.load().own.client_auth_cert_resolver.has_certs()
    }

    /// The number of reloads so far.
    pub(crate) fn generation(&self) -> u64 {
        self.current.load().generation
    }

    /// The headers that identify weir: `Authorization`, and `Impersonate-*` where the configuration says so.
    pub(crate) async fn headers(&self) -> Result<ShownHeaders, BoxError> {
        let current = self.current.load_full();
        Ok(ShownHeaders { generation: current.generation, headers: current.headers().await? })
    }

    /// Reloads the credentials after those of `generation` have failed. Returns whether there are newer ones.
    pub(crate) async fn reload(&self, cause: ReloadCause, generation: u64) -> bool {
        let _ = tokio::time::timeout(RELOAD_WAIT, self.request_reload(cause, generation)).await;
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
