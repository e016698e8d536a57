//! Error responses, and the headers common to all responses that weir generates.

use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use http::request::Parts;
use http::{Response, StatusCode};
use weir_core::Status;
use weir_core::accept::{self, Encoding};
use weir_core::query::Query;
use weir_core::status::DEADLINE_BODY;

use super::body::ProxyBody;
use crate::auth::Permit;
use crate::mirror::proofs::Proof;
use crate::request;

/// The header that names the source of a response.
pub(crate) const ANSWERED_BY: &str = "weir-answered-by";
const ANSWERED_BY_NAME: HeaderName = HeaderName::from_static(ANSWERED_BY);

/// Builds a response from a mirror for an authorized caller. The proof, if any, is named in [`ANSWERED_BY`].
pub(crate) fn mirror_response(
    _permit: &Permit,
    body: ProxyBody,
    content_type: &'static str,
    proof: Option<Proof>,
) -> Response<ProxyBody> {
    let mut response = Response::new(body);
    // Later steps and hyper add headers.
    response.headers_mut().reserve(12);
    set_common_headers(&mut response, HeaderValue::from_static(content_type));
    if let Some(proof) = proof {
        response.headers_mut().insert(ANSWERED_BY_NAME, HeaderValue::from_static(proof.answered_by()));
    }
    response
}

/// Builds the error response for a Status, in the encoding that the request negotiates.
pub(crate) fn error_response(parts: &Parts, status: &Status) -> Response<ProxyBody> {
    let query = Query::parse(parts.uri.query().unwrap_or_default());
    let encoding = request::negotiation_inputs(parts, &query)
        .map_or(Encoding::Json, |inputs| accept::negotiate_error(&inputs));
    let body = match encoding {
        Encoding::Json => status.to_json().into(),
        Encoding::PrettyJson => status.to_pretty_json().into(),
        Encoding::Yaml => status.to_yaml().into(),
        Encoding::Protobuf => Bytes::from(status.to_protobuf()),
    };
    let mut response = Response::new(ProxyBody::full(body));
    *response.status_mut() = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    // For the audit log.
    response.extensions_mut().insert(status.clone());
    set_common_headers(&mut response, HeaderValue::from_static(encoding.content_type()));
    if let Some(seconds) = status.retry_after_seconds() {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// Builds a watch in JSON whose only event is an error.
pub(crate) fn failed_watch(status: &Status) -> Response<ProxyBody> {
    let mut response = Response::new(ProxyBody::full(Bytes::from(status.to_watch_line())));
    set_common_headers(&mut response, HeaderValue::from_static(Encoding::Json.content_type()));
    response
}

/// Builds the 504 for a request that exceeded its `timeout`. Like upstream's, it is always `text/plain`.
pub(crate) fn deadline_exceeded() -> Response<ProxyBody> {
    let mut response = Response::new(ProxyBody::full(DEADLINE_BODY));
    *response.status_mut() = StatusCode::GATEWAY_TIMEOUT;
    set_common_headers(&mut response, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

fn set_common_headers(response: &mut Response<ProxyBody>, content_type: HeaderValue) {
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, content_type);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    headers.insert(ANSWERED_BY_NAME, HeaderValue::from_static("mirror"));
}
