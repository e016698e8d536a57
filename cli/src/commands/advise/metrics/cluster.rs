//! Scrapes the apiservers of a cluster in two [rounds](super::round).
//!
//! Each scrape has a new connection. So a balancer of connections chooses anew, and no connection has to survive the
//! interval. A scrape can take an apiserver a second, so only one is in flight.

use std::io::{IsTerminal, stderr};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use tokio::time::Instant;
use weir_daemon::Lifecycle;
use weir_routing::client;
use weir_upstream::{BoxError, ConnectError, Origin, Upstream, UpstreamOptions};

use super::export::{self, MAX_BYTES, ScrapeError};
use super::interval::Interval;
use super::round::Round;
use super::scrape::Scrape;
use crate::error::CliError;
use crate::output;

/// kube-apiserver's own timeout for a request.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A round starts no scrape after this time. It allows for one apiserver that hangs.
const ROUND_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("cannot connect to the cluster")]
    Connect(#[source] ConnectError),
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

/// Returns the work of the cluster's apiservers over the next `duration`.
pub(super) async fn observe(origin: Origin, duration: Duration) -> Result<Interval, CliError> {
    let lifecycle = Lifecycle::new();
    let upstream = Upstream::load(UpstreamOptions { origin, urls: Vec::new() }, &lifecycle).await;
    let upstream = upstream.map_err(|error| CliError::usage("--kubeconfig", error))?;

    let start = Instant::now();
    let before = scrape_round(&upstream, Round::default(), start).await;
    let before = before.map_err(|error| CliError::failed("read /metrics", error))?;
    if stderr().is_terminal() {
        output::note(&format!("Apiservers found: {}. Reading /metrics again in {duration:?}.", before.len()));
    }
    tokio::time::sleep(duration).await;
    let after = scrape_round(&upstream, Round::after(&before), start).await;
    let after = after.map_err(|error| CliError::failed("read /metrics again", error))?;
    Interval::between(&before, &after, duration)
        .map_err(|error| CliError::failed("compare the scrapes", error))
}

/// Fails only if no scrape succeeds, since one apiserver may be down. The scrapes' times count from `start`.
async fn scrape_round(
    upstream: &Upstream,
    mut round: Round<'_>,
    start: Instant,
) -> Result<Vec<Scrape>, FetchError> {
    let deadline = Instant::now() + ROUND_TIMEOUT;
    let mut last_error = None;
    while !round.is_complete() && Instant::now() < deadline {
        let mut scrapes = Box::pin(fetch(upstream)).await.unwrap_or_else(|error| {
            last_error = Some(error);
            Vec::new()
        });
        for scrape in &mut scrapes {
            scrape.taken_at = Some(start.elapsed().as_secs_f64());
        }
        round.record(scrapes);
    }
    match last_error {
        Some(error) if round.found.is_empty() => Err(error),
        _ => Ok(round.found),
    }
}

async fn fetch(upstream: &Upstream) -> Result<Vec<Scrape>, FetchError> {
    let connection = client::connect(upstream).await.map_err(FetchError::Connect)?;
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
        StatusCode::OK => export::read(&body[..]).map_err(FetchError::Scrape),
        StatusCode::FORBIDDEN => Err(FetchError::Forbidden),
        status => Err(FetchError::Status(status)),
    }
}
