//! The load target's address and credentials.
//!
//! A benchmark can overload a server, so non-loopback targets are rejected unless the user opts in.
//! Connections use the same resolved addresses that were checked.

pub(crate) mod meter;
pub(crate) mod origin;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use http::header::AUTHORIZATION;
use http::uri::Scheme;
use http::{HeaderMap, HeaderValue, Uri};
use kube::Config;
use kube::client::ConfigExt as _;
use kube::config::KubeconfigError;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::pem::{self, PemObject as _};
use rustls_pki_types::{CertificateDer, ServerName};
use weir_upstream::{Origin, ServerAccess};

use self::meter::Meter;

/// How a target is specified.
#[derive(Clone, Debug)]
pub enum TargetSource {
    /// A kubeconfig. The default is `$KUBECONFIG`, then `~/.kube/config`, then the pod's service account.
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
    /// Empty if a proxy resolves the name.
    pub(crate) addresses: Arc<[SocketAddr]>,
    authority: String,
    /// The path of the endpoint's URL, which precedes every API path.
    pub(crate) prefix: String,
    server: Server,
    identity: Identity,
    /// Reads the server's cost around each measurement.
    pub(crate) meter: Arc<Meter>,
}

/// The source of a target's connection settings.
#[derive(Clone)]
enum Server {
    Plain,
    Tls(Arc<TlsSettings>),
    Kubeconfig(Arc<ServerAccess>),
}

/// The credentials of a target's requests.
#[derive(Clone)]
enum Identity {
    /// Those of the kubeconfig, if there is one.
    Own,
    Token(Arc<HeaderValue>),
    Certificate(Arc<SingleCertAndKey>),
}

/// TLS configuration and server name.
#[derive(Clone)]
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
        source: pem::Error,
    },
    /// The token file cannot be read.
    #[error("cannot read the token file {path:?}")]
    TokenFile {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// Never returned: every kind of credentials is supported.
    #[error("unsupported kubeconfig credentials: use a token or a client certificate")]
    Credentials,
    /// The token is not a valid header value.
    #[error("the token contains characters that are not allowed in a header")]
    Token,
    /// A token would leave this machine over plain HTTP.
    #[error("http://{0} is not on loopback, and would get a token in clear text: use https://")]
    PlainHttp(String),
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
        source: io::Error,
    },
    /// The target is not on loopback, and the user has not opted in.
    #[error("{0} is not a loopback address: pass --i-own-this-cluster to send load to it")]
    NotLoopback(String),
}

impl Target {
    /// Loads and resolves a target without connecting to it. Rejects addresses outside `allowed`.
    pub async fn load(source: &TargetSource, allowed: AllowedTargets) -> Result<Self, TargetError> {
        match source.clone() {
            TargetSource::Kubeconfig { path, context } => {
                let loaded = Self::load_origin(&Origin::Kubeconfig { path, context }, allowed).await;
                loaded.map_err(origin::OriginError::into_target_error)
            }
            TargetSource::Server { url, token, ca_file } => {
                let addresses = allowed_addresses(&url, allowed).await?;
                let is_tls = url.scheme() == Some(&Scheme::HTTPS);
                let server = if is_tls { tls_server(&url, ca_file.as_deref())? } else { Server::Plain };
                let target = Self::new(&url, addresses, server);
                match token {
                    Some(token) => target.with_token(&token),
                    None => Ok(target),
                }
            }
        }
    }

    fn new(url: &Uri, addresses: Arc<[SocketAddr]>, server: Server) -> Self {
        let authority = url.authority().map_or_default(ToString::to_string);
        let prefix = url.path().trim_end_matches('/').to_owned();
        Self { addresses, authority, prefix, server, identity: Identity::Own, meter: Arc::default() }
    }

    /// Returns this endpoint with a bearer token as its only credential.
    pub fn with_token(&self, token: &str) -> Result<Self, TargetError> {
        self.require_protection()?;
        Ok(Self { identity: Identity::Token(bearer(token)?.into()), ..self.clone() })
    }

    /// Fails if a token would leave this machine over plain HTTP.
    fn require_protection(&self) -> Result<(), TargetError> {
        let is_loopback =
            !self.addresses.is_empty() && self.addresses.iter().all(|address| address.ip().is_loopback());
        if is_loopback || self.scheme() == "https" {
            return Ok(());
        }
        Err(TargetError::PlainHttp(self.authority.clone()))
    }

    /// Returns this endpoint with a client certificate as its only credential.
    pub(crate) fn with_certificate(&self, pair: CertifiedKey) -> Self {
        Self { identity: Identity::Certificate(Arc::new(pair.into())), ..self.clone() }
    }

    /// Returns this endpoint with the token or the certificate that `other` has instead of its own credentials.
    pub(crate) fn with_identity_of(&self, other: &Self) -> Self {
        Self { identity: other.identity.clone(), ..self.clone() }
    }

    /// Host and port as the URL has them.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    pub(crate) fn access(&self) -> Option<&ServerAccess> {
        if let Server::Kubeconfig(access) = &self.server { Some(access) } else { None }
    }

    /// The kubeconfig's credentials, if requests use them.
    pub(crate) fn own_access(&self) -> Option<&ServerAccess> {
        self.access().filter(|_| matches!(self.identity, Identity::Own))
    }

    pub(crate) fn scheme(&self) -> &'static str {
        match &self.server {
            Server::Plain => "http",
            Server::Kubeconfig(access) if access.server_name().is_none() => "http",
            Server::Tls(_) | Server::Kubeconfig(_) => "https",
        }
    }

    /// The settings for a new connection; `None` for plain HTTP.
    pub(crate) fn tls(&self) -> Option<TlsSettings> {
        let mut tls = match &self.server {
            Server::Plain => return None,
            Server::Tls(tls) => TlsSettings::clone(tls),
            Server::Kubeconfig(access) => {
                let config = self.own_access().map_or_else(|| access.anonymous_tls(), ServerAccess::own_tls);
                TlsSettings { config: ClientConfig::clone(&config), name: access.server_name()? }
            }
        };
        if let Identity::Certificate(pair) = &self.identity {
            tls.config.client_auth_cert_resolver = pair.clone();
        }
        Some(tls)
    }

    /// The headers that identify the client.
    pub(crate) async fn headers(&self) -> io::Result<HeaderMap> {
        match (&self.identity, self.own_access()) {
            (Identity::Token(token), _) => {
                // The token may be that of another target.
                self.require_protection().map_err(io::Error::other)?;
                Ok(HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::clone(token))]))
            }
            (_, Some(access)) => access.own_headers().await,
            (_, None) => Ok(HeaderMap::new()),
        }
    }
}

fn host(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}

async fn allowed_addresses(url: &Uri, allowed: AllowedTargets) -> Result<Arc<[SocketAddr]>, TargetError> {
    let default_port = match url.scheme_str() {
        Some("https") => 443,
        Some("http") => 80,
        _ => return Err(TargetError::Url(url.clone())),
    };
    let addresses = resolve(host(url), url.port_u16().unwrap_or(default_port)).await?;
    if allowed == AllowedTargets::Loopback && !addresses.iter().all(|address| address.ip().is_loopback()) {
        return Err(TargetError::NotLoopback(host(url).to_owned()));
    }
    Ok(addresses)
}

async fn resolve(host: &str, port: u16) -> Result<Arc<[SocketAddr]>, TargetError> {
    let addresses = tokio::net::lookup_host((host, port)).await;
    let addresses = addresses.map_err(|source| TargetError::LookUp { host: host.to_owned(), source })?;
    Ok(addresses.collect())
}

fn read_ca(path: &Path) -> Result<Vec<Vec<u8>>, TargetError> {
    let fail = |source| TargetError::Ca { path: path.to_owned(), source };
    let bytes = weir_daemon::text::read_pem(path).map_err(pem::Error::Io).map_err(fail)?;
    CertificateDer::pem_slice_iter(&bytes)
        .map(|certificate| Ok(certificate.map_err(fail)?.to_vec()))
        .collect()
}

fn bearer(token: &str) -> Result<HeaderValue, TargetError> {
    let mut value = HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| TargetError::Token)?;
    value.set_sensitive(true);
    Ok(value)
}

fn tls_server(url: &Uri, ca_file: Option<&Path>) -> Result<Server, TargetError> {
    // kube uses the process's default crypto provider, so install ours first.
    weir_daemon::tls::provider();
    let mut config = Config::new(url.clone());
    config.root_cert = ca_file.map(read_ca).transpose()?;
    let certificates = |source| TargetError::Certificates(Box::new(source));
    let mut tls = config.rustls_client_config().map_err(certificates)?;
    // Force a full handshake per connection, as for a newly started client.
    tls.resumption = Resumption::disabled();
    let name = ServerName::try_from(host(url).to_owned()).map_err(|_| TargetError::Url(url.clone()))?;
    Ok(Server::Tls(Arc::new(TlsSettings { config: tls, name })))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::saved_text::windows_forms;

    #[test]
    fn a_ca_file_may_come_from_windows() {
        let ca = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert;
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in windows_forms(&ca.pem()) {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(read_ca(file.path()).unwrap(), [ca.der().to_vec()]);
        }
    }

    #[tokio::test]
    async fn an_address_of_another_machine_needs_consent() {
        // Loading a target opens no connection.
        let source =
            TargetSource::Server { url: Uri::from_static("http://192.0.2.1"), token: None, ca_file: None };
        let error = Target::load(&source, AllowedTargets::Loopback).await.map(drop).unwrap_err();
        assert!(error.to_string().contains("pass --i-own-this-cluster"), "{error}");
        assert!(Target::load(&source, AllowedTargets::Anywhere).await.is_ok());
    }

    #[tokio::test]
    async fn a_token_goes_over_plain_http_only_to_loopback() {
        for (url, is_refused) in [("http://192.0.2.1", true), ("http://127.0.0.1:1", false)] {
            let url = Uri::from_static(url);
            let source = TargetSource::Server { url, token: Some("t".to_owned()), ca_file: None };
            let loaded = Target::load(&source, AllowedTargets::Anywhere).await;
            assert_eq!(matches!(loaded, Err(TargetError::PlainHttp(_))), is_refused);
        }
    }
}
