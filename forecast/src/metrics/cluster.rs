//! Scrapes the apiservers of a cluster in two [rounds](super::round).
//!
//! Each scrape has a new connection. So a balancer of connections chooses anew, and no connection has to survive the
//! interval. A scrape can take an apiserver a second, so only one is in flight.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use tokio::time::Instant;
use weir_routing::client;
use weir_upstream::{BoxError, ConnectError, Upstream};

use super::export::{self, MAX_BYTES, ScrapeError};
use super::round::Round;
use super::scrape::Scrape;

/// kube-apiserver's own timeout for a request.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A round starts no scrape after this time. It allows for one apiserver that hangs.
const ROUND_TIMEOUT: Duration = Duration::from_secs(120);

/// The reason why an apiserver cannot be scraped.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// No apiserver accepts a connection.
    #[error("cannot connect to the cluster")]
    Connect(#[source] ConnectError),
    /// The request got no complete response.
    #[error("the request failed")]
    Request(#[source] BoxError),
    /// The user may not get `/metrics`.
    #[error(
        "403 Forbidden: the user needs a ClusterRole with the verb get on the nonResourceURL /metrics, such as \
         system:monitoring"
    )]
    Forbidden,
    /// The apiserver responded with another error.
    #[error("the apiserver responded with {0}")]
    Status(StatusCode),
    /// The response is no usable scrape.
    #[error(transparent)]
    Scrape(ScrapeError),
}

/// Scrapes each apiserver that it can find, or in the second round those of the `earlier` one. Fails only if no scrape
/// succeeds, since one apiserver may be down. The scrapes' times count from `start`.
pub async fn scrape_round(
    upstream: &Upstream,
    earlier: Option<&[Scrape]>,
    start: Instant,
) -> Result<Vec<Scrape>, FetchError> {
    let mut round = earlier.map_or_default(Round::after);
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
