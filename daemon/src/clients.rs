//! The client-facing listener: its address, serving certificate and client certificate authentication.
//! Certificate files are reloaded when they change; open connections keep their TLS session.
//!
//! As in kube-apiserver, an untrusted client certificate does not fail the handshake. The request gets 401
//! instead, unless it has a token. Call [`PresentedChain::verify`] for every request, because certificates expire
//! and CAs rotate while connections stay open.

mod ignored;
mod presented;
#[cfg(test)]
mod tests;
mod verifier;

use std::{fmt, net::SocketAddr, path::PathBuf, sync::Arc};

use rustls::{
    ServerConfig,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use rustls_pki_types::CertificateDer;

pub use self::presented::{ChainVerification, ClientCertificate, PresentedChain};
use self::verifier::CaVerifier;
use crate::listener::ListenError;
use crate::reload::{FileSet, ReloadMetrics, Reloadable};
pub use crate::tls::subject::Subject;
use crate::tls::{Certificate, SelfSigned, TlsError, TlsSettings, provider, server_config};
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
    serving: Arc<ServingCertificate>,
    client_auth: ClientAuth,
    ca_pem: Option<String>,
    is_loopback_only: bool,
}

/// The serving certificate: generated, or reloaded from files.
#[derive(Debug)]
enum ServingCertificate {
    Generated(Arc<CertifiedKey>),
    Reloadable(Reloadable<CertifiedKey, TlsError>),
}

/// Whether client certificates authenticate.
enum ClientAuth {
    Disabled { config: Arc<ServerConfig>, requesting_certificate: Arc<ServerConfig> },
    Enabled(Reloadable<ClientCa, TlsError>),
}

/// The TLS configuration and verifier built from one version of the client CA file.
struct ClientCa {
    config: Arc<ServerConfig>,
    verifier: Arc<CaVerifier>,
}

/// The bound client-facing socket. It is restricted to loopback unless a serving certificate was configured.
#[derive(Debug)]
pub struct ClientPort {
    listener: Listener,
    tls: Option<ClientTls>,
}

impl ClientTls {
    /// [`Self::with_settings`] for the default settings.
    pub fn new(certificate: ListenerCertificate, client_ca: Option<PathBuf>) -> Result<Self, TlsError> {
        Self::with_settings(certificate, client_ca, TlsSettings::default())
    }

    /// Loads or generates the serving certificate. With `client_ca`, the listener also requests optional
    /// client certificates.
    pub fn with_settings(
        certificate: ListenerCertificate,
        client_ca: Option<PathBuf>,
        settings: TlsSettings,
    ) -> Result<Self, TlsError> {
        let is_loopback_only = certificate == ListenerCertificate::Loopback;
        let (serving, ca_pem) = ServingCertificate::new(certificate)?;
        let serving = Arc::new(serving);
        let client_auth = match client_ca {
            None => ClientAuth::Disabled {
                config: server_config(serving.clone(), None, &settings)?,
                requesting_certificate: server_config(
                    serving.clone(),
                    Some(Arc::new(ignored::IgnoreCertificate)),
                    &settings,
                )?,
            },
            Some(path) => ClientAuth::Enabled(load_client_ca(&serving, path, settings)?),
        };
        Ok(Self(Arc::new(Inner { serving, client_auth, ca_pem, is_loopback_only })))
    }

    /// Spawns the tasks that reload the certificate files until shutdown.
    pub fn spawn_reloader(&self, lifecycle: &Lifecycle, reloads: &ReloadMetrics) {
        if let ServingCertificate::Reloadable(pair) = &*self.0.serving {
            pair.spawn_reloader(lifecycle, reloads);
        }
        if let ClientAuth::Enabled(client_ca) = &self.0.client_auth {
            client_ca.spawn_reloader(lifecycle, reloads);
        }
    }

    /// The CA that clients must trust, if the serving certificate was generated.
    pub fn ca_pem(&self) -> Option<&str> {
        self.0.ca_pem.as_deref()
    }

    /// The client CAs in use. Empty if there are none.
    pub fn client_ca_pem(&self) -> Vec<u8> {
        match &self.0.client_auth {
            ClientAuth::Disabled { .. } => Vec::new(),
            ClientAuth::Enabled(client_ca) => client_ca.content(0),
        }
    }

    /// The chain that the listener presents now, leaf first.
    pub fn serving_chain(&self) -> Vec<CertificateDer<'static>> {
        match &*self.0.serving {
            ServingCertificate::Generated(pair) => pair.cert.clone(),
            ServingCertificate::Reloadable(pair) => pair.current().cert.clone(),
        }
    }

    /// Whether the listener requests client certificates.
    pub(crate) fn requests_client_certificates(&self) -> bool {
        matches!(self.0.client_auth, ClientAuth::Enabled(_))
    }

    /// The current configuration, for the next handshake.
    pub fn config(&self) -> Arc<ServerConfig> {
        match &self.0.client_auth {
            ClientAuth::Disabled { config, .. } => config.clone(),
            ClientAuth::Enabled(client_ca) => client_ca.current().config.clone(),
        }
    }

    /// Wraps the chain that a client presented in its handshake. Returns `None` if there is none or no client
    /// CA is configured.
    pub fn presented(&self, chain: Option<&[CertificateDer<'_>]>) -> Option<PresentedChain> {
        let chain = chain.filter(|chain| !chain.is_empty())?;
        let chain = chain.iter().map(|certificate| certificate.clone().into_owned());
        self.requests_client_certificates().then(|| PresentedChain::new(self.clone(), chain.collect()))
    }

    fn client_ca(&self) -> Option<Arc<ClientCa>> {
        match &self.0.client_auth {
            ClientAuth::Disabled { .. } => None,
            ClientAuth::Enabled(client_ca) => Some(client_ca.current()),
        }
    }
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").field("certificate", &self.serving).finish_non_exhaustive()
    }
}

impl ServingCertificate {
    fn new(certificate: ListenerCertificate) -> Result<(Self, Option<String>), TlsError> {
        let names = match certificate {
            ListenerCertificate::Files { certificate, key } => {
                let pair = Reloadable::key_pair("listener", certificate, key)?;
                warn_if_nameless(&pair.current());
                return Ok((Self::Reloadable(pair), None));
            }
            ListenerCertificate::SelfSigned { names } => names,
            ListenerCertificate::Loopback => Vec::new(),
        };
        let SelfSigned { chain, key, ca_pem } = SelfSigned::new(&names)?;
        let pair = CertifiedKey::from_der(chain, key, &provider()).map_err(TlsError::Pair)?;
        Ok((Self::Generated(Arc::new(pair)), Some(ca_pem)))
    }
}

impl ResolvesServerCert for ServingCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(match self {
            Self::Generated(pair) => pair.clone(),
            Self::Reloadable(pair) => pair.current(),
        })
    }
}

impl ClientPort {
    /// Binds `address`. Port 0 picks a free port. Must be called within a tokio runtime.
    pub fn bind(address: SocketAddr, tls: ClientTls) -> Result<Self, ListenError> {
        let bind = if tls.0.is_loopback_only { Listener::bind } else { Listener::bind_anywhere };
        Ok(Self { listener: bind(address, SocketOptions::for_clients())?, tls: Some(tls) })
    }

    /// Binds a loopback address for HTTP/2 without TLS.
    pub fn bind_plain(address: SocketAddr) -> Result<Self, ListenError> {
        Ok(Self { listener: Listener::bind(address, SocketOptions::for_clients())?, tls: None })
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

/// Such a certificate, as every X.509 version 1 certificate is, suits only clients that skip verification.
fn warn_if_nameless(pair: &CertifiedKey) {
    let leaf = pair.cert.first().and_then(|leaf| Certificate::parse(leaf));
    if leaf.is_some_and(|leaf| !leaf.has_alternative_names()) {
        tracing::warn!(
            "the serving certificate has no subjectAltName, so clients that verify it reject it; issue one that \
             lists weir's names and addresses"
        );
    }
}

fn load_client_ca(
    serving: &Arc<ServingCertificate>,
    ca: PathBuf,
    settings: TlsSettings,
) -> Result<Reloadable<ClientCa, TlsError>, TlsError> {
    let files = FileSet { name: "client-ca", paths: vec![ca.clone()] };
    let serving = serving.clone();
    Reloadable::read(files, move |contents| {
        let verifier = Arc::new(CaVerifier::from_pem(&ca, contents.get(&ca))?);
        let config = server_config(serving.clone(), Some(verifier.clone()), &settings)?;
        Ok(ClientCa { config, verifier })
    })
}
