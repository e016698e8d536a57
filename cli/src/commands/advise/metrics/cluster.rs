//! Scrapes a cluster twice. Both requests share a connection, so that a load balancer sends them to one
//! apiserver.

use std::io::{IsTerminal, Write, stderr};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use weir_daemon::Lifecycle;
use weir_upstream::{BoxError, Connection, Origin, Upstream, UpstreamOptions};

use super::interval::Interval;
use super::scrape::{MAX_BYTES, Scrape, ScrapeError};
use crate::error::CliError;
use crate::routing::client;

/// kube-apiserver's own timeout for a request.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("the request failed")]
    Request(#[source] BoxError),
    #[error(
        "403 Forbidden: the user needs a ClusterRole with the verb get on the nonResourceURL /metrics, such as \
         system:monitoring"
    )]
    Forbidden,
    #[error("the apiserver responded with {0}")]
    Status(StatusCode),
    #[error(transparent)]
    Scrape(ScrapeError),
}

/// Returns the work of one apiserver over the next `duration`.
pub(super) async fn observe(origin: Origin, duration: Duration) -> Result<Interval, CliError> {
    let lifecycle = Lifecycle::new();
    let upstream = Upstream::load(UpstreamOptions { origin, urls: Vec::new() }, &lifecycle).await;
    let upstream = upstream.map_err(|error| CliError::usage("--kubeconfig", error))?;
    let connection = client::connect(&upstream).await;
    let connection = connection.map_err(|error| CliError::failed("connect to the cluster", error))?;

    let before = fetch(&connection).await.map_err(|error| CliError::failed("read /metrics", error))?;
    if stderr().is_terminal() {
        // The forecast does not depend on this notice.
        let _ = writeln!(stderr(), "Reading /metrics again in {duration:?}.");
    }
    tokio::time::sleep(duration).await;
    let after = fetch(&connection).await.map_err(|error| CliError::failed("read /metrics again", error))?;
    Interval::between(&before, &after, duration)
        .map_err(|error| CliError::failed("compare the scrapes", error))
}

async fn fetch(connection: &Connection) -> Result<Scrape, FetchError> {
    let exchange = async {
        let request = Request::get("/metrics")
            .header(header::ACCEPT, "text/plain")
            .header(header::ACCEPT_ENCODING, "gzip");
        let (parts, body) = connection.send(request.body(Bytes::new())?).await?.into_parts();
        let body = Limited::new(body, MAX_BYTES as usize).collect().await?.to_bytes();
        Ok::<_, BoxError>((parts.status, body))
    };
    let result = tokio::time::timeout(TIMEOUT, Box::pin(exchange)).await;
    let (status, body) = result.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(FetchError::Request)?;
    match status {
        StatusCode::OK => Scrape::read(&body[..]).map_err(FetchError::Scrape),
        StatusCode::FORBIDDEN => Err(FetchError::Forbidden),
        status => Err(FetchError::Status(status)),
    }
}
