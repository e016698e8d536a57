//! Mutual TLS between weir's processes. Both ends present a certificate from the peer CA and verify the
//! other's. Dialers verify the server name that all shard nodes share; a node reports its shard in the
//! protocol.
//!
//! The files are reloaded when they change. Open connections are not reverified, so neither rotating nor
//! revoking a certificate closes them. To close them, restart the processes.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use rustls::client::Resumption;
use rustls::server::{NoServerSessionStorage, VerifierBuilderError};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::BufReader;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};
#[cfg(test)]
use weir_daemon::reload::Reloader;
use weir_daemon::reload::{FileContents, FileSet, ReloadMetrics, Reloadable};
use weir_daemon::tls::{TlsError, Verifier, certificates, private_key, provider};
use weir_daemon::{Lifecycle, Stream};
use weir_proto::limits::{MAX_FRAME_BYTES, SNAPSHOT_FRAME_BYTES};

use crate::caller::{Caller, CallerError, SHARD_DNS_NAME};

const ALPN: &[u8] = b"h2";

/// The paths of a process's peer TLS files, all in PEM format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerFiles {
    /// The trusted CAs. During a rotation, the file holds both the old and the new CA.
    pub ca: PathBuf,
    /// This process's certificate, followed by any intermediates.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// A process's peer TLS configuration, for both accepting and dialing. Clones share it.
#[derive(Clone)]
pub struct PeerTls(Reloadable<PeerConfig, PeerTlsError>);

/// The configuration built from one valid version of the files.
pub(crate) struct PeerConfig {
    role: Caller,
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

/// An error loading the peer TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum PeerTlsError {
    /// A file is unreadable or has invalid content.
    #[error("cannot load the peer certificates")]
    Files(#[from] TlsError),
    /// No verifier can be built from the CA.
    #[error("cannot verify peers with this CA")]
    Verifier(#[from] VerifierBuilderError),
    /// The certificate and key do not match, or their type is unsupported.
    #[error("certificate and key do not match or are unsupported")]
    Pair(#[source] rustls::Error),
    /// The certificate does not identify a role, so peers would reject it.
    #[error("{path:?} is not a peer certificate")]
    Role {
        /// The certificate's path.
        path: PathBuf,
        /// The reason it has no role.
        #[source]
        source: CallerError,
    },
}

/// The reason an incoming connection was rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AcceptError {
    #[error("handshake failed")]
    Handshake(#[source] io::Error),
    #[error("peer did not negotiate HTTP/2")]
    NoHttp2,
    #[error("peer has no role")]
    Role(#[from] CallerError),
}

impl PeerTls {
    /// Loads the files. [`PeerTls::spawn_reloader`] keeps the configuration up to date.
    pub fn from_files(files: PeerFiles) -> Result<Self, PeerTlsError> {
        let PeerFiles { ca, certificate, key } = files.clone();
        let file_set = FileSet { name: "peers", paths: vec![ca, certificate, key] };
        let first_role = OnceLock::new();
        Ok(Self(Reloadable::read(file_set, move |contents| {
            let config = PeerConfig::build(&files, contents)?;
            let first = *first_role.get_or_init(|| config.role);
            // While the number of shards changes, old and new nodes mount the same Secret. With the new
            // certificate, the feeds would refuse an old node its slots.
            if matches!(first, Caller::Shard { .. }) && config.role != first {
                let reason = format!("the certificate is for {}, not for {first}", config.role);
                return Err(PeerTlsError::Pair(rustls::Error::General(reason)));
            }
            Ok(config)
        })?))
    }

    /// The role in this process's own certificate.
    pub fn role(&self) -> Caller {
        self.current().role
    }

    /// The peer CAs in use.
    pub fn ca_pem(&self) -> Vec<u8> {
        self.0.content(0)
    }

    /// The peer certificate in use.
    pub fn certificate_pem(&self) -> Vec<u8> {
        self.0.content(1)
    }

    /// Spawns the task that reloads the files until shutdown.
    pub fn spawn_reloader(&self, lifecycle: &Lifecycle, reloads: &ReloadMetrics) {
        self.0.spawn_reloader(lifecycle, reloads);
    }

    #[cfg(test)]
    pub(crate) fn reloader(&self) -> Reloader<PeerConfig, PeerTlsError> {
        self.0.reloader(&ReloadMetrics::default())
    }

    /// Performs the server side of the handshake and identifies the caller.
    pub(crate) async fn accept(
        &self,
        stream: Stream,
    ) -> Result<(server::TlsStream<Stream>, Caller), AcceptError> {
        let acceptor = self.current().acceptor.clone();
        let mut stream = acceptor.accept(stream).await.map_err(AcceptError::Handshake)?;
        // rustls buffers 64 KiB by default, which would split the largest HTTP/2 frame into several writes.
        stream.get_mut().1.set_buffer_limit(Some(2 * SNAPSHOT_FRAME_BYTES as usize));
        let session = stream.get_ref().1;
        if session.alpn_protocol() != Some(ALPN) {
            return Err(AcceptError::NoHttp2);
        }
        let caller = Caller::from_chain(session.peer_certificates().unwrap_or_default())?;
        Ok((stream, caller))
    }

    /// Performs the client side of the handshake. Success does not mean that the node accepts this process's
    /// certificate: in TLS 1.3 the client finishes before the server verifies it.
    pub(crate) async fn connect(&self, stream: Stream) -> io::Result<client::TlsStream<BufReader<Stream>>> {
        // Unbuffered, rustls reads only 4 KiB at a time.
        let stream = BufReader::with_capacity(MAX_FRAME_BYTES as usize, stream);
        let connector = self.current().connector.clone();
        let stream = connector
            .connect(ServerName::try_from(SHARD_DNS_NAME).map_err(io::Error::other)?, stream)
            .await?;
        if stream.get_ref().1.alpn_protocol() != Some(ALPN) {
            return Err(io::Error::other("peer did not negotiate HTTP/2"));
        }
        Ok(stream)
    }

    fn current(&self) -> Arc<PeerConfig> {
        self.0.current()
    }
}

impl PeerConfig {
    fn build(files: &PeerFiles, contents: &FileContents) -> Result<Self, PeerTlsError> {
        let verifier = Arc::new(Verifier::from_pem(&files.ca, contents.get(&files.ca))?);
        let chain = certificates(&files.certificate, contents.get(&files.certificate))?;
        let role = Caller::from_chain(&chain)
            .map_err(|source| PeerTlsError::Role { path: files.certificate.clone(), source })?;
        let key = private_key(&files.key, contents.get(&files.key))?;
        let server = server_config(Arc::clone(&verifier), chain.clone(), key.clone_key())?;
        let client = client_config(verifier, chain, key)?;
        Ok(Self { role, acceptor: Arc::new(server).into(), connector: Arc::new(client).into() })
    }
}

fn server_config(
    verifier: Arc<Verifier>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig, PeerTlsError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(PeerTlsError::Pair)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)
        .map_err(PeerTlsError::Pair)?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(config)
}

fn client_config(
    verifier: Arc<Verifier>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ClientConfig, PeerTlsError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(PeerTlsError::Pair)?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_auth_cert(chain, key)
        .map_err(PeerTlsError::Pair)?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}
