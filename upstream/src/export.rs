//! Builds a kubeconfig for weir's clients.

use kube::config::{AuthInfo, Cluster, Context, Kubeconfig, NamedAuthInfo, NamedCluster, NamedContext};

/// The name of the cluster, user and context in an exported kubeconfig.
const NAME: &str = "weir";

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
