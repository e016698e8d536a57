//! Reaches an instance through an HTTP, HTTPS or SOCKS5 proxy. The proxy resolves the instance's name, and TLS with
//! the instance runs inside the tunnel.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, StatusCode, Uri, header};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::client::legacy::connect::proxy::SocksV5;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio_rustls::TlsConnector;
use tower::{Service, service_fn};
use weir_daemon::Stream;

use super::ADDRESS_TIMEOUT;
use super::dial::{self, ProxiedStream};
use crate::credentials::TlsIdentity;
use crate::egress::{EgressProxy, ProxyProtocol};
use crate::endpoint::Endpoint;

/// Opens a byte stream to the instance, or to the proxy itself if that takes the requests. An error names the proxy.
pub(super) async fn open(endpoint: &Endpoint, proxy: &EgressProxy) -> io::Result<ProxiedStream> {
    let opened = connect(endpoint, proxy).await;
    opened.map_err(|error| io::Error::other(format!("through the proxy {proxy}: {error}")))
}

async fn connect(endpoint: &Endpoint, proxy: &EgressProxy) -> io::Result<ProxiedStream> {
    let target = &endpoint.target;
    let addresses: Vec<_> = tokio::net::lookup_host((proxy.host.as_str(), proxy.port)).await?.collect();
    let tcp = dial::tcp(&addresses, ADDRESS_TIMEOUT).await?;
    let is_tunnel = target.forward_proxy().is_none();
    let stream: ProxiedStream = match proxy.protocol {
        ProxyProtocol::Socks5 => return socks5(tcp, proxy, &target.name).await,
        ProxyProtocol::Http => Box::new(tcp),
        ProxyProtocol::Https => {
            // As in client-go, the proxy is trusted by the cluster's CA and may ask for the client certificate. A
            // connection that carries clients' requests directly must not have that.
            let identity = if is_tunnel { TlsIdentity::Own } else { TlsIdentity::Anonymous };
            let mut config = ClientConfig::clone(&endpoint.credentials.tls(identity));
            config.alpn_protocols = vec![b"http/1.1".to_vec()];
            let name = ServerName::try_from(proxy.tls_name.clone()).map_err(io::Error::other)?;
            let connector = TlsConnector::from(Arc::new(config));
            Box::new(connector.connect(name, tcp).await?)
        }
    };
    if is_tunnel { http_connect(stream, proxy, &target.name).await } else { Ok(stream) }
}

/// `address` is the instance's `HOST:PORT`.
async fn http_connect(
    stream: ProxiedStream,
    proxy: &EgressProxy,
    address: &str,
) -> io::Result<ProxiedStream> {
    let request = Request::connect(address).header(header::HOST, address).body(Empty::<Bytes>::new());
    let mut request = request.map_err(io::Error::other)?;
    if let Some(value) = proxy.authorization() {
        request.headers_mut().insert(header::PROXY_AUTHORIZATION, value);
    }
    let mut builder = http1::Builder::new();
    builder.title_case_headers(true);
    let (mut sender, connection) =
        builder.handshake::<_, Empty<Bytes>>(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    let exchange = async move {
        let response = sender.send_request(request).await.map_err(io::Error::other)?;
        match response.status() {
            StatusCode::OK => hyper::upgrade::on(response).await.map_err(io::Error::other),
            status @ StatusCode::PROXY_AUTHENTICATION_REQUIRED => Err(io::Error::other(format!(
                "CONNECT got {status}; check USER:PASSWORD@ in the proxy's URL"
            ))),
            status => Err(io::Error::other(format!("CONNECT got {status}"))),
        }
    };
    let driver = async move {
        // The exchange reports a failure that matters. A proxy may cut the connection right after its refusal.
        let _ = connection.with_upgrades().await;
        Ok::<_, io::Error>(())
    };
    let (tunnel, ()) = tokio::try_join!(exchange, driver)?;
    Ok(Box::new(TokioIo::new(tunnel)))
}

/// `address` is the instance's `HOST:PORT`.
async fn socks5(tcp: Stream, proxy: &EgressProxy, address: &str) -> io::Result<ProxiedStream> {
    let destination: Uri = address.parse().map_err(io::Error::other)?;
    // hyper-util expects a connector, which here hands over the open connection once.
    let mut stream = Some(TokioIo::new(tcp));
    let connector =
        service_fn(move |_: Uri| std::future::ready(stream.take().ok_or(io::ErrorKind::NotConnected)));
    let mut socks = SocksV5::new(Uri::default(), connector);
    if let Some((user, password)) = proxy.userinfo.clone() {
        socks = socks.with_auth(user, password);
    }
    let tunnel = socks.call(destination).await.map_err(|error| io::Error::other(error.to_string()))?;
    Ok(Box::new(tunnel.into_inner()))
}

#[cfg(test)]
mod tests;
