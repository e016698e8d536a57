//! The headers that the apiserver is configured to add, for the responses that weir makes itself:
//! `Strict-Transport-Security` and those of CORS.
//!
//! The apiserver gives an origin the same CORS headers on every response, before authentication. So one anonymous
//! preflight shows them.

use std::time::Duration;

use http::{HeaderMap, HeaderValue, Request, header, request::Parts};
use moka::future::Cache;
use tokio::time::timeout;
use weir_upstream::{ClientIdentity, Purpose, Role};

use super::{Passthrough, empty_body};

/// With about 1 KiB for an origin and its headers, 1 MiB. An evicted origin costs another preflight.
const MAX_ORIGINS: u64 = 1_024;
/// Fits a scheme, the longest DNS name and a port. A longer value gets no CORS headers.
const MAX_ORIGIN_BYTES: usize = 320;
/// The time in which weir follows a change of `--cors-allowed-origins`.
const TIME_TO_LIVE: Duration = Duration::from_secs(60);
/// After this time the response is sent without CORS headers.
const PREFLIGHT_TIMEOUT: Duration = Duration::from_secs(5);

/// The CORS headers of each origin, which are empty if it is not allowed.
#[derive(Debug)]
pub(super) struct CorsCache(Cache<Vec<u8>, HeaderMap>);

impl Default for CorsCache {
    fn default() -> Self {
        Self(Cache::builder().max_capacity(MAX_ORIGINS).time_to_live(TIME_TO_LIVE).build())
    }
}

impl Passthrough {
    /// Adds the headers that the apiserver would have added to its response to `request`.
    pub(crate) async fn add_configured_headers(&self, request: &Parts, headers: &mut HeaderMap) {
        if let Some(value) = self.upstream.server_headers().transport_security() {
            headers.insert(header::STRICT_TRANSPORT_SECURITY, value);
        }
        if let Some(origin) = request.headers.get(header::ORIGIN)
            && origin.len() <= MAX_ORIGIN_BYTES
        {
            headers.extend(Box::pin(self.cors_headers(request, origin)).await.unwrap_or_default());
        }
    }

    async fn cors_headers(&self, request: &Parts, origin: &HeaderValue) -> Option<HeaderMap> {
        let preflight = Box::pin(self.preflight(request, origin));
        let cached = self.cors.0.optionally_get_with(origin.as_bytes().to_vec(), preflight);
        timeout(PREFLIGHT_TIMEOUT, cached).await.ok()?
    }

    /// `None` without a conclusive response. The request counts towards the limit of the client that causes it.
    async fn preflight(&self, client: &Parts, origin: &HeaderValue) -> Option<HeaderMap> {
        let mut request = Request::options("/version")
            .header(header::ORIGIN, origin)
            .header(header::ACCESS_CONTROL_REQUEST_METHOD, "GET")
            .header(header::USER_AGENT, Role::Review.user_agent())
            .extension(Purpose::Discovery)
            .body(empty_body())
            .ok()?;
        if let Some(identity) = client.extensions.get::<ClientIdentity>() {
            request.extensions_mut().insert(*identity);
        }
        let response =
            self.send(request).await.ok().filter(|response| !response.status().is_server_error())?;
        let cors = response.headers().iter().filter(|(name, _)| name.as_str().starts_with("access-control-"));
        // Copied, because a value keeps its connection's whole read buffer alive.
        cors.map(|(name, value)| Some((name.clone(), HeaderValue::from_bytes(value.as_bytes()).ok()?)))
            .collect()
    }
}
