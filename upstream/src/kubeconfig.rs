//! Loads the upstream configuration, and exports a kubeconfig for weir's clients. kube does the parsing;
//! settings that weir cannot honor are rejected, never ignored.

use std::path::PathBuf;

use kube::{
    Config,
    config::{
        AuthInfo, Cluster, Context, KubeConfigOptions, Kubeconfig, KubeconfigError, NamedAuthInfo,
        NamedCluster, NamedContext,
    },
};

use crate::error::LoadError;

/// The name of the cluster, user and context in an exported kubeconfig.
const NAME: &str = "weir";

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

/// The reason why a kubeconfig cannot be exported.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The user has a client certificate, which weir cannot forward because it is not a front proxy.
    #[error(
        "the user of the kubeconfig has a client certificate, which weir cannot forward unless it is a front proxy: \
         use one with a token"
    )]
    ClientCertificate,
    /// Serialization failed.
    #[error("cannot serialize the kubeconfig")]
    Encode(#[from] serde_json::Error),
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

/// Builds a kubeconfig for weir's clients, with the given user and server. It is JSON, which is valid YAML.
pub(crate) fn export(server: &str, ca_pem: Option<&str>, user: AuthInfo) -> Result<String, ExportError> {
    let cluster = Cluster {
        server: Some(server.to_owned()),
        certificate_authority_data: ca_pem.map(|pem| base64(pem.as_bytes())),
        ..Cluster::default()
    };
    let context = Context { cluster: NAME.to_owned(), user: Some(NAME.to_owned()), ..Context::default() };
    let kubeconfig = Kubeconfig {
        kind: Some("Config".to_owned()),
        api_version: Some("v1".to_owned()),
        current_context: Some(NAME.to_owned()),
        clusters: vec![NamedCluster {
            name: NAME.to_owned(),
            cluster: Some(cluster),
            ..NamedCluster::default()
        }],
        contexts: vec![NamedContext {
            name: NAME.to_owned(),
            context: Some(context),
            ..NamedContext::default()
        }],
        auth_infos: vec![NamedAuthInfo {
            name: NAME.to_owned(),
            auth_info: Some(user),
            ..NamedAuthInfo::default()
        }],
        ..Kubeconfig::default()
    };
    Ok(serde_json::to_string_pretty(&kubeconfig)?)
}

fn base64(bytes: &[u8]) -> String {
    use base64::Engine;
    base64::engine::general_purpose::STANDARD.encode(bytes)
}
