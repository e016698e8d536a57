//! Asks an instance for its certificate under another name than the configured one.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls_pki_types::ServerName;
use tokio::io::AsyncWriteExt;
use tokio_rustls::TlsConnector;
use weir_daemon::tls::is_valid_for;

use crate::credentials::TlsIdentity;
use crate::error::ConnectError;
use crate::instance::Instance;
use crate::transport::{CONNECT_TIMEOUT, socket};

impl Instance {
    /// Whether a client that calls the instance by `name` gets a certificate that is valid for it. This takes
    /// a handshake of its own, because an apiserver chooses its certificate by the name.
    pub async fn serves_name(&self, name: &ServerName<'static>) -> Result<bool, ConnectError> {
        let endpoint = &self.endpoint;
        if endpoint.target.server_name.is_none() {
            return Ok(false);
        }
        let mut config = ClientConfig::clone(&endpoint.credentials.tls(TlsIdentity::Own));
        // A resumed session shows no certificate, and an HTTP/2 server logs a client that leaves without a
        // preface.
        config.resumption = Resumption::disabled();
        config.alpn_protocols.clear();
        let handshake = async {
            match TlsConnector::from(Arc::new(config)).connect(name.clone(), socket(endpoint).await?).await {
                Ok(mut stream) => {
                    // The handshake proves nothing with `insecure-skip-tls-verify`.
                    let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                    let is_valid = leaf.is_some_and(|leaf| is_valid_for(leaf, name));
                    // The answer is known, however the connection ends.
                    let _ = stream.shutdown().await;
                    Ok(is_valid)
                }
                Err(error) => match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
                    Some(rustls::Error::InvalidCertificate(_)) => Ok(false),
                    _ => Err(ConnectError::Tls { instance: endpoint.name().to_owned(), source: error }),
                },
            }
        };
        let result = tokio::time::timeout(CONNECT_TIMEOUT, Box::pin(handshake)).await;
        result.unwrap_or_else(|_| Err(ConnectError::Timeout { instance: endpoint.name().to_owned() }))
    }
}
