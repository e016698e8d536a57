//! The load target's address and credentials.
//!
//! A benchmark can overload a server, so non-loopback targets are rejected unless the user opts in.
//! Connections use the same resolved addresses that were checked.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use http::uri::Scheme;
use http::{HeaderValue, Uri};
use kube::Config;
use kube::client::ConfigExt as _;
use kube::config::{AuthInfo, KubeconfigError};
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use secrecy::ExposeSecret as _;
use weir_upstream::internal::read_kubeconfig;

/// How a target is specified.
#[derive(Clone, Debug)]
pub enum TargetSource {
    /// A kubeconfig. The default is `$KUBECONFIG`, then `~/.kube/config`.
    Kubeconfig {
        /// The file.
        path: Option<PathBuf>,
        /// A context to use instead of the current one.
        context: Option<String>,
    },
    /// A URL and credentials.
    Server {
        /// Scheme, host and port.
        url: Uri,
        /// A bearer token.
        token: Option<String>,
        /// The CA to trust. Defaults to the system's roots.
        ca_file: Option<PathBuf>,
    },
}

/// Which targets are allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllowedTargets {
    /// Only loopback addresses.
    Loopback,
    /// Any address; the user has confirmed owning the cluster.
    Anywhere,
}

/// A resolved API endpoint with credentials.
#[derive(Clone)]
pub struct Target {
    pub(super) addresses: Arc<[SocketAddr]>,
    authority: String,
    /// The path of the endpoint's URL, which precedes every API path.
    pub(super) prefix: String,
    pub(super) tls: Option<Arc<TlsSettings>>,
    pub(super) authorization: Option<HeaderValue>,
}

/// TLS configuration and server name.
pub(crate) struct TlsSettings {
    pub(crate) config: ClientConfig,
    pub(crate) name: ServerName<'static>,
}

/// Failure to load a target.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// The kubeconfig is unreadable or invalid.
    #[error("cannot load the kubeconfig")]
    Kubeconfig(#[source] Box<KubeconfigError>),
    /// The certificates are invalid.
    #[error("cannot load the TLS certificates")]
    Certificates(#[source] Box<kube::Error>),
    /// The CA file cannot be read.
    #[error("cannot read the CA file {path:?}")]
    Ca {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: rustls_pki_types::pem::Error,
    },
    /// The token file cannot be read.
    #[error("cannot read the token file {path:?}")]
    TokenFile {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The user has unsupported credentials: an exec plugin, an auth provider or a password.
    #[error("unsupported kubeconfig credentials: use a token or a client certificate")]
    Credentials,
    /// The token is not a valid header value.
    #[error("the token contains characters that are not allowed in a header")]
    Token,
    /// The URL is not a valid server address.
    #[error("{0} is not a server URL: expected https://HOST:PORT")]
    Url(Uri),
    /// DNS resolution failed.
    #[error("cannot resolve {host}")]
    LookUp {
        /// The name.
        host: String,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The target is not on loopback, and the user has not opted in.
    #[error("{0} is not a loopback address: pass --i-own-this-cluster to send load to it")]
    NotLoopback(String),
}

impl Target {
    /// Loads and resolves a target without connecting to it. Rejects addresses outside `allowed`.
    pub async fn load(source: &TargetSource, allowed: AllowedTargets) -> Result<Self, TargetError> {
        // kube uses the process's default crypto provider, so install ours first.
        weir_daemon::tls::provider();
        let config = source.read()?;
        let url = &config.cluster_url;
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let is_tls = match url.scheme() {
            Some(scheme) if *scheme == Scheme::HTTPS => true,
            Some(scheme) if *scheme == Scheme::HTTP => false,
            _ => return Err(TargetError::Url(url.clone())),
        };
        let port = url.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let addresses = resolve(&host, port).await?;
        if allowed == AllowedTargets::Loopback && !addresses.iter().all(|address| address.ip().is_loopback())
        {
            return Err(TargetError::NotLoopback(host));
        }
        let authorization = authorization(&config.auth_info)?;
        let tls = if is_tls { Some(Arc::new(tls_settings(&config, &host)?)) } else { None };
        let authority = url.authority().map(ToString::to_string).unwrap_or_default();
        let prefix = url.path().trim_end_matches('/').to_owned();
        Ok(Self { addresses, authority, prefix, tls, authorization })
    }

    /// A TLS server of the harness, without credentials.
    pub(crate) fn from_address(address: SocketAddr, ca_file: &Path) -> Result<Self, TargetError> {
        weir_daemon::tls::provider();
        let mut config = Config::new(Uri::default());
        config.root_cert = Some(read_ca(ca_file)?);
        let tls = Some(Arc::new(tls_settings(&config, &address.ip().to_string())?));
        let authority = address.to_string();
        Ok(Self { addresses: [address].into(), authority, prefix: String::new(), tls, authorization: None })
    }

    /// Returns this endpoint with another bearer token.
    pub fn with_token(&self, token: &str) -> Result<Self, TargetError> {
        Ok(Self { authorization: Some(bearer(token)?), ..self.clone() })
    }

    /// Host and port as the URL has them.
    pub fn authority(&self) -> &str {
        &self.authority
    }
}

impl TargetSource {
    fn read(&self) -> Result<Config, TargetError> {
        match self.clone() {
            Self::Kubeconfig { path, context } => {
                read_kubeconfig(path.as_deref(), context).map_err(TargetError::Kubeconfig)
            }
            Self::Server { url, token, ca_file } => {
                let mut config = Config::new(url);
                config.root_cert = ca_file.map(|path| read_ca(&path)).transpose()?;
                config.auth_info.token = token.map(Into::into);
                Ok(config)
            }
        }
    }
}

async fn resolve(host: &str, port: u16) -> Result<Arc<[SocketAddr]>, TargetError> {
    let addresses = tokio::net::lookup_host((host, port)).await;
    let addresses = addresses.map_err(|source| TargetError::LookUp { host: host.to_owned(), source })?;
    Ok(addresses.collect())
}

fn read_ca(path: &Path) -> Result<Vec<Vec<u8>>, TargetError> {
    let fail = |source| TargetError::Ca { path: path.to_owned(), source };
    let certificates = CertificateDer::pem_file_iter(path).map_err(fail)?;
    certificates.map(|certificate| Ok(certificate.map_err(fail)?.to_vec())).collect()
}

/// The `Authorization` header for all requests. As in client-go, a token file takes precedence over a token.
fn authorization(user: &AuthInfo) -> Result<Option<HeaderValue>, TargetError> {
    if user.exec.is_some() || user.auth_provider.is_some() || user.username.is_some() {
        return Err(TargetError::Credentials);
    }
    if let Some(path) = &user.token_file {
        let text = std::fs::read_to_string(path)
            .map_err(|source| TargetError::TokenFile { path: path.into(), source })?;
        return bearer(text.trim()).map(Some);
    }
    user.token.as_ref().map(|token| bearer(token.expose_secret())).transpose()
}

fn bearer(token: &str) -> Result<HeaderValue, TargetError> {
    let mut value = HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| TargetError::Token)?;
    value.set_sensitive(true);
    Ok(value)
}

fn tls_settings(config: &Config, host: &str) -> Result<TlsSettings, TargetError> {
    let certificates = |source| TargetError::Certificates(Box::new(source));
    let mut tls = config.rustls_client_config().map_err(certificates)?;
    // Force a full handshake per connection, as for a newly started client.
    tls.resumption = Resumption::disabled();
    let name = config.tls_server_name.clone().unwrap_or_else(|| host.to_owned());
    let name = ServerName::try_from(name).map_err(|_| TargetError::Url(config.cluster_url.clone()))?;
    Ok(TlsSettings { config: tls, name })
}

pub use crate::compat::load_target::*;
