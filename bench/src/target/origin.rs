//! Loads a target from a kubeconfig or a pod's service account, with the code of `weir serve`.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use kube::config::KubeconfigError;
use weir_daemon::Lifecycle;
use weir_upstream::{LoadError, Origin, ServerRoute};

use super::{AllowedTargets, Server, Target, TargetError, allowed_addresses, host};

/// Failure to load a target from an origin.
#[derive(Debug, thiserror::Error)]
pub enum OriginError {
    /// The origin or its credentials are unusable.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// Its server is not allowed, or cannot be resolved.
    #[error(transparent)]
    Target(#[from] TargetError),
}

impl Target {
    /// Loads a target without connecting to it. A credential plugin runs only if the server is allowed.
    pub async fn load_origin(origin: &Origin, allowed: AllowedTargets) -> Result<Self, OriginError> {
        let route = ServerRoute::read(origin).await?;
        let url = route.url().clone();
        let addresses = match (route.is_proxied(), allowed) {
            (false, _) => allowed_addresses(&url, allowed).await?,
            (true, AllowedTargets::Anywhere) => Arc::default(),
            // Even 127.0.0.1 is then the machine at the proxy's other end.
            (true, AllowedTargets::Loopback) => {
                return Err(TargetError::NotLoopback(format!("{} behind a proxy", host(&url))).into());
            }
        };
        // The only task, which reloads the credentials, ends with the last clone of the target.
        let access = Box::pin(route.log_in(Lifecycle::new())).await?;
        Ok(Self::new(&url, addresses, Server::Kubeconfig(Arc::new(access))))
    }
}

impl OriginError {
    pub(super) fn into_target_error(self) -> TargetError {
        match self {
            Self::Target(error) => error,
            Self::Load(LoadError::Kubeconfig { source, .. }) => TargetError::Kubeconfig(source),
            Self::Load(LoadError::TokenFile { path, source }) => TargetError::TokenFile { path, source },
            Self::Load(other) => TargetError::Kubeconfig(Box::new(KubeconfigError::ReadConfig(
                io::Error::other(other),
                PathBuf::new(),
            ))),
        }
    }
}
