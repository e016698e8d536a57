//! The client-facing listener: its address, serving certificate and client certificate authentication.
//! Certificate files are reloaded when they change; open connections keep their TLS session.
//!
//! As in kube-apiserver, an untrusted client certificate does not fail the handshake. The request gets 401
//! instead, unless it has a token. Call [`Presented::holder`] for every request, because certificates expire
//! and CAs rotate while connections stay open.

mod presented;
mod subject;
#[cfg(test)]
mod tests;
mod verifier;

use std::{fmt, net::SocketAddr, path::PathBuf, sync::Arc};

use rustls::{
    ServerConfig,
    server::{ClientHello, NoServerSessionStorage, ResolvesServerCert, danger::ClientCertVerifier},
    sign::CertifiedKey,
};
use rustls_pki_types::CertificateDer;

use self::verifier::{AnyCertificate, Trust};
pub use self::{
    presented::{ClientCertificate, Holder, Presented},
    subject::Subject,
};
use crate::listener::ListenError;
use crate::reload::{Files, Followed, Reloads};
use crate::tls::{ALPN, SelfMade, TlsError, certified_key, provider};
use crate::{Lifecycle, Listener, SocketOptions};

/// The source of the serving certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenerCertificate {
    /// PEM files that the operator provides.
    Files {
        /// The certificate chain.
        certificate: PathBuf,
        /// The private key.
        key: PathBuf,
    },
    /// Generated at startup on the operator's request, for the loopback names and `names`.
    SelfSigned {
        /// Additional DNS names and IP addresses.
        names: Vec<String>,
    },
    /// Generated at startup because none was configured. It restricts the listener to loopback.
    Loopback,
}

/// The TLS configuration of the client-facing listener. Clones share it.
#[derive(Clone, Debug)]
pub struct ClientTls(Arc<Inner>);

struct Inner {
    shown: Arc<Shown>,
    asked: Asked,
    ca_pem: Option<String>,
    is_for_loopback: bool,
}

/// The serving certificate: generated, or reloaded from files.
#[derive(Debug)]
enum Shown {
    Made(Arc<CertifiedKey>),
    Followed(Followed<CertifiedKey, TlsError>),
}

/// Whether the listener requests client certificates.
enum Asked {
    No(Arc<ServerConfig>),
    Yes(Followed<Asking, TlsError>),
}

/// The TLS configuration and verifier built from one version of the client CA file.
struct Asking {
    config: Arc<ServerConfig>,
    trust: Trust,
}

/// The bound client-facing socket. It is restricted to loopback unless a serving certificate was configured.
#[derive(Debug)]
pub struct ClientPort {
    listener: Listener,
    tls: Option<ClientTls>,
}

// === impl ClientTls ===

impl ClientTls {
    /// Loads or generates the serving certificate. With `client_ca`, the listener also requests optional
    /// client certificates.
    pub fn new(certificate: ListenerCertificate, client_ca: Option<PathBuf>) -> Result<Self, TlsError> {
        let is_for_loopback = certificate == ListenerCertificate::Loopback;
        let (shown, ca_pem) = Shown::new(certificate)?;
        let shown = Arc::new(shown);
        let asked = match client_ca {
            None => Asked::No(Arc::new(server_config(shown.clone(), None)?)),
            Some(ca) => Asked::Yes(asking(&shown, ca)?),
        };
        Ok(Self(Arc::new(Inner { shown, asked, ca_pem, is_for_loopback })))
    }

    /// Spawns the tasks that reload the certificate files until shutdown.
    pub fn follow(&self, lifecycle: &Lifecycle, reloads: &Reloads) {
        if let Shown::Followed(pair) = &*self.0.shown {
            pair.follow(lifecycle, reloads);
        }
        if let Asked::Yes(asking) = &self.0.asked {
            asking.follow(lifecycle, reloads);
        }
    }

    /// The CA that clients must trust, if the serving certificate was generated.
    pub fn ca_pem(&self) -> Option<&str> {
        self.0.ca_pem.as_deref()
    }

    /// Whether the listener requests client certificates.
    pub fn asks(&self) -> bool {
        matches!(self.0.asked, Asked::Yes(_))
    }

    /// The current configuration, for the next handshake.
    pub fn config(&self) -> Arc<ServerConfig> {
        match &self.0.asked {
            Asked::No(config) => config.clone(),
            Asked::Yes(asking) => asking.current().config.clone(),
        }
    }

    /// Wraps the chain that a client presented in its handshake. Returns `None` if there is none or no client
    /// CA is configured.
    pub fn presented(&self, chain: Option<&[CertificateDer<'_>]>) -> Option<Presented> {
        let chain = chain.filter(|chain| !chain.is_empty())?;
        let chain = chain.iter().map(|certificate| certificate.clone().into_owned());
        self.asks().then(|| Presented::new(self.clone(), chain.collect()))
    }

    fn asking(&self) -> Option<Arc<Asking>> {
        match &self.0.asked {
            Asked::No(_) => None,
            Asked::Yes(asking) => Some(asking.current()),
        }
    }
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").field("shown", &self.shown).finish_non_exhaustive()
    }
}

// === impl Shown ===

impl Shown {
    fn new(certificate: ListenerCertificate) -> Result<(Self, Option<String>), TlsError> {
        let names = match certificate {
            ListenerCertificate::Files { certificate, key } => {
                let files = Files { name: "listener", paths: vec![certificate.clone(), key.clone()] };
                let pair = Followed::read(files, move |contents| {
                    certified_key((&certificate, contents.of(&certificate)), (&key, contents.of(&key)))
                })?;
                return Ok((Self::Followed(pair), None));
            }
            ListenerCertificate::SelfSigned { names } => names,
            ListenerCertificate::Loopback => Vec::new(),
        };
        let SelfMade { chain, key, ca_pem } = SelfMade::new(&names)?;
        let pair = CertifiedKey::from_der(chain, key, &provider()).map_err(TlsError::Pair)?;
        Ok((Self::Made(Arc::new(pair)), Some(ca_pem)))
    }
}

impl ResolvesServerCert for Shown {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(match self {
            Self::Made(pair) => pair.clone(),
            Self::Followed(pair) => pair.current(),
        })
    }
}

// === impl ClientPort ===

impl ClientPort {
    /// Binds `address`. Port 0 picks a free port. Must be called within a tokio runtime.
    pub fn bind(address: SocketAddr, tls: ClientTls) -> Result<Self, ListenError> {
        let bind = if tls.0.is_for_loopback { Listener::bind } else { Listener::bind_anywhere };
        Ok(Self { listener: bind(address, SocketOptions::default())?, tls: Some(tls) })
    }

    /// Binds a loopback address for HTTP/2 without TLS.
    pub fn bind_plain(address: SocketAddr) -> Result<Self, ListenError> {
        Ok(Self { listener: Listener::bind(address, SocketOptions::default())?, tls: None })
    }

    /// The bound address, including the assigned port.
    pub fn local_address(&self) -> SocketAddr {
        self.listener.local_address()
    }

    /// The listening socket.
    pub fn listener(&self) -> &Listener {
        &self.listener
    }

    /// The TLS configuration, or `None` for plaintext.
    pub fn tls(&self) -> Option<&ClientTls> {
        self.tls.as_ref()
    }
}

fn asking(shown: &Arc<Shown>, ca: PathBuf) -> Result<Followed<Asking, TlsError>, TlsError> {
    let files = Files { name: "client-ca", paths: vec![ca.clone()] };
    let shown = shown.clone();
    Followed::read(files, move |contents| {
        let trust = verifier::trust(&ca, contents.of(&ca))?;
        let config = server_config(shown.clone(), Some(trust.clone()))?;
        Ok(Asking { config: Arc::new(config), trust })
    })
}

/// Builds a configuration without session resumption, so that a client's identity always comes from its own
/// handshake.
fn server_config(shown: Arc<Shown>, trust: Option<Trust>) -> Result<ServerConfig, TlsError> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Pair)?;
    let builder = match trust {
        None => builder.with_no_client_auth(),
        Some(trust) => {
            let any: Arc<dyn ClientCertVerifier> = Arc::new(AnyCertificate(trust));
            builder.with_client_cert_verifier(any)
        }
    };
    let mut config = builder.with_cert_resolver(shown);
    config.alpn_protocols = ALPN.map(<[u8]>::to_vec).to_vec();
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(config)
}
