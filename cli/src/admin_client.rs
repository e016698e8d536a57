//! Fetches a report from the admin port of a running weir.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use weir_peer::members::NodeAddress;
use weir_upstream::BoxError;

/// The admin server closes a connection after the same time.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The largest report has 100 clients × 8 operations × 4 texts of 256 bytes × 7 for escapes = 6 MB.
const MAX_BODY_BYTES: usize = 16 << 20;

/// The reason why there is no report. A response's text is never quoted, since it may come from any server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error(
        "cannot connect to {0}: {1}. Start weir with --admin and give the same address here; for weir in a \
         cluster, give --kubeconfig instead"
    )]
    Connect(NodeAddress, std::io::Error),
    #[error("{0} did not respond within {seconds} s", seconds = TIMEOUT.as_secs())]
    Timeout(NodeAddress),
    #[error("no valid HTTP response from {0}: {1}. Give weir's --admin address, not its --listen address")]
    Http(NodeAddress, BoxError),
    #[error(
        "{0} responded with 403. weir shows users and selectors only to loopback peers: use kubectl port-forward, \
         and address the port as localhost or 127.0.0.1"
    )]
    Forbidden(NodeAddress),
    #[error(
        "{0} responded with {1}, but not with a report. Give the --admin address of a weir of this release, or \
         --namespace for weir in a cluster"
    )]
    NotAReport(NodeAddress, u16),
}

/// Gets the report at `path` from an admin port.
pub(crate) async fn fetch<T: DeserializeOwned>(address: &NodeAddress, path: &str) -> Result<T, FetchError> {
    let exchange = async {
        let stream = TcpStream::connect(address.as_str()).await;
        let stream = stream.map_err(|error| FetchError::Connect(address.clone(), error))?;
        get(stream, address.as_str(), path).await.map_err(|error| FetchError::Http(address.clone(), error))
    };
    let response = tokio::time::timeout(TIMEOUT, exchange).await;
    let response = response.map_err(|_| FetchError::Timeout(address.clone()))??;
    let not_a_report = || FetchError::NotAReport(address.clone(), response.status().as_u16());
    match response.status() {
        StatusCode::OK => serde_json::from_slice(response.body()).map_err(|_| not_a_report()),
        StatusCode::FORBIDDEN => Err(FetchError::Forbidden(address.clone())),
        _ => Err(not_a_report()),
    }
}

/// Sends one request on a connection to an admin port.
pub(crate) async fn get(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    host: &str,
    path: &str,
) -> Result<Response<Bytes>, BoxError> {
    let request = Request::get(path).header(header::HOST, host).body(Empty::<Bytes>::new())?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // Dropping the sender at the end of this block lets the connection finish.
    let exchange = async move {
        let (parts, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await?.to_bytes();
        Ok::<_, BoxError>(Response::from_parts(parts, body))
    };
    // An error of the connection also fails the exchange.
    tokio::join!(exchange, connection).0
}

/// The address at which to reach a port that is bound to `bound`.
pub(crate) fn address_of(bound: SocketAddr) -> NodeAddress {
    parse_address(&bound.to_string()).unwrap_or_else(|_| bound.into())
}

/// Accepts the value of a server's `--admin`, and the URL that it prints. A wildcard address stands for loopback.
pub(crate) fn parse_address(text: &str) -> Result<NodeAddress, String> {
    let text = text.strip_prefix("http://").unwrap_or(text).trim_end_matches('/');
    let address = match text.parse::<SocketAddr>() {
        Ok(address) if address.ip() == Ipv4Addr::UNSPECIFIED => format!("127.0.0.1:{}", address.port()),
        Ok(address) if address.ip() == Ipv6Addr::UNSPECIFIED => format!("localhost:{}", address.port()),
        _ if text.starts_with(':') => format!("127.0.0.1{text}"),
        _ => text.to_owned(),
    };
    address
        .parse()
        .map_err(|_| "expected HOST:PORT, :PORT or http://HOST:PORT, such as 127.0.0.1:9090".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_be_written_as_for_the_server_or_as_a_url() {
        for (text, expected) in [
            ("LocalHost:9090", "localhost:9090"),
            (":9090", "127.0.0.1:9090"),
            ("0.0.0.0:9090", "127.0.0.1:9090"),
            ("http://[::]:9090", "localhost:9090"),
            ("http://[::1]:9090/", "[::1]:9090"),
        ] {
            assert_eq!(parse_address(text).unwrap().as_str(), expected);
        }
        for text in ["", "9090", "localhost", ":0", ":x", "https://localhost:9090", "localhost:9090/status"] {
            assert!(parse_address(text).is_err(), "{text}");
        }
    }
}
