//! Error responses, and the headers common to all responses that weir generates.

use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use http::request::Parts;
use http::{Response, StatusCode};
use weir_core::Status;
use weir_core::accept::{self, Encoding};
use weir_core::query::Query;
use weir_core::status::DEADLINE_BODY;

use super::body::ProxyBody;
use crate::auth::Permit;
use crate::mirror::proofs::Proof;
use crate::passthrough::PassReason;
use crate::request;

/// The header that names the source of a response.
pub const ANSWERED_BY: &str = "weir-answered-by";

/// Builds a 429 Status with a Retry-After of one second.
pub fn busy(message: &'static str) -> Status {
    Status::too_many_requests(message, 1)
}

/// Builds a response from a mirror for an authorized caller. The proof, if any, is named in [`ANSWERED_BY`].
pub fn answer(
    _permit: &Permit,
    body: ProxyBody,
    (content_type, proof): (&'static str, Option<Proof>),
) -> Response<ProxyBody> {
    let mut response = Response::new(body);
    mark(&mut response, HeaderValue::from_static(content_type));
    if let Some(proof) = proof {
        response.headers_mut().insert(ANSWERED_BY, HeaderValue::from_static(proof.answered_by()));
    }
    response
}

/// Builds the error response for a Status, in the encoding that the request negotiates.
pub fn outcome(parts: &Parts, status: &Status) -> Response<ProxyBody> {
    let query = Query::parse(parts.uri.query().unwrap_or_default());
    let encoding =
        request::asked(parts, &query).map_or(Encoding::Json, |asked| accept::negotiate_error(&asked));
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
    mark(&mut response, HeaderValue::from_static(encoding.content_type()));
    if let Some(seconds) = status.retry_after_seconds() {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// Builds the 504 for a request that exceeded its `timeout`. Like upstream's, it is always `text/plain`.
pub fn over_deadline() -> Response<ProxyBody> {
    let mut response = Response::new(ProxyBody::full(DEADLINE_BODY));
    *response.status_mut() = StatusCode::GATEWAY_TIMEOUT;
    mark(&mut response, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

/// The error for a request with a shard selector that would otherwise be passed through.
pub(crate) fn shards_unpassed(why: PassReason) -> Status {
    match why {
        PassReason::Loading | PassReason::Freshness | PassReason::NotReached => busy(
            "shardSelector is answered from a mirror only, which cannot answer this yet; resourceVersion=0 takes what it has",
        ),
        why => request::shards_unserved(why.reason()),
    }
}

fn mark(response: &mut Response<ProxyBody>, content_type: HeaderValue) {
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, content_type);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    headers.insert(ANSWERED_BY, HeaderValue::from_static("mirror"));
}
