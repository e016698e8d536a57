//! Errors in reaching upstream. Whether a request can be retried depends on whether it was sent, so the
//! variant records that; it is never inferred from a message.

use std::{error::Error, fmt, io, path::PathBuf};

use kube::config::{InClusterError, KubeconfigError};
use rustls::{AlertDescription, CertificateError};

/// The reason why the configuration cannot be loaded. With its sources, it names the cause and the remedy.
#[derive(Debug)]
pub enum LoadError {
    /// The kubeconfig is unreadable or inconsistent.
    Kubeconfig {
        /// The file, when one was named.
        path: Option<PathBuf>,
        /// The cause.
        source: Box<KubeconfigError>,
    },
    /// The process does not run in a pod, or lacks its service account.
    InCluster(Box<InClusterError>),
    /// The URL of the proxy is not valid.
    ProxyUrl,
    /// An address is not an absolute http or https URL.
    Url {
        /// The URL as given.
        url: http::Uri,
    },
    /// Tokens would leave this machine over plain HTTP.
    PlainHttp {
        /// The server's host and port.
        server: String,
        /// The proxy that leads to the server, and the setting that names it.
        proxy: Option<String>,
    },
    /// The host of an address, or `tls-server-name`, is not a valid TLS server name.
    ServerName {
        /// The name.
        name: String,
    },
    /// The token file cannot be read.
    TokenFile {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The blocking task that read the configuration panicked or was cancelled.
    Interrupted(tokio::task::JoinError),
    /// A credential of the user cannot be used, or its plugin failed.
    Credentials(Box<kube::Error>),
}

/// The reason why no connection accepted the request. The request was not processed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The host could not be resolved.
    #[error("look up {host}")]
    Resolve {
        /// The host.
        host: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// No address of the instance accepted a connection.
    #[error("connect to {instance}")]
    Tcp {
        /// The instance.
        instance: String,
        /// The error of the last address.
        #[source]
        source: io::Error,
    },
    /// The TLS handshake failed.
    #[error("TLS handshake with {instance}")]
    Tls {
        /// The instance.
        instance: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The HTTP handshake failed.
    #[error("HTTP handshake with {instance}")]
    Http {
        /// The instance.
        instance: String,
        /// The cause.
        #[source]
        source: hyper::Error,
    },
    /// A concurrent connection attempt failed while this request was waiting for it.
    #[error("a concurrent connection attempt to {instance} failed")]
    JustFailed {
        /// The instance.
        instance: String,
    },
    /// The instance refused the request unprocessed (GOAWAY or REFUSED_STREAM) on several connections in a
    /// row.
    #[error("{instance} refused the request without processing it")]
    Refused {
        /// The instance.
        instance: String,
        /// The last refusal.
        #[source]
        source: hyper::Error,
    },
    /// The instance's concurrency limit is reached.
    #[error("too many requests in flight to {instance}")]
    Full {
        /// The instance.
        instance: String,
    },
    /// The per-client concurrency limit at the instance is reached.
    #[error("too many requests from one client in flight to {instance}")]
    Share {
        /// The instance.
        instance: String,
    },
    /// The instance does not accept weir's front-proxy certificate, or none is configured.
    #[error("{instance} does not accept weir as a front proxy")]
    NotFrontProxy {
        /// The instance.
        instance: String,
    },
    /// weir's credentials are unavailable.
    #[error("no credentials")]
    Credentials {
        /// The cause.
        #[source]
        source: BoxError,
    },
    /// There is no instance to connect to.
    #[error("no upstream instance is known")]
    NoInstance,
    /// Connecting timed out.
    #[error("connecting to {instance} timed out")]
    Timeout {
        /// The instance.
        instance: String,
    },
}

/// The reason why one of weir's own requests got no response.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// weir's credentials are unavailable.
    #[error("no credentials")]
    Credentials(#[source] BoxError),
    /// The request is malformed.
    #[error("the request is malformed")]
    Malformed(#[from] http::Error),
    /// The additional connection that a concurrent HTTP/1.1 request needs could not be opened.
    #[error("no connection")]
    Connect(#[from] ConnectError),
    /// The connection broke; the request may have been processed.
    #[error("the connection broke")]
    Broken(#[source] hyper::Error),
    /// The response timed out.
    #[error("timed out waiting for the response")]
    Timeout,
    /// The response was a 403, which an apiserver gives everybody until it has loaded its RBAC rules.
    #[error("the apiserver is starting, and forbids every request")]
    Starting,
}

/// The source of [`SendError::Credentials`] on a connection that takes no more requests. As after a GOAWAY, its open
/// responses go on, and a new connection will work.
#[derive(Debug, thiserror::Error)]
#[error("the connection's client certificate or CA has been replaced")]
pub struct Retired;

/// The reason why a forwarded request got no response.
#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    /// No instance processed the request.
    #[error("no upstream instance is reachable")]
    Unreachable(#[source] ConnectError),
    /// The request is malformed.
    #[error("the request is malformed")]
    Malformed(#[from] http::Error),
    /// The connection broke before the response; the request may have been processed.
    #[error("the connection broke")]
    Broken(#[source] hyper::Error),
    /// The response body was truncated or too large.
    #[error("cannot read the response body")]
    Response(#[source] BoxError),
    /// The response timed out.
    #[error("timed out waiting for the response")]
    Timeout,
}

/// The classes of failure that callers distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// No connection: nothing was sent.
    Connect,
    /// The TLS handshake failed: nothing was sent.
    Tls,
    /// A timeout.
    Timeout,
    /// The connection closed before the response was complete.
    Closed,
    /// weir has no usable credentials for upstream.
    Credentials,
    /// The request is malformed.
    Malformed,
}

/// A boxed error, as used by bodies and services.
pub type BoxError = Box<dyn Error + Send + Sync>;

impl LoadError {
    /// kube's error type is part of weir's API. Its variant for any error carries weir's own causes.
    pub(crate) fn credentials(cause: impl Into<BoxError>) -> Self {
        Self::Credentials(Box::new(kube::Error::Service(cause.into())))
    }
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kubeconfig { path: Some(path), .. } => write!(f, "cannot use the kubeconfig {}", path.display()),
            Self::Kubeconfig { path: None, .. } => f.write_str("cannot use the kubeconfig"),
            Self::InCluster(cause) => write!(
                f,
                "cannot use the service account of the pod: {cause}; mount its token, or use --kubeconfig outside a pod"
            ),
            Self::ProxyUrl => f.write_str(
                "the proxy in the kubeconfig's proxy-url, or else in HTTPS_PROXY or HTTP_PROXY, is not valid; expected \
                 http://, https:// or socks5:// and [USER:PASSWORD@]HOST[:PORT]",
            ),
            Self::Url { url } => write!(f, "{url} is not a valid upstream URL; expected https://HOST[:PORT][/PATH]"),
            Self::PlainHttp { server, proxy: None } => write!(
                f,
                "http://{server} would get tokens over the network in clear text; use https://, or localhost for a \
                 server on this machine"
            ),
            Self::PlainHttp { server, proxy: Some(proxy) } => write!(
                f,
                "http://{server} would get tokens through the proxy {proxy} in clear text; use https://"
            ),
            Self::ServerName { name } => {
                write!(f, "{name} is not a valid TLS server name; set tls-server-name to a DNS name or an IP address")
            }
            Self::TokenFile { path, .. } => write!(f, "cannot read the token file {}", path.display()),
            Self::Interrupted(_) => f.write_str("reading the configuration was interrupted"),
            Self::Credentials(_) => f.write_str("cannot use the credentials of the kubeconfig"),
        }
    }
}

impl Error for LoadError {
    /// Skips kube's errors, whose messages repeat those of their sources.
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Kubeconfig { source, .. } => source.source(),
            Self::Credentials(source) => source.source(),
            Self::TokenFile { source, .. } => Some(source),
            Self::Interrupted(source) => Some(source),
            Self::InCluster(_)
            | Self::ProxyUrl
            | Self::Url { .. }
            | Self::PlainHttp { .. }
            | Self::ServerName { .. } => None,
        }
    }
}

impl ConnectError {
    pub(crate) fn unauthorized() -> Self {
        Self::Credentials { source: "upstream responds to weir's own credentials with 401".into() }
    }

    /// The remedy for this failure, if its cause is usually in the configuration.
    pub fn remedy(&self) -> Option<&'static str> {
        match self {
            Self::Resolve { .. } => Some("check the host in the kubeconfig's server or in --upstream"),
            Self::Timeout { .. } => Some(
                "check that the apiserver runs at the kubeconfig's server or --upstream, and proxy-url, HTTPS_PROXY and \
                 NO_PROXY. If a gateway drops the large post-quantum TLS hello, weir's servers and its doctor need \
                 --upstream-tls-curve-preferences=29,23,24",
            ),
            Self::Tls { source, .. } if !is_tls_error(source) => Some(
                "if the apiserver runs, a gateway may drop the large post-quantum TLS hello; weir's servers and its doctor then need \
                 --upstream-tls-curve-preferences=29,23,24",
            ),
            Self::Tcp { .. } => Some(
                "check that the apiserver runs at the kubeconfig's server or --upstream, and proxy-url, HTTPS_PROXY and \
                 NO_PROXY",
            ),
            Self::Tls { source, .. } => tls_remedy(source.get_ref()?.downcast_ref()?),
            _ => None,
        }
    }

    /// The class of this failure.
    pub(crate) fn kind(&self) -> FailureKind {
        match self {
            Self::Resolve { .. }
            | Self::Tcp { .. }
            | Self::Http { .. }
            | Self::JustFailed { .. }
            | Self::Refused { .. }
            | Self::Full { .. }
            | Self::Share { .. }
            | Self::NoInstance => FailureKind::Connect,
            Self::Tls { .. } => FailureKind::Tls,
            Self::Timeout { .. } => FailureKind::Timeout,
            Self::NotFrontProxy { .. } | Self::Credentials { .. } => FailureKind::Credentials,
        }
    }

    /// Whether a dial was refused or cut, as any other dial would be. A failure of TLS itself may be due to the dial's
    /// credentials, and a dial that hangs must not hold up others.
    pub(crate) fn is_refusal(&self) -> bool {
        match self {
            Self::Tcp { .. } => true,
            Self::Tls { source, .. } => !is_tls_error(source),
            _ => false,
        }
    }

    /// Whether the instance is unreachable, as opposed to being at its limit or refusing this request.
    pub(crate) fn is_outage(&self) -> bool {
        match self {
            Self::Resolve { .. }
            | Self::Tcp { .. }
            | Self::Tls { .. }
            | Self::Http { .. }
            | Self::JustFailed { .. }
            | Self::NoInstance
            | Self::Timeout { .. } => true,
            Self::Refused { .. }
            | Self::Full { .. }
            | Self::Share { .. }
            | Self::NotFrontProxy { .. }
            | Self::Credentials { .. } => false,
        }
    }
}

impl ForwardError {
    pub(crate) fn no_front_proxy() -> Self {
        Self::Unreachable(ConnectError::NotFrontProxy { instance: "upstream".to_owned() })
    }

    /// The class of this failure.
    pub fn kind(&self) -> FailureKind {
        match self {
            Self::Unreachable(source) => source.kind(),
            Self::Malformed(_) => FailureKind::Malformed,
            Self::Broken(source) => broken_kind(source),
            Self::Response(_) => FailureKind::Closed,
            Self::Timeout => FailureKind::Timeout,
        }
    }
}

/// Whether a handshake failed in TLS itself, and not because the connection was cut.
pub(crate) fn is_tls_error(error: &io::Error) -> bool {
    matches!(error.get_ref(), Some(inner) if inner.is::<rustls::Error>())
}

fn tls_remedy(error: &rustls::Error) -> Option<&'static str> {
    use CertificateError::{
        BadSignature, ExpiredContext, NotValidForNameContext, NotValidYetContext, UnknownIssuer,
    };
    match error {
        rustls::Error::InvalidCertificate(NotValidForNameContext { .. }) => {
            Some("set tls-server-name in the kubeconfig to a subjectAltName of the apiserver's certificate")
        }
        rustls::Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. }) => {
            Some("check the clock, or renew the apiserver's certificate")
        }
        rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature) => Some(
            "set certificate-authority in the kubeconfig to the CA that signed the apiserver's certificate",
        ),
        rustls::Error::InvalidCertificate(_) => Some(
            "renew the apiserver's certificate or its CA, which is invalid or has an unsupported algorithm, such as P-224",
        ),
        // A server sends this alert if the client offers no algorithm that fits its key.
        rustls::Error::AlertReceived(AlertDescription::HandshakeFailure) => Some(
            "check the key of the apiserver's certificate, its cipher suites, and --upstream-tls-curve-preferences",
        ),
        rustls::Error::InvalidMessage(_) => {
            Some("the server does not speak TLS; check its port, or use http:// on loopback")
        }
        _ => None,
    }
}

/// hyper reports an unacknowledged ping as a timeout.
fn broken_kind(error: &hyper::Error) -> FailureKind {
    if error.is_timeout() { FailureKind::Timeout } else { FailureKind::Closed }
}
