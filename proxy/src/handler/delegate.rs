//! Passes a request through to upstream.

use http::header::ACCEPT_ENCODING;
use http::request::Parts;
use http::{Request, Response};
use hyper::body::Incoming;
use weir_core::Status;

use super::Proxy;
use super::upstream_watch::{self, Framing};
use crate::flow_control::fallback::FallbackPermit;
use crate::passthrough::PassReason;
use crate::request::{ReadRequest, remove_shard_selector};
use crate::response::body::ProxyBody;
use crate::response::status;

impl Proxy {
    /// Forwards a request. The response holds `permit` until it ends.
    pub(super) async fn delegate(
        &self,
        mut parts: Parts,
        body: Incoming,
        reason: PassReason,
        permit: Option<FallbackPermit>,
    ) -> Response<ProxyBody> {
        let read = ReadRequest::parse(&parts);
        if read.as_ref().is_ok_and(|request| !request.has_shard_selector())
            && !remove_shard_selector(&mut parts)
        {
            return status::error_response(&parts, &Status::bad_request("cannot parse the query"));
        }
        let is_watch = read.is_ok_and(|request| request.is_watch());
        if is_watch && permit.is_some() {
            // The watch must end between two events, and compression hides their boundaries.
            parts.headers.remove(ACCEPT_ENCODING);
        }
        let request = Request::from_parts(parts, body);
        // A fallback read should be as reliable as one served from the mirror.
        let response = match permit.is_some() && !is_watch {
            true => self.passthrough.forward_read(request, reason).await,
            false => self.passthrough.forward(request, reason).await,
        };
        let (parts, body) = response.into_parts();
        let body = match Framing::of(&parts).filter(|_| is_watch) {
            Some(framing) => upstream_watch::watch(body, reason, framing, self.drain.deadline(), permit),
            None => ProxyBody::Passed(Box::new((body, permit))),
        };
        Response::from_parts(parts, body)
    }

    /// Forwards an unauthorized request without its shard selector to get upstream's own 4xx response. Any
    /// other response is replaced by `otherwise`.
    pub(super) async fn relay_denial(
        &self,
        mut parts: Parts,
        body: Incoming,
        otherwise: &Status,
    ) -> Response<ProxyBody> {
        let rejection = status::error_response(&parts, otherwise);
        if !remove_shard_selector(&mut parts) {
            return rejection;
        }
        let response = self.passthrough.forward(Request::from_parts(parts, body), PassReason::NoPermit).await;
        if response.status().is_client_error() {
            response.map(|body| ProxyBody::Passed(Box::new((body, None))))
        } else {
            rejection
        }
    }
}
