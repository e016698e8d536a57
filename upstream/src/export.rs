//! Builds a kubeconfig for weir's clients: weir's address and CA, the namespace of weir's own context, and a user
//! that authenticates as weir.

mod recognize;
mod trust;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use base64::{Engine, engine::general_purpose::STANDARD};
use kube::config::{
    AuthInfo, Cluster, Context, Kubeconfig, NamedAuthInfo, NamedCluster, NamedContext, NamedExtension,
};
use tracing::info;
use weir_daemon::clients::{ChainVerification, ClientTls};
use weir_daemon::tls::to_pem;

pub use self::recognize::is_exported_kubeconfig;
use crate::upstream::Upstream;

/// The name of the cluster, user and context in an exported kubeconfig.
const NAME: &str = "weir";

/// The extension of a cluster that client-go passes to a credential plugin.
const PLUGIN_EXTENSION: &str = "client.authentication.k8s.io/exec";

/// The reason why a kubeconfig cannot be exported.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The user has only a client certificate, which weir cannot forward, and the listener is not on loopback.
    #[error(
        "the kubeconfig's user has a client certificate, which weir cannot forward, and a token that stands for it is \
         written only for a loopback listener; listen on 127.0.0.1, use a kubeconfig with a token, or set \
         --client-ca-file to its issuer, with --proxy-client-cert-file and --proxy-client-key-file"
    )]
    ClientCertificate,
    /// Serialization failed.
    #[error("cannot serialize the kubeconfig")]
    Encode(#[from] serde_json::Error),
}

impl Upstream {
    /// Builds a kubeconfig for clients on this machine, for the listener at `address`.
    ///
    /// If weir's own user could not authenticate through weir and `address` is a loopback address, the user is
    /// a random token. From then on, requests with that token are sent with weir's own credentials.
    pub fn export_listener_kubeconfig(
        &self,
        address: SocketAddr,
        tls: &ClientTls,
    ) -> Result<String, ExportError> {
        let listening = address.ip().to_canonical();
        let is_forwarded = self.forwards_own_certificate(tls);
        let user = if listening.is_loopback() && self.needs_loopback_token(is_forwarded) {
            info!("the written kubeconfig has a token that acts as weir's own identity until weir exits");
            AuthInfo { token: Some(self.issue_loopback_token().secret()), ..AuthInfo::default() }
        } else {
            self.forwardable_user(is_forwarded)?
        };
        let host = if listening.is_unspecified() { IpAddr::V4(Ipv4Addr::LOCALHOST) } else { listening };
        let server = format!("https://{}", SocketAddr::new(host, address.port()));
        let chain = tls.serving_chain();
        let ca_pem = tls.ca_pem().map_or_else(|| to_pem(&chain), str::to_owned);
        let tls_server_name = chain.first().and_then(|leaf| trust::server_name(leaf, host));
        self.encode(Cluster { tls_server_name, ..cluster(&server, &ca_pem) }, user)
    }

    /// A certificate reaches upstream only through a front proxy whose listener trusts it.
    fn forwards_own_certificate(&self, tls: &ClientTls) -> bool {
        let presented = tls.presented(Some(&self.credentials().client_chain()));
        self.is_front_proxy()
            && presented.is_some_and(|chain| matches!(chain.verify(), ChainVerification::Verified(_)))
    }

    /// A user without any credential would make kubectl prompt for a password, because weir speaks TLS.
    fn needs_loopback_token(&self, is_certificate_forwarded: bool) -> bool {
        if self.has_client_certificate() {
            !is_certificate_forwarded
        } else {
            !self.credentials().has_header_credential()
        }
    }

    /// weir's own user, without a client certificate that weir could not forward.
    fn forwardable_user(&self, is_certificate_forwarded: bool) -> Result<AuthInfo, ExportError> {
        let user = self.credentials().user();
        if !self.has_client_certificate() || is_certificate_forwarded {
            return Ok(user);
        }
        if !self.credentials().has_header_credential() {
            return Err(ExportError::ClientCertificate);
        }
        Ok(AuthInfo {
            client_certificate: None,
            client_certificate_data: None,
            client_key: None,
            client_key_data: None,
            ..user
        })
    }

    /// The result is JSON, which is valid YAML.
    fn encode(&self, mut cluster: Cluster, user: AuthInfo) -> Result<String, ExportError> {
        let plugin_config = user.exec.as_ref().and_then(|plugin| plugin.cluster.as_ref()?.config.clone());
        cluster.extensions = plugin_config
            .map(|extension| vec![NamedExtension { name: PLUGIN_EXTENSION.to_owned(), extension }]);
        let context = Context {
            cluster: NAME.to_owned(),
            user: Some(NAME.to_owned()),
            namespace: self.namespace().map(str::to_owned),
            ..Context::default()
        };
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
}

fn cluster(server: &str, ca_pem: &str) -> Cluster {
    Cluster {
        server: Some(server.to_owned()),
        certificate_authority_data: Some(STANDARD.encode(ca_pem)),
        ..Cluster::default()
    }
}

#[cfg(test)]
mod tests;
