//! Loads the upstream configuration. kube does the parsing;
//! settings that weir cannot honor are rejected, never ignored.

use std::path::PathBuf;

use kube::{
    Config,
    config::{Cluster, KubeConfigOptions, Kubeconfig, KubeconfigError},
};

use crate::error::LoadError;

/// The source of the server address, CA and credentials.
#[derive(Clone, Debug)]
pub enum Origin {
    /// A kubeconfig.
    Kubeconfig {
        /// The file; without one `$KUBECONFIG`, else `~/.kube/config`.
        path: Option<PathBuf>,
        /// The context to use instead of the current one.
        context: Option<String>,
    },
    /// The service account of the pod.
    InCluster,
    /// No credentials, and the system's CAs. The upstream URLs must be given explicitly.
    Nothing,
}

impl Origin {
    /// Returns the configuration, and an origin that names the context in use. A later `kubectl config use-context` must not
    /// make a reload send the credentials of another cluster to this one.
    pub(crate) async fn read_and_pin(&self) -> Result<(Self, Config), LoadError> {
        let config = match self {
            Self::Kubeconfig { path, context } => {
                return read_kubeconfig(path.clone(), context.clone()).await;
            }
            Self::InCluster => {
                Config::incluster().map_err(|source| LoadError::InCluster(Box::new(source)))?
            }
            Self::Nothing => Config::new(http::Uri::default()),
        };
        Ok((self.clone(), config))
    }

    /// Whether it is a pipe or a terminal, as with `--kubeconfig <(...)`, which can be read only once.
    pub(crate) async fn is_stream(&self) -> bool {
        let Self::Kubeconfig { path: Some(path), .. } = self else { return false };
        tokio::fs::metadata(path).await.is_ok_and(|metadata| !metadata.is_file())
    }
}

async fn read_kubeconfig(
    path: Option<PathBuf>,
    context: Option<String>,
) -> Result<(Origin, Config), LoadError> {
    let file = path.clone();
    let fail =
        |source: KubeconfigError| LoadError::Kubeconfig { path: path.clone(), source: Box::new(source) };
    let kubeconfig = tokio::task::spawn_blocking(move || match file {
        Some(file) => Kubeconfig::read_from(file),
        None => Kubeconfig::read(),
    })
    .await
    .map_err(LoadError::Interrupted)?
    .map_err(fail)?;
    if selected_cluster(&kubeconfig, context.as_deref()).is_some_and(has_proxy) {
        return Err(LoadError::ProxyUrl);
    }
    let context = context.or_else(|| kubeconfig.current_context.clone());
    let options = KubeConfigOptions { context: context.clone(), ..KubeConfigOptions::default() };
    let config = Config::from_custom_kubeconfig(kubeconfig, &options).await.map_err(fail)?;
    Ok((Origin::Kubeconfig { path, context }, config))
}

/// Checks only the cluster's `proxy-url`. kube's `Config` also reflects HTTPS_PROXY, which weir ignores.
fn has_proxy(cluster: &Cluster) -> bool {
    cluster.proxy_url.as_deref().is_some_and(|url| !url.is_empty())
}

fn selected_cluster<'a>(kubeconfig: &'a Kubeconfig, context: Option<&str>) -> Option<&'a Cluster> {
    let name = context.or(kubeconfig.current_context.as_deref())?;
    let context = kubeconfig.contexts.iter().find(|entry| entry.name == name)?.context.as_ref()?;
    kubeconfig.clusters.iter().find(|entry| entry.name == context.cluster)?.cluster.as_ref()
}
